"""One run of one command: its settings, deadline and output, each created when it is first needed."""

import gc
import os
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from functools import cached_property, partial
from itertools import takewhile
from typing import TYPE_CHECKING, Any, Final

from raftctl.cli import registry
from raftctl.cli.command import BUNDLE_PARAM, CONNECT_PARAMS, Arg, Command, check_bundle_option
from raftctl.local.contexts import (
    DEFAULT_ENDPOINT,
    DEFAULT_ORIGIN,
    EndpointOrigin,
    EndpointSource,
    changing_contexts,
    config_path,
    contexts_for,
    current_context,
    endpoint_origins,
    find_proof,
    ignored_config,
    load_contexts,
    missing_config,
)
from raftctl.local.node import needs_sudo
from raftctl.output.output import Output, note, wipe_progress
from raftctl.output.text import shown_time
from raftnode.cli_common.advice import Advice, Arguments, advise, completed, raftctl
from raftnode.cli_common.errors import CommandError, Unreachable, UsageError, access_error
from raftnode.cli_common.text import quote
from raftnode.config.values import format_duration

if TYPE_CHECKING:
    from raftctl.bundle.recording import Recording
    from raftctl.cluster.connection import Cluster
    from raftctl.cluster.patience import Patience
    from raftctl.output.progress import ProgressReporter
    from raftnode.client.connections.tls import TlsConfig

_ISSUING: Final = ("tls client", "tls gateway", "tls init", "tls node", "tls renew", "tls revoke", "tls token")
"""The commands that need the authority. Only tls revoke also needs the nodes."""

