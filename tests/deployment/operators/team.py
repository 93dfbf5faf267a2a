"""Runs the operators' commands from their working directories, under faults, and checks each one."""

import contextlib
import datetime
import errno
import io
import os
import shlex
import signal
import socket
import subprocess
import sys
import time
import tomllib
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from raftctl import main
from raftctl.deploy import forwards, probation, runner, tls_install, tls_places
from raftctl.deploy.ssh import Ssh
from raftctl.deploy.steps import Do
from raftctl.pki import certificates
from tests.deployment.loopback import FIRST, Loopback
from tests.deployment.operators.application import Application
from tests.deployment.operators.checks import CLIENTS, Memory, Run
from tests.deployment.operators.scene import SECRETS, Directory, Scene, number_of, read_scene, text_of

BACKUP = "backup.snap"
"""The backup that always survives."""
REMOTE = "offsite"
BACKUPS = "var/lib/raftnode-backups"
GIT = "git -c user.name=operator -c user.email=operator@example.org -c maintenance.auto=false"


class Interruption(NamedTuple):
    """Ctrl-C after some ssh connections, counted from a step or else from the start."""

    step: Do | None
    connections: int = 0

    def __str__(self) -> str:
        return f"Ctrl-C after {self.connections} connections" + (f" of {self.step.name}" if self.step else "")


class JumpHost(NamedTuple):
    """The operator's connections to the nodes fail with `error`; 0: they work.

    `fault` is a file of stand_ins/ssh, which makes the forwards of the `machines` fail.
    """

    fault: str
    machines: Collection[int] = range(1, 7)
    error: int = errno.ENETUNREACH

    def __str__(self) -> str:
        return f"the ports give {errno.errorcode.get(self.error)}, and the sshd of {list(self.machines)} {self.fault}"


