"""One run of one command: its settings, deadline and output, each created when it is first needed."""

import gc
import os
import time
from collections.abc import Collection, Iterator, Sequence
from functools import cached_property, partial
from itertools import takewhile
from typing import Any, Final

from raftctl.cli import registry
from raftctl.cli.command import BUNDLE_PARAM, CONNECT_PARAMS, Command, check_bundle_option
from raftctl.local.contexts import (
    EndpointSource,
    contexts_flaws,
    missing_config,
    save_cluster_id,
    share_address,
)
from raftctl.local.node import needs_sudo
from raftctl.local.target import DEFAULT, Flags, NamedFile, Target, endpoint_origins, find_target
from raftctl.output.output import Output, note, wipe_progress
from raftctl.output.text import shown_time
from raftnode.cli_common.advice import Advice, Arguments, advise, completed, join, raftctl
from raftnode.cli_common.errors import CommandError, Unreachable, UsageError, access_error
from raftnode.cli_common.text import printable
from raftnode.command_line.command import Arg
from raftnode.config.values import format_duration
lazy from raftctl.bundle.recording import Recording
lazy from raftctl.cli.target_advice import mismatch_advice
lazy from raftctl.cluster.connection import Cluster
lazy from raftctl.cluster.errors import ONE_CLUSTER
lazy from raftctl.cluster.fetch import former_members
lazy from raftctl.cluster.patience import Patience
lazy from raftctl.local.credentials import load_credentials
lazy from raftctl.local.deployment import deployment_of
lazy from raftctl.output.progress import ProgressReporter, progress_reporter
lazy from raftnode.client.connections.tls import TlsConfig
lazy from raftnode.client.deadline import Deadline
lazy from raftnode.client.errors import NoLeader, NoNodeAnswers
lazy from raftnode.config.cluster_file import ClusterFile
lazy from raftnode.provisioning.ownership import denials_explained
lazy from raftnode.wire.client import NodeStatus

_ISSUING: Final = ("tls client", "tls gateway", "tls init", "tls node", "tls renew", "tls revoke", "tls token")
"""The commands that work in the authority's directory. Only tls revoke needs the nodes, and can do without it."""

_SHOWN_OPTIONS: Final = {
    "bundle": "--bundle",
    "endpoint": "-e",
    "context": "--context",
    "cluster_id": "--cluster-id",
    "credentials": "--credentials",
}
"""The options that make a command in a message ask the same cluster."""


