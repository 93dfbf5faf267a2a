"""Gets a node its data directory: asks the other nodes, decides, and acts, until the directory has data.

No step depends on an earlier round, so a node that crashes at any step continues from what the others answer. Only
the objections of the witness outlast a round.
"""

import asyncio
import contextlib
import os
import threading
import time
import uuid
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple, assert_never

from msgspec.structs import replace

from raftnode.cli_common.errors import CommandError, ConflictError
from raftnode.cli_common.text import printable
from raftnode.client.connections.dialer import lookup_seconds
from raftnode.client.connections.guard import ClusterGuard, load_tls_config
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import BlockingNetwork, run
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.client.errors import ClientError, Refused
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.settings import NodeSettings, read_values
from raftnode.core.clock import BOOT_CLOCK
from raftnode.daemon.boot.decision import BAD_FILES, FOUNDER_ID, Add, Form, Refuse, Resume, Step, Wait, decide
from raftnode.daemon.boot.local import answering_locally
from raftnode.daemon.boot.port import Rejector, waiting_port
from raftnode.daemon.boot.survey import take_survey
from raftnode.daemon.boot.witness import Witness
from raftnode.daemon.log import LogWriter
from raftnode.daemon.network.listener import Listener, is_only_local, listen_addresses, loopback_name_advice
from raftnode.daemon.reload import Reloaded
from raftnode.daemon.run import is_default
from raftnode.daemon.start_check import open_security
from raftnode.daemon.tls.files import CERTIFICATE, TlsFiles
from raftnode.daemon.tls.security import OFF, Security
from raftnode.daemon.tls.watch import reload_failures
from raftnode.provisioning.format import check_writable, formatting, has_data, leave_template
from raftnode.provisioning.join import CHANGE_TIMEOUT_S, JoinRequest, access_warning, format_member
from raftnode.storage.data_dir import format_data_dir
from raftnode.wire.address import is_loopback, parse_address
from raftnode.wire.client import MemberStatus, NodeStatus
from raftnode.wire.files import open_regular
from raftnode.wire.hello import REJECT_WAITING, Hello, Rejected, Waiting
from raftnode.wire.tls import CredentialsError

ROUND_PAUSE_S: Final = 0.5
REFUSAL_PAUSE_S: Final = 2.0
"""The pause after the leader has refused a change, because it records each attempt."""

TEXT_CHARS_MAX: Final = 1000
"""How much of the reason and of the advice a client gets."""


@dataclass(frozen=True)
class BootLine:
    """The operator's options, with the directory of the node."""

    cluster_file: Path
    name: str
    data_dir: Path
    config: Path
    credentials: Path | None = None
    rejoin: bool = False

    def read_settings(self) -> NodeSettings:
        """Return the settings that the file has now. Raises SettingsError."""
        missing_ok = is_default(self.config, self.data_dir)
        values = read_values(self.config, missing_ok=missing_ok, opener=open_regular)
        return NodeSettings.from_values(self.config, values)

    def check_credentials(self) -> None:
        """Refuse --credentials without files, because a node at a loopback address would then run without TLS."""
        files = TlsFiles(self.data_dir, "", self.name, self.config, self.credentials)
        if self.credentials is not None and not files.exist:
            raise files.unusable(f"there is no {files.directory / CERTIFICATE}")


class _Setup(NamedTuple):
    """Everything that the node's port depends on. If it changes, the port is opened again."""

    settings: NodeSettings
    listen: str | None
    """None: the file does not list the node, and the settings have no address."""
    cluster_name: str
    tls_stamp: tuple[object, ...]


def _wait_for_correction(error: CommandError) -> Wait:
    return Wait(f"{error.what}: {error.why}", error.next_step, is_cause_known=True)