class Team:
    """Operators with several copies of a directory. `acts` has all that has happened, as commands."""

    def __init__(self, site: Loopback, patch: pytest.MonkeyPatch) -> None:
        self.site, self.memory = site, Memory(site)
        self.acts: list[str] = []
        self.faults: list[str] = []
        """The rules that were broken."""
        self.computers: dict[str, str] = {}
        """By directory: the computer, which has the contexts."""
        self.unreachable: set[int] = set()
        """The machines that work, but answer neither ssh nor clients on the operators' computers."""
        self.package = FIRST
        self.has_application = False
        """Whether a client writes and holds a lock during the commands."""
        self.last: Run | None = None
        self._scene: Scene | None = None
        self._waits: list[float] = []
        patch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
        patch.setenv("GIT_CONFIG_NOSYSTEM", "1")
        _skip_waits(patch, self._waits)
        _make_remote(site, patch)

    @property
    def scene(self) -> Scene:
        if self._scene is None:
            self._scene = read_scene(self.site, None)
            with self.checking():
                self.memory.update(self._scene)
        return self._scene

    @contextlib.contextmanager
    def checking(self) -> Iterator[None]:
        """Note a broken rule among the acts, and go on. A small fault must not hide a later, worse one."""
        try:
            yield
        except AssertionError as error:
            self.faults.append(str(error))
            self.acts.append(f"# FAULT: {error}")
            self.acts += [f"#   {line}" for line in self.last.output.splitlines()[-25:]]

    def directory(self, name: str) -> Directory:
        return Directory.read(Path(name))

    def deploy(self, directory: str, options: str = "", **faults) -> Run:
        return self.run(directory, f"deploy {directory}/cluster.toml {options}", **faults)

    def tls(self, directory: str, words: str, **faults) -> Run:
        return self.run(directory, f"tls {words} -f {directory}/cluster.toml", **faults)

    def revoke(self, directory: str, which: str) -> None:
        """Revoke, and record that on the machines, as the guide says."""
        assert self.tls(directory, f"revoke {which}").code == 0
        assert self.deploy(directory).code == 0

    def run(
        self,
        directory: str,
        line: str,
        *,
        interruption: Interruption | None = None,
        clock: int = 0,
        jump_host: JumpHost | None = None,
        before_answer: Callable[[], object] | None = None,
    ) -> Run:
        """Run a command, and check it. `clock` is in seconds. With `before_answer`, a question gets a late yes."""
        line = " ".join(line.split())
        if line.startswith("deploy") and "--package" not in line:
            line += f" --package {self.package}"
        contexts = Path(f"{self.computers.setdefault(directory, directory)}.contexts").absolute()
        run = Run(line, self.scene, self.directory(directory), _other_contexts(contexts, directory))
        run.is_disturbed, run.clock = bool(interruption or self.unreachable), clock
        # The colleague's command during a question has the same lock.
        application = None if before_answer or jump_host else self._start_application(run)
        self._waits.clear()
        faults = [interruption, clock and f"the clock is off by {clock:+} s", before_answer and "in a terminal"]
        faults.append(jump_host)
        self.acts.append(f"raftctl {line}" + "".join(f"  # {fault}" for fault in faults if fault))
        position, output = len(self.acts) - 1, io.StringIO()

        def begin() -> None:
            patch.setenv("RAFTCTL_CONFIG", str(contexts))
            patch.setattr(sys, "stdin", SimpleNamespace(isatty=lambda: bool(before_answer), readline=answer))
            _shift_clock(patch, clock)
            self._disturb(patch, run, interruption, application)
            if jump_host:
                self._filter_ports(patch, jump_host.error)

        def answer() -> str:
            patch.undo()
            before_answer()
            self.acts.append("# the question is answered with y")
            run.before, run.directory = self.scene, self.directory(directory)
            begin()
            return "y\n"

        with pytest.MonkeyPatch.context() as patch, self._failing_forwards(jump_host):
            begin()
            with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
                run.code = main.run(shlex.split(line))
        self.acts[position] += f"  # exit {run.code}"
        run.output, run.waited_s, self.last = output.getvalue(), sum(self._waits), run
        run.after = self._scene = read_scene(self.site, run.before)
        run.directory_after, run.contexts_after = self.directory(directory), _other_contexts(contexts, "")
        for check in self.memory.checks:
            with self.checking():
                check(run)
        if application:
            with self.checking():
                application.release()
        return run

    def _start_application(self, run: Run) -> Application | None:
        """The client shares the operator's process, so it runs only while the clock and the network are right."""
        is_working = run.directory.state.get("cluster_id") in run.before.working
        if self.has_application and is_working and not run.clock and not self.unreachable:
            return Application(self.site, self.memory, run, self.acts)
        return None

    def _disturb(
        self, patch: pytest.MonkeyPatch, run: Run, interruption: Interruption | None, application: Application | None
    ) -> None:
        """Cut the unreachable machines off, count the others as reached, and interrupt the run."""
        started, take, connect = Ssh.started, runner.Runner.take, socket.socket.connect_ex
        left = [interruption.connections] if interruption and not interruption.step else []

        def started_or_not(ssh: Ssh, host: str, *arguments):
            if left:
                left[0] -= 1
                if left[0] < 0:
                    raise KeyboardInterrupt
            number = number_of(host)
            if number in self.unreachable:
                return started(ssh, "unreachable", *arguments)
            if not self.is_off(number):
                run.reached.add(number)
            return started(ssh, host, *arguments)

        def take_or_not(own: runner.Runner, step) -> None:
            if interruption and step.action is interruption.step and not left:
                left.append(interruption.connections)
            if left == [0]:
                raise KeyboardInterrupt
            if application:
                application.write()
            take(own, step)

        def connect_or_not(own: socket.socket, address):
            # Only the machines listen on this port, and the last loopback address is none of them.
            is_cut = number_of(address[0]) in self.unreachable
            return connect(own, ("127.0.0.254", address[1]) if is_cut else address)

        patch.setattr(Ssh, "started", started_or_not)
        patch.setattr(runner.Runner, "take", take_or_not)
        patch.setattr(socket.socket, "connect_ex", connect_or_not)

    @contextlib.contextmanager
    def _failing_forwards(self, jump_host: JumpHost | None) -> Iterator[None]:
        with contextlib.ExitStack() as repairs:
            for number in jump_host.machines if jump_host else ():
                file = self.site.root(number) / jump_host.fault
                file.touch()
                repairs.callback(file.unlink)
            yield

    def _filter_ports(self, patch: pytest.MonkeyPatch, error: int) -> None:
        connect = socket.socket.connect_ex

        def connect_or_not(own: socket.socket, address):
            if address[1] != self.site.port:
                # The port of a forward is on this computer, even if the machine 127.0.0.1 is unreachable.
                return super(socket.socket, own).connect_ex(address)
            return error or connect(own, address)

        patch.setattr(socket.socket, "connect_ex", connect_or_not)
        patch.setattr(forwards, "is_loopback", lambda host: False)

    # The acts on the machines.

    def broken_download(self, number: int) -> contextlib.AbstractContextManager[None]:
        self.acts.append(f"# 127.0.0.{number} does not notice that the connection of its next download breaks")
        return self.site.broken_download(number)

    @contextlib.contextmanager
    def read_only_disk(self, number: int) -> Iterator[None]:
        self._on_machine(number, "gets a read-only system disk")
        self.site.make_read_only(number)
        try:
            yield
        finally:
            self._on_machine(number, "can write again")
            self.site.make_writable(number)

    def is_off(self, number: int) -> bool:
        return (self.site.root(number) / "off").exists()

    def _on_machine(self, number: int, words: str) -> None:
        self.acts.append(f"# 127.0.0.{number} {words}")
        self._scene = None

    def power_off(self, number: int) -> None:
        self._on_machine(number, "loses power")
        self.site.power_off(number)

    def stop_node(self, number: int) -> None:
        self._on_machine(number, "runs: systemctl stop raftnode")
        self.site.systemctl(number, "stop")

    def wipe(self, number: int, keep: str = "") -> None:
        if self.site.data(number).exists():
            self._on_machine(number, "loses its data directory" + (f", except {keep}" if keep else ""))
            self.site.wipe(number, keep)

    def back_up(self, number: int) -> None:
        """Let the timer fire, if the machine has one and its cluster works."""
        scene = self.scene
        machine = scene.machines[number]
        view = scene.working.get(machine.cluster_id)
        if (
            view
            and "enabled.timer" in machine.setup
            and any(m.up and number_of(m.address) == number for m in view.members)
        ):
            self.acts.append(f"# 127.0.0.{number} runs: systemctl start raftnode-backup")
            self.site.systemctl(number, "start raftnode-backup")

    def lose_disk(self, number: int) -> None:
        """Empty a machine's data directory, and delete its backups and the record beside them."""
        self.wipe(number)
        self._on_machine(number, "loses its backups")
        subprocess.run(["rm", "-rf", self.site.root(number) / BACKUPS], check=True)

    def cut_off(self, *numbers: int) -> None:
        self.acts.append(f"# unreachable: {', '.join(f'127.0.0.{number}' for number in numbers)}")
        self.unreachable.update(numbers)

    def heal(self) -> None:
        """Bring all machines back."""
        if self.unreachable:
            self.acts.append("# all machines are reachable again")
            self.unreachable.clear()
        for number in filter(self.is_off, self.site.numbers):
            self._on_machine(number, "boots")
            # A node that cannot start is for the operators to repair.
            with contextlib.suppress(subprocess.CalledProcessError):
                self.site.boot(number)

    # The acts on the directories.

    def shell(self, line: str) -> None:
        self.acts.append(line)
        subprocess.run(line, shell=True, check=True)

    def copy(self, source: str, target: str, *, same_computer: bool = False) -> None:
        self.shell(f"rm -rf {target} && cp -a {source} {target}")
        self.computers[target] = self.computers[source] if same_computer else target

    def _git(self, directory: str, words: str) -> str:
        return subprocess.check_output(shlex.split(f"{GIT} -C {directory} {words}"), text=True)

    def commit(self, directory: str) -> None:
        if not Path(directory, ".git").exists():
            self._git(directory, "init -q -b main")
        self._git(directory, "add -A")
        self._git(directory, "commit -q --allow-empty -m deployment")
        self.acts.append(f"git -C {directory} add -A && git -C {directory} commit -m deployment")
        with self.checking():
            assert not [name for name in self._git(directory, "ls-files").split() if name.endswith(SECRETS)], (
                "git takes a secret"
            )

    def clone(self, source: str, target: str) -> None:
        self.commit(source)
        self.shell(f"rm -rf {target} && git clone -q {source} {target}")
        self.computers[target] = target

    def pull(self, source: str, target: str) -> None:
        """Take a colleague's commit, whose side wins any conflict. The ignored files stay as they are."""
        self.commit(source)
        self.commit(target)
        self.shell(f"git -C {target} fetch -q ../{source} main && git -C {target} reset -q --hard FETCH_HEAD")

    def hand_over_keys(self, source: str, target: str) -> None:
        """Give a colleague the CA's keys, which git ignores."""
        for key in sorted(Path(source, "pki").glob("*.key")):
            self.shell(f"cp -p {key} {target}/pki")

    def set_remote(self, directory: str, secret: str) -> None:
        self.shell(f"echo 'remote = \"{Path(REMOTE).absolute()}\"' >{directory}/backup.toml")
        self.shell(f"(umask 077 && echo {secret} >{directory}/rclone.conf)")

    def write_nodes(self, directory: str, nodes: dict[str, int]) -> None:
        """Give the cluster file these nodes, each on its machine. The table [cluster] and known ids stay."""
        path = Path(directory, "cluster.toml")
        path.parent.mkdir(exist_ok=True)
        text = text_of(path) or '[cluster]\nname = "prod"\n'
        ids = {node["name"]: node["id"] for node in tomllib.loads(text).get("node", ())}
        tables = []
        for name, number in nodes.items():
            node_id = ids.setdefault(name, max(ids.values(), default=0) + 1)
            tables.append(f'[[node]]\nid = {node_id}\nname = "{name}"\naddress = "127.0.0.{number}:{self.site.port}"\n')
        path.write_text(text.partition("[[node]]")[0] + "".join(tables))
        self.acts.append(f"# {path} has " + ", ".join(f"{name} on 127.0.0.{n}" for name, n in nodes.items()))

    def form(self, size: int) -> None:
        """Form production from the directory prod, with some clients and a backup."""
        self.write_nodes("prod", {f"n{number}": number for number in range(1, size + 1)})
        assert self.deploy("prod").code == 0
        for name in CLIENTS:
            assert self.tls("prod", f"client {name} --role writer").code == 0
        assert self.deploy("prod").code == 0
        assert self.run("prod", f"snapshot save {BACKUP}").code == 0