class CommandContext:
    """The first argument of a command's function."""

    def __init__(self, command: Command, values: dict[str, Any]) -> None:
        self.command = command
        self._values = values
        self.common = {p.name: values[p.name] for p in command.common_params}
        self.flags = Flags(*(values[name] for name in Flags._fields)) if command.connects else Flags()
        self._file: NamedFile | None = None
        self._cluster: Cluster | None = None
        self.saves_id = True
        """Whether the next answer may save the cluster's id in a context that has none."""
        self._foreign_warning = ""
        """The last warning about endpoints of another cluster."""
        self.output = Output(self.common.get("output"), self.common["color"])

    @property
    def timeout(self) -> float:
        """The seconds that the command may take."""
        given = self.common.get("timeout")
        return self.command.timeout if given is None else float(given)

    @property
    def has_timeout(self) -> bool:
        """Whether --timeout was given."""
        return self.common.get("timeout") is not None

    def patience(self) -> Patience:
        """Return a deadline in `timeout` seconds, which progress moves unless --timeout was given."""
        return Patience(self.timeout, is_fixed=self.has_timeout)

    def option(self, name: str) -> Any:
        """Return the value of one of the command's own options; None if the command has no such option."""
        return self._values.get(name)

    def show_option(self, name: str, value: str) -> None:
        """Give an argument or option this value in advice from now on, because the given one may be a secret."""
        self._values = self._values | {name: value}

    def use_cluster_file(self, file: ClusterFile, credentials: str) -> None:
        """Make a cluster file an origin of the target, with these credentials. Call it before anything is asked."""
        if self._file is None and self.common.get("bundle") is None:
            addresses = tuple(node.address for node in file.nodes)
            self._file = NamedFile(str(file.path), EndpointSource(addresses, file.given_id, credentials))
            self._forget_target()

    def use_credentials(self, directory: str) -> None:
        """Connect with this directory from now on, in place of --credentials and the cluster file's credentials."""
        self.flags = self.flags._replace(credentials=directory)
        if self._file is not None:
            self._file = NamedFile(self._file.path, self._file.source._replace(credentials=directory))
        self._forget_target()

    def use_target(self, target: Target) -> None:
        """Ask this cluster, whatever contexts and variables say. For a command without the options that choose one.

        Advised commands get the options that reach it.
        """
        self._forget_target()
        self.flags = Flags(target.endpoints, None, target.cluster_id, target.credentials)
        self.target = target

    def _forget_target(self) -> None:
        for cached in ("target", "trust"):
            self.__dict__.pop(cached, None)

    @cached_property
    def target(self) -> Target:
        """The cluster to ask. It stays the same if the contexts change while the command runs. Raises CommandError."""
        target = find_target(self.flags, self._file)
        if target.origin is DEFAULT and (flaws := contexts_flaws()):
            raise UsageError(
                "it is not clear which cluster to ask",
                "no context is current, and " + join("; ", flaws),
                "correct that, or name the cluster with --context or -e",
            )
        if target.origin is DEFAULT and (missing := missing_config()):
            self.note(f"warning: RAFTCTL_CONFIG names {missing}, which does not exist; asking {target.endpoints[0]}")
        if target.origin.context:
            self.warn_of_contexts()
        return target

    @property
    def _used_target(self) -> Target:
        """The target, or an empty one if the command has not needed it."""
        return self.target if "target" in self.__dict__ else Target()

    def context_advice(self, error: CommandError) -> str:
        """Return the advice for a context that does not fit the nodes; "" if it may fit."""
        if not self.command.connects:
            return ""
        cause = error.__cause__
        if isinstance(error, Unreachable) and self._used_target.origin is DEFAULT and needs_sudo():
            return "to ask this machine's node, repeat the command with sudo"
        is_silent = isinstance(error, Unreachable) and isinstance(cause, NoNodeAnswers)
        # A real run would also apply the pending edits of the deployment's directory.
        if is_silent and (file := self.deployment):
            return advise("see whether nodes are stopped, or which tunnels reach them", "deploy", file, "--dry-run")
        if isinstance(cause, NoLeader) and cause.unforwarded_leader and (file := self.deployment):
            return advise("see which tunnel reaches it", "deploy", file, "--dry-run")
        return mismatch_advice(error, self.flags, self.target, self.deployment) if self._used_target.endpoints else ""

    @property
    def _may_save_id(self) -> bool:
        """Whether a context without an id has supplied all endpoints, and this is not a dry run."""
        target = self.target
        if target.cluster_id or not target.origin.context or self.option("dry_run") or not self.saves_id:
            return False
        return target.endpoints == target.origin.read().endpoints

    def _save_cluster_id(self, status: NodeStatus) -> None:
        """Save the id of the first cluster that answers in the context, as ssh saves a host key."""
        self.saves_id = False
        # A node of `raftnode run --dev` has a new id at each start.
        if status.is_temporary or self._foreign_warning:
            return
        target, cluster_id = self.target, status.cluster_id
        try:
            if save_cluster_id(target.origin.context, target.endpoints, cluster_id):
                self.target = target._replace(cluster_id=cluster_id, id_origin=target.origin)
        except CommandError as error:
            self.note(
                f"warning: cannot save the cluster's id, so context {printable(target.origin.context)} accepts any "
                f'cluster: {error.why}; add this line to the context: cluster_id = "{printable(cluster_id)}"'
            )

    @property
    def current_endpoints(self) -> Sequence[str]:
        """The endpoints, and the members that were added while this command ran."""
        return self.target.endpoints if self._cluster is None else self._cluster.dispatcher().endpoints

    @property
    def cluster_id(self) -> str:
        """The id of the target, or else of the cluster that has answered; "" if neither is known."""
        return self.target.cluster_id or ("" if self._cluster is None else self._cluster.decided_id)

    def offer_new_endpoints(self) -> None:
        """Say which endpoints of the context are no longer members, because a context without members is useless."""
        if self._cluster is None or self._cluster.asked is None or self.output.structured:
            return
        name = self.target.origin.context
        if not name:
            return

        former, members = former_members(self.target.origin.read().endpoints, self._cluster.asked)
        if former:
            reason = f"context {name} still names {', '.join(former)}, and no member is there; update it"
            keeps_id = share_address(self.target.origin.read().endpoints, members) or not self.target.cluster_id
            pin = () if keeps_id else ("--cluster-id", self.target.cluster_id)
            self.note(advise(reason, "context set", name, "-e", ",".join(members), *pin))

    def warn_of_contexts(self) -> None:
        """Warn about parts of the contexts file without effect. Called once, by commands that depend on the file."""
        for flaw in contexts_flaws():
            self.note("warning: " + flaw)

    @property
    def names_endpoints(self) -> bool:
        """Whether anything but the default names the nodes to ask, even if it is broken."""
        return next(endpoint_origins(self.flags, self._file)) is not DEFAULT

    @cached_property
    def trust(self) -> TlsConfig | None:
        """The credentials for TLS connections to the endpoints; None: no TLS. Raises CommandError."""
        if not self.target.credentials:
            return None

        trust = load_credentials(self.target.credentials, self.target.token_file)
        trust.on_expired, trust.renew_command = self.note, partial(raftctl, "tls renew")
        return trust

    @property
    def owner(self) -> str:
        """The name in the credentials that this command has used; "" if it has not connected, or without TLS."""
        trust: TlsConfig | None = self.__dict__.get("trust")
        return "" if trust is None else trust.owner

    @cached_property
    def recording(self) -> Recording | None:
        """The bundle of --bundle; None: nodes are asked. Raises CommandError."""
        file = self.common.get("bundle")
        if file is None:
            return None

        recording = Recording(file)
        self.note(f"as of {shown_time(recording.created_at)}, from {file}")
        self.output.origin = {"as_of": recording.created_at, "bundle": file}
        return recording

    @property
    def now(self) -> float:
        """The time to which "10m ago" refers, in seconds since the epoch; with a bundle, when it was made."""
        return time.time() if self.recording is None else self.recording.as_of

    def cluster(self, endpoints: Sequence[str] = (), *, asks_once: bool = False) -> Cluster:
        """Return the cluster at the endpoints, or in the bundle, under a deadline that starts now.

        The caller closes it. `endpoints`: ask only these. `asks_once`: ask even if --timeout is 0.

        Raises CommandError.
        """
        if self.recording is not None:
            return Cluster(self.recording.endpoints, Deadline(self.timeout), recording=self.recording)
        if not self.timeout and not asks_once:
            raise UsageError(
                "--timeout cannot be 0", "nodes need time to answer", "write 500ms, 1.5s or 4m2s, or leave it out"
            )
        # Load the credentials first, so that the nodes get the whole time.
        target, trust = self.target, self.trust
        # A command that connects several times stays with its first cluster.
        cluster_id = target.cluster_id if endpoints else self.cluster_id
        self._cluster = Cluster(
            endpoints or target.endpoints,
            Deadline(self.timeout),
            cluster_id,
            trust,
            warn=self._warn_of_foreign_nodes,
        )
        if not endpoints and self._may_save_id:
            self._cluster.on_decided = self._save_cluster_id
        return self._cluster

    def _warn_of_foreign_nodes(self, text: str) -> None:
        """Warn about endpoints that are left out, once per command."""
        if text != self._foreign_warning:
            self._foreign_warning = text
            self.note(text if self.command.path == "doctor" else advise(f"{text}; see why", "doctor"))

    def note(self, *lines: str) -> None:
        """Print a message on standard error, unless the output is for programs."""
        if not self.output.structured:
            note(*(completed(line, self.complete) for line in lines))

    def changed(self, changes: bool, text: str = "", would: str = "", **fields: Any) -> tuple[dict[str, Any], str]:
        """Return the result of a change, or of its dry run, as JSON with these fields and as a line.

        `would` is the line's text in a dry run. Without it, the line has `text` and says whether anything would change.
        """
        word = "true" if changes else "false"
        if not self._values["dry_run"]:
            return {"changed": changes, **fields}, "  ".join(filter(None, (f"changed: {word}", text)))
        record = {"changed": False, **fields, "dry_run": True, "would_change": changes}
        said = (would,) if would else (f"would change: {word}", text)
        return record, "  ".join(filter(None, ("changed: false", *said)))

    def command_line(self, **changes: Any) -> Advice:
        """Return this command, with some values changed. `render()` adds the cluster's options."""
        options: list[str] = []
        arguments: list[str] = []
        program: list[str] = []
        for param in self.command.params:
            value = changes.get(param.name, self._values[param.name])
            if value == param.default or (param in (*CONNECT_PARAMS, BUNDLE_PARAM) and param.name not in changes):
                continue
            each = value if param.many else [value]
            texts = [format_duration(one) if isinstance(one, float) else str(one) for one in each]
            if param.is_program:
                # The one argument before it is left out above if it is empty.
                arguments, program = arguments or [""], ["--", *texts]
            elif isinstance(param.declaration, Arg):
                arguments += texts
            elif isinstance(value, bool):
                options.append(param.declaration.names[-1] if value else param.declaration.negative)
            else:
                options += [word for text in texts for word in (param.declaration.names[-1], text)]
        dashes = ["--"] if any(text.startswith("-") and text != "-" for text in arguments) else []
        return raftctl(self.command.path, *options, *dashes, *arguments, *program)

    def render(self, text: str) -> str:
        """Return a message to print: its commands ask the same cluster as this one, and name the known authority."""
        return completed(text, self.complete)

    def complete(self, arguments: Arguments) -> Arguments:
        """Return the arguments of an advised command with the options that it needs here."""
        found = registry.find(arguments)
        assert found is not None, "advice names a command"
        path, given = found[0], set(takewhile(lambda word: word != "--", arguments))
        names_cluster = any(self.flags) or self._file or self.common.get("bundle")
        connection = self._connection_options(registry.load(path), given) if names_cluster else ()
        needs_pki = path in _ISSUING and self.authority and "--pki" not in given
        pki = ("--pki", self._own_authority() or self.authority) if needs_pki else ()
        login = self.option("user") if path == "deploy" and "--user" not in given else None
        return (*connection, *arguments, *pki, *(("--user", login) if login else ()))

    def _own_authority(self) -> str:
        """Return the authority's directory in which this command works; empty: none. It may not be the caller's."""
        if self.command.path not in _ISSUING:
            return ""
        own = self.option("pki") or os.path.join(os.path.dirname(self.option("cluster_file")), "pki")
        return os.path.abspath(own) if os.path.exists(os.path.join(own, "ca.crt")) else ""

    def _connection_options(self, command: Command, given: Collection[str]) -> Iterator[str]:
        """Give the options with which `command` asks the same cluster as this one, except those that are `given`."""
        taken = {param.name for param in command.params}
        # Every command that asks a cluster accepts --context.
        if "context" not in taken or "--data-dir" in given:
            return
        # The authority may be on another machine, which has other paths and contexts.
        if command.path in _ISSUING and not command.from_file:
            return
        values = self.common | self.flags._asdict()
        target = self._used_target
        if target.origin.file:
            if command.from_file or target.origin.file in given:
                # That command finds the nodes and their credentials in the same file.
                values = self.common
            else:
                values |= {"endpoint": target.endpoints, "credentials": target.credentials}
        if "-e" in given:
            # A command with other nodes may be for another cluster, but still for this user.
            taken &= {"credentials"}
        for name, option in _SHOWN_OPTIONS.items():
            if name in taken and option not in given and (value := values.get(name)):
                yield from (option, ",".join(value) if name == "endpoint" else value)

    @property
    def authority(self) -> str:
        """The authority's directory, if the credentials in use are in it; empty: not known."""
        credentials = self._used_target.credentials
        pki = os.path.dirname(os.path.abspath(credentials)) if credentials else ""
        return pki if pki and os.path.exists(os.path.join(pki, "ca.key")) else ""

    @property
    def deployment(self) -> str:
        """The cluster file of `raftctl deploy`, if the credentials in use show it; empty: not known."""
        if not self._used_target.credentials:
            return ""

        return deployment_of(self.target.credentials)

    def at_authority(self, command: str) -> str:
        """Return the end of an advice: where to run a command that needs the authority, and the command."""
        return (": " if self.authority else ", on the machine that has the CA: ") + command

    def progress(self) -> ProgressReporter:
        """Return the progress reporter: it updates one line on a terminal, else it prints a line every five seconds."""
        return progress_reporter()


def run_command(command: Command, values: dict[str, Any]) -> None:
    """Run a command with its bound parameters. Raises CommandError."""
    if not gc.isenabled():
        # __main__ disabled the collector while modules were loaded. Their objects stay, so never collect them.
        gc.freeze()
        gc.enable()
    check_bundle_option(command, values)
    own = {p.name: values[p.name] for p in command.own_params}
    ctx = CommandContext(command, values)
    ctx.flags.check()
    try:
        command.function(ctx, **own)
        ctx.offer_new_endpoints()
    except CommandError as error:
        if advice := ctx.context_advice(error):
            # The context's advice already says where the endpoints come from.
            error.next_step = advice if error.next_step is ONE_CLUSTER else advice + "; or " + error.next_step
        error.why, error.next_step = (completed(text, ctx.complete) for text in (error.why, error.next_step))
        raise
    except PermissionError as error:
        if error.filename is None:
            raise

        with denials_explained():
            raise access_error(error) from error
    finally:
        wipe_progress()