_OTHER_CREDENTIALS: Final = ("E_TLS_CA", "E_TLS_FILES", "E_TLS_NAME", "E_TLS_PLAIN", "E_TLS_REQUIRED")
"""The codes of connection errors that another context may solve."""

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
        self._from_file: frozenset[str] = frozenset()
        """The options that came from the cluster file. A command that reads the same file does not need them."""
        self._cluster: Cluster | None = None
        self._has_saved_id = False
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

    def patience(self) -> "Patience":
        """Return a deadline in `timeout` seconds, which progress moves unless --timeout was given."""
        from raftctl.cluster.patience import Patience

        return Patience(self.timeout, is_fixed=self.has_timeout)

    def option(self, name: str) -> Any:
        """Return the value of one of the command's own options; None if the command has no such option."""
        return self._values.get(name)

    @property
    def endpoint_origin(self) -> EndpointOrigin:
        """What names the nodes to ask: a flag, the environment, a context, or the default."""
        return next(endpoint_origins(self.common["endpoint"], self.common["context"]))

    def ask_by_default(self, endpoints: Sequence[str], cluster_id: str, credentials: str) -> None:
        """Ask these nodes unless an option, a variable or the current context names the cluster.

        Call it before anything is asked. The current context counts only if it is of the same cluster.
        """
        origin = self.endpoint_origin
        if not origin.implicit or self.common.get("bundle") is not None:
            return
        if origin.context:
            current = origin.read()
            if (cluster_id and cluster_id == current.cluster_id) or not set(endpoints).isdisjoint(current.endpoints):
                return
        self._from_file = frozenset(("endpoint",) if self.common["credentials"] else ("endpoint", "credentials"))
        self.common["endpoint"] = tuple(endpoints)
        own = self.common["credentials"] or os.environ.get("RAFTCTL_CREDENTIALS")
        self.common["credentials"] = own or credentials or None

    def use_credentials(self, directory: str) -> None:
        """Connect with the credentials in this directory from now on."""
        self.common["credentials"] = directory
        for cached in ("source", "trust"):
            self.__dict__.pop(cached, None)

    @cached_property
    def source(self) -> EndpointSource:
        """The addresses to ask first, and the cluster that they must belong to. Raises CommandError."""
        origin = self.endpoint_origin
        found, given = origin.read(), self.common["cluster_id"]
        if origin.name == DEFAULT_ORIGIN and (missing := missing_config()):
            self.note(f"warning: RAFTCTL_CONFIG names {missing}, which does not exist; asking {DEFAULT_ENDPOINT}")
        if origin.context or origin.name == DEFAULT_ORIGIN:
            self.warn_of_contexts()
        proof = find_proof(self.common["credentials"], self.common["context"], origin)
        return found._replace(
            cluster_id=given or found.cluster_id or proof.cluster_id,
            credentials=proof.credentials,
            token_file=proof.token_file,
        )

    def context_advice(self, error: CommandError) -> str:
        """Return the advice for a context that does not fit the nodes; "" if it may fit."""
        from raftnode.client.errors import NoLeader, NoNodeAnswers, WrongCluster

        cause = error.__cause__
        if isinstance(error, Unreachable) and "source" in self.__dict__ and not self.names_endpoints and needs_sudo():
            return "to ask this machine's node, repeat the command with sudo"
        is_silent = isinstance(error, Unreachable) and isinstance(cause, NoNodeAnswers)
        # A real run would also apply the pending edits of the deployment's directory.
        if is_silent and (file := self.deployment):
            return advise("see whether nodes are stopped, or which tunnels reach them", "deploy", file, "--dry-run")
        if isinstance(cause, NoLeader) and cause.unforwarded_leader and (file := self.deployment):
            return advise("see which tunnel reaches it", "deploy", file, "--dry-run")
        if "source" not in self.__dict__ or not (isinstance(cause, WrongCluster) or error.code in _OTHER_CREDENTIALS):
            return ""
        origin = self.endpoint_origin
        owner = origin.context or current_context(self.source.endpoints)[0]
        if isinstance(cause, WrongCluster):
            own_id = owner and not self.common["cluster_id"] and self.source.cluster_id
            if origin.context and cause.is_mixed and not self.source.cluster_id:
                (_, most), _ = max(cause.found.items(), key=lambda found: len(found[1]))
                return advise(
                    f"if context {owner} means cluster {most}, save that", "context set", owner, "--cluster-id", most
                )
            forget = advise("if its cluster was recreated, clear the id", "context set", owner, "--cluster-id", "")
            if own_id and (file := self.deployment):
                # Without its id, a drill's context would write through production's tunnel.
                return advise("check the deployment, and any tunnels to it", "deploy", file, "--dry-run")
            return forget if own_id else ""
        if error.code == "E_TLS_FILES" and not os.path.isdir(self.source.credentials):
            # A misspelled directory should be corrected. Another context may have other rights.
            return ""
        plain, given = error.code == "E_TLS_PLAIN", self.common["credentials"]
        from_environment = not given and os.environ.get("RAFTCTL_CREDENTIALS")
        fitting = contexts_for(self.source.endpoints, self.source.credentials, with_credentials=not plain)
        if fitting and not (plain and from_environment):
            has = "does without" if plain else "has"
            use = f"use --context {quote(fitting[0])} {'instead of --credentials' if given else 'for this command'}"
            if given and fitting[0] == owner:
                use = "leave out --credentials"
            return f"context {fitting[0]} {has} credentials for this address: {use}"
        if plain and owner and not (given or from_environment):
            return advise(f"context {owner} has them", "context set", owner, "--credentials", "")
        return ""

    def save_cluster_id(self, cluster_id: str) -> None:
        """Save the cluster's id in the context that names the endpoints, if the context has none.

        Not with --cluster-id, which is for one command. If it cannot be saved, this only prints a warning.
        """
        name = self.endpoint_origin.context
        if not name or self.source.cluster_id or not cluster_id or self._has_saved_id:
            return
        self._has_saved_id = True
        try:
            with changing_contexts(config_path(), dry_run=False) as contexts:
                saved = contexts.saved.get(name)
                if saved is None or saved.cluster_id or saved.endpoints != self.source.endpoints:
                    return
                contexts.saved[name] = saved._replace(cluster_id=cluster_id)
        except CommandError as error:
            self.note(
                f"context {name} has no cluster id, and it could not be saved: {error.what}: {error.why}",
                advise("save it", "context set", name, "--cluster-id", cluster_id),
            )

    @property
    def current_endpoints(self) -> Sequence[str]:
        """The endpoints, and the members that were added while this command ran."""
        return self.source.endpoints if self._cluster is None else self._cluster.dispatcher().endpoints

    def offer_new_endpoints(self) -> None:
        """Say which endpoints of the context are no longer members, because a context without members is useless."""
        if self._cluster is None or self._cluster.asked is None or self.output.structured:
            return
        name = self.endpoint_origin.context
        if not name:
            return
        from raftctl.cluster.fetch import former_members

        former, members = former_members(self.source.endpoints, self._cluster.asked)
        if former:
            reason = f"context {name} still names {', '.join(former)}, and no member is there; update it"
            self.note(advise(reason, "context set", name, "-e", ",".join(members)))

    def warn_of_contexts(self) -> None:
        """Warn about parts of the contexts file without effect. Called once, by commands that depend on the file."""
        if path := ignored_config():
            self.note(
                f"warning: {path} is ignored, because XDG_CONFIG_HOME is not an absolute path; to use it: "
                f"export RAFTCTL_CONFIG={quote(path)}"
            )
        path = config_path()
        with suppress(CommandError):
            # If the file is broken, a command that needs it fails with the error.
            for flaw in load_contexts(path).flaws:
                self.note(f"warning: {path}: {flaw}")

    @property
    def names_endpoints(self) -> bool:
        """Whether a flag, the environment or a context names the nodes to ask, not only the default."""
        return self.endpoint_origin.name != DEFAULT_ORIGIN

    @cached_property
    def trust(self) -> "TlsConfig | None":
        """The credentials for TLS connections to the endpoints; None: no TLS. Raises CommandError."""
        if not self.source.credentials:
            return None
        from raftctl.local.credentials import load_credentials

        trust = load_credentials(self.source.credentials, self.source.token_file)
        trust.on_expired, trust.renew_command = self.note, partial(raftctl, "tls renew")
        return trust

    @property
    def owner(self) -> str:
        """The name in the credentials that this command has used; "" if it has not connected, or without TLS."""
        trust: TlsConfig | None = self.__dict__.get("trust")
        return "" if trust is None else trust.owner

    @cached_property
    def recording(self) -> "Recording | None":
        """The bundle of --bundle; None: nodes are asked. Raises CommandError."""
        file = self.common.get("bundle")
        if file is None:
            return None
        from raftctl.bundle.recording import Recording

        recording = Recording(file)
        self.note(f"as of {shown_time(recording.created_at)}, from {file}")
        self.output.origin = {"as_of": recording.created_at, "bundle": file}
        return recording

    @property
    def now(self) -> float:
        """The time to which "10m ago" refers, in seconds since the epoch; with a bundle, when it was made."""
        return time.time() if self.recording is None else self.recording.as_of

    def cluster(self, endpoints: Sequence[str] = (), *, asks_once: bool = False) -> "Cluster":
        """Return the cluster at the endpoints, or in the bundle, under a deadline that starts now.

        The caller closes it. `endpoints`: ask only these. `asks_once`: ask even if --timeout is 0.

        Raises CommandError.
        """
        from raftctl.cluster.connection import Cluster
        from raftnode.client.deadline import Deadline

        if self.recording is not None:
            return Cluster(self.recording.endpoints, Deadline(self.timeout), recording=self.recording)
        if not self.timeout and not asks_once:
            raise UsageError(
                "--timeout cannot be 0", "nodes need time to answer", "write 500ms, 1.5s or 4m2s, or leave it out"
            )
        # Load the credentials first, so that the nodes get the whole time.
        source, trust = self.source, self.trust
        # A command that connects several times stays with its first cluster.
        earlier_id = "" if self._cluster is None or endpoints else self._cluster.decided_id
        self._cluster = Cluster(
            endpoints or source.endpoints,
            Deadline(self.timeout),
            source.cluster_id or earlier_id,
            trust,
            warn=self._warn_of_foreign_nodes,
        )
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
            if value == param.default or param in (*CONNECT_PARAMS, BUNDLE_PARAM):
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
        names_cluster = any(map(self.common.get, _SHOWN_OPTIONS))
        connection = self._connection_options(registry.load(path), given) if names_cluster else ()
        pki = ("--pki", self.authority) if path in _ISSUING and self.authority and "--pki" not in given else ()
        login = self.option("user") if path == "deploy" and "--user" not in given else None
        return (*connection, *arguments, *pki, *(("--user", login) if login else ()))

    def _connection_options(self, command: Command, given: Collection[str]) -> Iterator[str]:
        """Give the options with which `command` asks the same cluster as this one, except those that are `given`."""
        taken = {param.name for param in command.params}
        # Every command that asks a cluster accepts --context.
        if "context" not in taken or "--data-dir" in given:
            return
        # The authority may be on another machine, which has other paths and contexts.
        if command.path in _ISSUING and not (command.from_file and (self.authority or "pki" in self._values)):
            return
        if command.from_file:
            taken -= self._from_file
        if "-e" in given:
            # A command with other nodes may be for another cluster, but still for this user.
            taken &= {"credentials"}
        for name, option in _SHOWN_OPTIONS.items():
            if name in taken and option not in given and (value := self.common.get(name)):
                yield from (option, ",".join(value) if name == "endpoint" else value)

    @property
    def authority(self) -> str:
        """The authority's directory, if the credentials in use are in it; empty: not known."""
        credentials = self.source.credentials if "source" in self.__dict__ else ""
        pki = os.path.dirname(os.path.abspath(credentials)) if credentials else ""
        return pki if pki and os.path.exists(os.path.join(pki, "ca.key")) else ""

    @property
    def deployment(self) -> str:
        """The cluster file of `raftctl deploy`, if the credentials in use show it; empty: not known."""
        if "source" not in self.__dict__ or not self.source.credentials:
            return ""
        from raftctl.local.deployment import deployment_of

        return deployment_of(self.source.credentials)

    def at_authority(self, command: str) -> str:
        """Return the end of an advice: where to run a command that needs the authority, and the command."""
        return (": " if self.authority else ", on the machine that has the CA: ") + command

    def progress(self) -> "ProgressReporter":
        """Return the progress reporter: it updates one line on a terminal, else it prints a line every five seconds."""
        from raftctl.output.progress import progress_reporter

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
    try:
        command.function(ctx, **own)
        ctx.offer_new_endpoints()
    except CommandError as error:
        if advice := ctx.context_advice(error):
            error.next_step = advice + "; or " + error.next_step
        error.why, error.next_step = (completed(text, ctx.complete) for text in (error.why, error.next_step))
        raise
    except PermissionError as error:
        if error.filename is None:
            raise
        from raftnode.provisioning.ownership import denials_explained

        with denials_explained():
            raise access_error(error) from error
    finally:
        wipe_progress()