def _other_contexts(path: Path, directory: str) -> dict[str, dict]:
    """Return the contexts in a file, except those with credentials from a directory."""
    saved = tomllib.loads(text_of(path)).get("contexts", {})
    return {name: own for name, own in saved.items() if f"/{directory}/pki/" not in own.get("credentials", "")}


def _shift_clock(patch: pytest.MonkeyPatch, seconds: int) -> None:
    class Shifted(datetime.datetime):
        @classmethod
        def now(cls, tz=None):
            return datetime.datetime.fromtimestamp(time.time(), tz)

    now = time.time
    patch.setattr(time, "time", lambda: now() + seconds)
    patch.setattr(certificates, "datetime", SimpleNamespace(**{**vars(datetime), "datetime": Shifted}))


def _skip_waits(patch: pytest.MonkeyPatch, waits: list[float]) -> None:
    patch.setattr(probation, "STEADY_MS", 0)
    patch.setattr(runner, "time", SimpleNamespace(time=lambda: time.time(), sleep=waits.append))
    patch.setattr(tls_install, "POLL_S", 0.05)


def _make_remote(site: Loopback, patch: pytest.MonkeyPatch) -> None:
    """Let `tls --install` use ssh although the addresses are local, and let the nodes reload its files at once."""
    for name in ("is_loopback", "is_surely_here", "is_of_this_machine"):
        patch.setattr(tls_places, name, lambda _: False)
    # ssh begins in the machine's root, and the script goes from the data directory to the gateway's.
    patch.setattr(tls_places, "DATA_DIR", "var/lib/raftnode")
    patch.setattr(tls_places, "GATEWAY_DIR", "../../../etc/raftnode-gateway")
    copy = tls_install._copy

    def copy_and_reload(pki, place, *arguments) -> str:
        failure = copy(pki, place, *arguments)
        if not failure and (process := site.process(number_of(place.host))):
            os.kill(process, signal.SIGHUP)
        return failure

    patch.setattr(tls_install, "_copy", copy_and_reload)