class WaitingNode:
    """A node without data. Other threads call `_reject()` and `_explain()`, which assign nothing, and `_reload()`."""

    def __init__(self, line: BootLine, log: LogWriter) -> None:
        """Raises CommandError if the cluster file cannot be used."""
        self._line, self._log = line, log
        self._file = ClusterFile.load_for_boot(line.cluster_file)
        self._witness = Witness(line.name, os.urandom(8).hex(), BOOT_CLOCK())
        self._port = contextlib.ExitStack()
        self._port_lock = threading.Lock()
        """Held while the port and the next four attributes change."""
        self._setup: _Setup | None = None
        """That of the open port; None: it is closed."""
        self._listener: Listener | None = None
        """That of the port that was open last; None: the node has no address."""
        self._security = Security(self._file.name)
        """That of the port that was open last."""
        self._trust: TlsConfig | None = None
        """The credentials for asking other nodes; None: without TLS."""
        self._wait = Wait("", "")
        self._obstacle = ""
        """An objection to a new cluster that the witness does not know; empty: there is none."""

    def get_data(self) -> None:
        """Return when the directory has data. Raises CommandError.

        Invalid files end the node at its start. Later it waits until they are valid, because they may be half copied.
        """
        with self._port:
            self._update_port()
            with answering_locally(self._line.data_dir, self._log, self._explain, self._reload):
                self._wait_for_data()

    def _wait_for_data(self) -> None:
        while True:
            try:
                if has_data(self._line.data_dir):
                    return
                self._file = ClusterFile.load_for_boot(self._line.cluster_file)
                self._update_port()
                self._follow_name()
            except CommandError as error:
                self._obstacle = BAD_FILES
                self._pause(_wait_for_correction(error))
                continue
            self._obstacle = ""
            trust = self._trust
            survey = take_survey(self._file, trust)
            self._witness.note_statuses(self._file, survey.statuses.values())
            me = self._answer(BOOT_CLOCK())
            step = decide(self._file, me, survey, rejoin=self._line.rejoin)
            is_reached = any(answer.run == me.run for answer in survey.waiting.values())
            self._take(self._check_loopback(step, is_reached=is_reached), trust)

    def _check_loopback(self, step: Step, *, is_reached: bool) -> Step:
        """Return `step`, or a wait that says so if the other machines cannot reach the port.

        `is_reached`: this process has answered its own survey. A node whose name leads to loopback gets no data,
        because it would then need a restart. A loopback address that the operator wrote only explains a wait.
        """
        with self._port_lock:
            listener, setup = self._listener, self._setup
            if listener is None or setup is None:
                return step
            bound = ", ".join(listener.bound)
        if isinstance(step, Refuse) or (isinstance(step, Wait) and step.is_cause_known):
            return step
        others = [node.address for node in self._file.nodes if node.name != self._line.name]
        if not asyncio.run(is_only_local(listener.hosts, others)):
            return step
        if not is_loopback(parse_address(listener.address)[0]):
            advice = loopback_name_advice(listener.address)
        elif not isinstance(step, Wait):
            return step
        elif not setup.settings.listen:
            advice = f"in the cluster file on every machine, give {self._line.name} an address that the others reach"
        elif is_reached:
            # A proxy forwards the node's address to its port.
            return step
        else:
            advice = f"correct node.listen in {self._line.config}"
        reason = f"{self._line.name} listens at {bound}, which only this machine can reach"
        if isinstance(step, Wait):
            reason += f"; {step.reason}"
        return Wait(reason, f"{advice}; the node needs no restart", is_cause_known=True)

    # The port.

    def _tls_files(self) -> TlsFiles:
        line = self._line
        return TlsFiles(line.data_dir, self._file.name, line.name, line.config, line.credentials)

    def _read_setup(self) -> _Setup:
        self._line.check_credentials()
        settings, node = self._line.read_settings(), self._file.node(self._line.name)
        listen = settings.listen or (None if node is None else node.address)
        return _Setup(settings, listen, self._file.name, self._tls_files().stamp)

    def _update_port(self) -> None:
        """Open the port with the files as they are now, unless it is open with them. Raises CommandError."""
        with self._port_lock:
            if (setup := self._read_setup()) != self._setup:
                self._open_port(setup)

    def _follow_name(self) -> None:
        """Open the port again if its name has other addresses now, as after a correction of /etc/hosts."""
        if (listener := self._listener) is None:
            return
        try:
            hosts = asyncio.run(listen_addresses(listener.address))
        except OSError:
            # The port keeps working while the name server is down.
            return
        if set(hosts) != set(listener.hosts):
            with self._port_lock:
                self._open_port(self._read_setup())

    def _open_port(self, setup: _Setup) -> None:
        """Replace the port. If the files for TLS are unusable, the old one stays open."""
        settings, files = setup.settings, self._tls_files()
        self._log.configure(settings.log_level, settings.log_format)
        security = asyncio.run(open_security(files, settings, setup.listen))
        if failures := reload_failures(self._security, files, settings):
            raise files.unusable(failures[0], "or restart the node, which then uses the files as they are")
        try:
            trust = None if security.mode == OFF else load_tls_config(files.directory)
        except CredentialsError as error:
            raise files.unusable(str(error)) from None
        self._setup = None
        self._port.close()
        self._witness.note_reopened_port(BOOT_CLOCK())
        rejector = Rejector(settings, security, self._log, self._reject)
        port = waiting_port(setup.listen, settings, rejector, self._log, self._explain)
        self._listener = self._port.enter_context(port)
        self._setup, self._security, self._trust = setup, security, trust

    def _reload(self) -> Reloaded:
        """Use the files at once, because the next round may be seconds away."""
        failures, wait = [], self._explain()
        try:
            self._update_port()
        except CommandError as error:
            wait = _wait_for_correction(error)
            failures.append(f"{wait.reason}; {wait.advice}")
        # The advice may be a subclass of str, which msgspec does not encode.
        waiting = printable(wait.reason), str(printable(wait.advice))
        return Reloaded(failures=failures, waiting=waiting, is_cause_known=wait.is_cause_known)

    def _reject(self, hello: Hello) -> Rejected:
        now, wait = BOOT_CLOCK(), self._wait
        self._witness.note_hello(self._file, hello, now)
        rejected = Rejected(REJECT_WAITING, f"{self._line.name} has no data, and waits to join or form its cluster")
        if hello.node_id:
            # A member accepts only a short answer.
            return rejected
        answer = self._answer(now)
        # A volume may have been mounted since the last round.
        is_mounted = os.path.lexists(self._line.data_dir / data_files.IDENTITY)
        objection = "has data now" if is_mounted else self._obstacle or answer.objection
        reason, advice = (printable(text)[:TEXT_CHARS_MAX] for text in (wait.reason, wait.advice))
        answer = replace(answer, objection=objection, reason=reason, advice=advice, is_cause_known=wait.is_cause_known)
        if (credentials := self._security.credentials) is not None:
            answer = replace(answer, serial=credentials.certificate.serial)
        return replace(rejected, waiting=answer)

    def _answer(self, now: float) -> Waiting:
        file = self._file
        hosts = [parse_address(node.address)[0] for node in file.nodes]
        return self._witness.answer(file, now, max(map(lookup_seconds, hosts), default=0.0))

    def _explain(self) -> Wait:
        wait = self._wait
        reason = printable(wait.reason) or "the node has no data, and is asking the others"
        return Wait(reason, printable(wait.advice), wait.is_cause_known)

    # The steps.

    def _take(self, step: Step, trust: TlsConfig | None) -> None:
        if isinstance(step, Wait):
            self._pause(step)
            return
        if isinstance(step, Refuse):
            advice = "correct the file's name, id or addresses, or stop the other cluster's nodes"
            raise ConflictError(f"{self._line.name} refuses to join", step.reason, advice, code="E_OTHER_CLUSTER")
        node = self._file.node(self._line.name)
        assert node is not None, "a node that is not listed only waits"
        self._obstacle = "is creating its data directory"
        # A volume may have been mounted during the survey.
        if has_data(self._line.data_dir):
            return
        check_writable(self._line.data_dir)
        match step:
            case Form():
                self._form(node, step)
            case Add():
                self._add(node, step, trust)
            case Resume(leader):
                self._join(node, leader, leader.members)
            case _:
                assert_never(step)

    def _pause(self, wait: Wait, seconds: float = ROUND_PAUSE_S) -> None:
        if wait != self._wait:
            self._wait = wait
            self._log.line("warn", "node.waiting", reason=wait.reason, advice=wait.advice)
        time.sleep(seconds)

    def _form(self, node: ClusterNode, step: Form) -> None:
        path, cluster_id = self._line.data_dir, uuid.uuid4().hex
        with formatting(path):
            identity = format_data_dir(
                path,
                cluster_id=cluster_id,
                cluster_name=self._file.name,
                node_id=FOUNDER_ID,
                node_name=node.name,
                address=node.address,
                capacity="voter",
                configuration=step.configuration,
            )
            leave_template(path, identity)
        self._log.line(
            "warn",
            "cluster.formed",
            cluster=self._file.name,
            cluster_id=cluster_id,
            reason="every node of the file has answered that it has no data; writes begin when all voters have joined",
            advice="if all disks are ever lost, the nodes form an empty cluster again; to have an outage instead, "
            f"write id = '{cluster_id}' under [cluster] in the file on every machine",
        )

    def _add(self, node: ClusterNode, step: Add, trust: TlsConfig | None) -> None:
        leader = step.leader
        with contextlib.closing(BlockingNetwork(ClusterGuard(leader.cluster_id, trust=trust))) as network:
            dispatcher = Dispatcher([leader.address], network)
            try:
                change = run(dispatcher.call_leader(step.request, Deadline(CHANGE_TIMEOUT_S)))
            except Refused as error:
                wait = Wait(f"the cluster refuses to add {node.name}: {error.reason}", "see: raftctl status")
                self._pause(wait, REFUSAL_PAUSE_S)
                return
            except ClientError as error:
                # The next survey shows whether the change was made.
                self._pause(
                    Wait(f"the request to add {node.name} failed: {error}", "if this lasts, run raftctl doctor")
                )
                return
        # Without a change, another process has added this name since the survey, and may have used its id.
        if change.changed:
            self._join(node, leader, change.members)

    def _join(self, node: ClusterNode, leader: NodeStatus, members: list[MemberStatus]) -> None:
        request = JoinRequest(
            (leader.address,),
            node.name,
            node.address,
            self._line.data_dir,
            observer=node.kind == "observer",
            wants_vote=node.kind == "voter",
        )
        node_id = format_member(request, leader, members)
        fields: dict[str, object] = {"cluster_id": leader.cluster_id, "node_id": node_id}
        for former in leader.members:
            if former.name == node.name and former.id != node_id:
                fields["removed_id"] = former.id
        self._log.line("info", "node.joined", cluster=leader.cluster_name, **fields)
        if warning := access_warning(node.name, self._security.access, leader.tls):
            reason, advice = warning
            self._log.line("warn", "tls.access_differs", reason=reason, advice=advice)
