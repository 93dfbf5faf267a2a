"""Suggests a command line if the user has made a typo, or has typed a command of another tool.

The words are rewritten by `OTHER_NAMES` until no entry matches. Then each unknown option is replaced. The commands'
declarations supply a missing verb, and the option for an extra argument. The result is suggested only if every word has
found a place and the whole line parses. It is never run. If the words lead to one of the `TASKS`, its function makes
the suggestion, which may have several commands.
"""

import os
import re
import time
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from raftctl.cli import registry
from raftctl.cli.command import COMMON_PARAMS, CONNECT_PARAMS, Arg, Command, Opt, Param
from raftctl.cli.context import CommandContext
from raftctl.cli.options import (
    FILE_ARGUMENT,
    ONLY_NODES,
    check_file_argument,
    cluster_file_at,
    directory_for,
    names_cluster_file,
)
from raftctl.cli.parser import fill_bare, parse, sort_words
from raftctl.cli.time_range import parse_range
from raftnode.cli_common.advice import advise, advise_shell, join
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import misspelled, quote_path
from raftnode.config import data_files
from raftnode.wire.address import correct_address

OTHER_NAMES: Final = {
    "status": (
        "list|ls|topology|leader|info|cluster-info|stat|stats|state",
        "cluster|member status|info|state|leader",
        "member show|describe|get|inspect",
        "leader status|info|show|get|list",
        "show status",
        "describe",
        "describe|get|show member",
        "get nodes|node|no",
        "operator autopilot state",
        "status --cluster",
    ),
    "status *": ("describe|show members|nodes|node *",),
    "status --output wide": ("describe members|nodes|node|cluster",),
    "top": ("top nodes|node", "cluster top"),
    "clients": (
        "connections|connection|conns|sessions|session",
        "client $",
        "client|connection|connections|session|sessions list|ls",
        "get|list|ls|show|top clients|connections|sessions",
        "cluster clients|connections|sessions",
    ),
    "wait --leader": ("leader wait",),
    "whoami": ("auth whoami",),
    "doctor": ("alarm list", "cluster doctor"),
    "metrics": ("cluster metrics",),
    "cluster": ("endpoint|endpoints",),
    "cluster init": ("cluster create|new", "init", "create|init cluster"),
    "cluster up": ("cluster start|run", "start", "start cluster"),
    "cluster down": ("cluster stop", "stop", "stop cluster"),
    "cluster up --node *": ("start member|node|nodes *",),
    "cluster down --node *": ("stop member|node|nodes *",),
    "cluster scale": ("cluster resize|grow|expand",),
    "cluster delete": ("cluster rm|del|destroy",),
    "cluster restart": ("restart cluster $",),
    "cluster restart *": ("restart cluster *",),
    "cluster logs": ("cluster log",),
    "cluster list": ("cluster ls|ps",),
    "cluster plan": ("cluster diff",),
    "cluster plan -f *": ("diff -f=*|--filename=*",),
    "cluster health": ("cluster health --cluster", "member health"),
    "cluster verify": ("cluster hashkv", "cluster verify --cluster"),
    "cluster bench": ("check perf", "benchmark"),
    "member": ("members|node|nodes|peer|peers",),
    "member list": (
        "members|nodes|peers $",
        "member ls",
        "cluster|get|list|ls|show members|peers",
        "cluster|catalog|list|ls|show nodes",
        "operator raft list-peers",
    ),
    "member add": ("add member|node",),
    "member add --address *": ("cluster add --address=*|--peer-urls=*",),
    "member remove": ("member rm|delete|del", "remove", "delete|remove member|node|nodes", "force-leave"),
    "member remove *": ("operator raft remove-peer -address=*|-id=*", "rm|del member|node *"),
    "member replace": ("replace member|node",),
    "member promote *": ("promote member|node|learner *",),
    "member demote *": ("demote member|node *",),
    "member drain *": ("drain member|node *",),
    "member restart": ("member reboot",),
    "member restart *": ("restart * $", "restart member|node *"),
    "member drain": ("cordon", "member cordon"),
    "member undrain": ("uncordon", "member uncordon"),
    "member transfer": (
        "move-leader|transfer-leader",
        "leader|leadership transfer|move|change|switch|set|handover",
        "transfer|move|change|switch leader|leadership",
        "cluster|member leader transfer",
        "cluster transfer",
        "switchover|failover $",
        "member|cluster|leader switchover|failover $",
        "member|cluster move-leader|transfer-leader",
        "operator raft transfer-leader",
        "member transfer --force",
    ),
    "member transfer *": (
        "member transfer --candidate=*|-id=*|--to=*",
        "switchover|failover * --candidate=*",
        "member|cluster|leader switchover|failover * --candidate=*",
    ),
    # patronictl's argument is the cluster, not the new leader.
    "member transfer --help": ("switchover|failover *", "member|cluster|leader switchover|failover *"),
    "member step-down": (
        "step-down|stepdown",
        "cluster|leader|operator step-down|stepdown|resign",
        "member stepdown",
        "leader step down",
        "cluster|member leader step-down|stepdown",
    ),
    "log range": (
        "log list|ls|show|get|entries|entries_range|entries-range|log_entries_range",
        "log entries range",
        "log_entries_range|log-entries-range",
    ),
    "log range * *": ("log get|show * $",),
    "log info": ("log status", "info log"),
    "log tail --follow": ("log follow|watch",),
    "snapshot": ("snap", "backup list|ls|delete|remove|rm $", "remove snapshot|snapshots|backup|backups $"),
    "snapshot create": ("snapshot take|make|new", "create|take snapshot"),
    "snapshot save": ("snapshot backup", "backup", "backup create|save"),
    "snapshot restore": ("backup restore",),
    "snapshot list": ("snapshot ls", "snapshots $", "list|ls|show snapshots"),
    "snapshot inspect": ("snapshot status|info|show",),
    "events list": ("events ls|show", "get|list|ls|show events"),
    "events list --type leader.changed": ("history", "leader history"),
    "events tail": ("logs $",),
    "events tail --node *": ("logs *",),
    "events tail --follow --node *": ("logs * -f|--follow",),
    "events tail --follow": ("monitor", "events follow|watch|monitor", "get events -w|--watch"),
    "bundle create": ("bundle save|make", "debug"),
    "kv": ("key|keys",),
    "kv get": ("kv read|cat|show", "get|read", "kv get --print-value-only"),
    "kv list": (
        "kv ls|keys|scan|range",
        "keys $",
        "get|list|ls keys",
        "kv get|list --prefix|--recurse|--recursive|-recurse",
    ),
    "kv list *": ("kv get|list --prefix=*",),
    "kv list --keys-only": ("kv get -keys",),
    "kv list --start *": ("kv get * --from-key",),
    "kv watch": ("kv subscribe|follow|tail", "kv watch --prefix"),
    "kv put": ("kv set|write|insert|store|update", "set|write"),
    "kv put --expected-revision *": ("kv put -cas -modify-index=*",),
    "kv delete": ("kv del|rm|remove|unset", "delete|del|rm"),
    "kv cas": ("kv swap",),
    "kv incr": ("kv inc|increment",),
    "kv txn": ("kv transaction|multi|batch",),
    "kv history": ("kv versions|revisions",),
    "kv export": ("kv dump", "export"),
    "kv import": ("kv load",),
    "kv usage": ("kv du|size",),
    "lease list": ("lease ls", "get|list|ls leases", "leases $"),
    "lease show": ("lease timetolive|get|describe", "lease show --keys"),
    "lease revoke": ("lease delete|del|rm|remove",),
    "lease revoke *": ("delete|remove|revoke lease *",),
    "elect": ("leader elect|election",),
    "lock --wait *": ("lock -timeout=*",),
    "context": ("ctx",),
    "context list": ("context ls", "contexts $", "list|ls contexts", "config get-contexts|view"),
    "context set": ("context add|create|new", "config set-context"),
    "context delete": ("context rm|remove|del", "config delete-context"),
    "context use": ("context switch|select", "config use-context"),
    "context show": ("context current", "config current-context"),
    "config effective": ("config show|list|get $", "show-config $"),
    "tls init": ("tls ca create",),
    # Their argument is a cluster or a path, not a member.
    "status --help": (
        "list|ls|topology|leader *",
        "cluster status|info|state|leader *",
        "member leader *",
        "describe cluster *",
    ),
    # raftctl has nothing like these, though a command has such a word or a similar one, or would take it for a key.
    "": (
        "create|replace|update|inspect|gateway|client|token|usage|leave|locks",
        "get|delete|set|describe all|pod|pods|po|deployment|deployments|deploy|service|services|svc",
        "get|delete|set|describe namespace|namespaces|ns",
        "get|delete|set|describe secret|secrets|configmap|configmaps|cm|job|jobs|ingress|endpoints|pv|pvc|image|env",
    ),
    "--endpoint": ("--http-addr", "--server"),
    "--timeout": ("--command-timeout", "--request-timeout"),
    "--output": ("-w", "--write-out", "-f", "--format"),
    "--output wide": ("--detailed", "--wide", "--extended"),
    "--output json": ("--json",),
    "--output jsonl": ("--jsonl",),
    "--output yaml": ("--yaml",),
    "--watch": ("-w", "-W"),
    "--follow": ("-w", "--watch"),
    "--since": ("--from",),
    "--until": ("--to",),
    "--lines": ("--tail",),
    "--file": ("-f", "--from-file"),
    "--cluster-file": ("--file", "--filename"),
    "--address": ("--peer-urls",),
    "--revision": ("--rev",),
    "--count": ("--count-only",),
    "--keys-only": ("--keys",),
    "--prefix": ("--recurse", "--recursive", "-r"),
    "--consistency local": ("--stale", "--consistency=s"),
    "--consistency linearizable": ("--consistent", "--consistency=l"),
    "--dry-run": ("--dry-run=client", "--dry-run=server"),
}
"""Our commands, tasks and options, each with its names in other tools.

The name of a command is a pattern for the first words of a line. Of several that match, the first of the longest
counts:

- `a|b` is one of these words.
- `*` is any argument. It replaces the `*` in our command; without one there, it is dropped.
- `$` means that no argument follows directly.
- `-x` is an option anywhere in the line, which is dropped. `-x=*` has a value, which counts as the `*`.

The name of an option has no pattern. A long one also matches with one dash, as consul writes it.
"""

_NOT_TYPOS: Final = ("--user", "--key")
"""Options of other tools that are one letter away from an unrelated one of ours."""

_NEEDS_ONE_OF: Final = {
    "kv put": {"value", "file"},
    "snapshot save": {"file", "to"},
    "snapshot inspect": {"file", "data_dir"},
}
"""The commands that parse without these parameters, but then refuse to run."""

_OVERVIEWS: Final = ("doctor", "top", "cluster health", "member list", "log info")
"""The commands that always show all members. `status MEMBER` shows one."""

_FILE_NAMES: Final = ("-f=*", "--cluster-file=*")
"""The option that names a cluster file."""

_MEMBER_NAMES: Final = ("--node=*", "--member=*")
"""Options that users try in place of the argument MEMBER."""

_NAME_NAMES: Final = ("--node=*", "--name=*")
"""Options that users try in place of the argument NAME of `cluster add` and `cluster remove`."""

_SIZE_NAMES: Final = ("--nodes=*", "--replicas=*", "--size=*", "--count=*")
"""Options that users try for the number of nodes."""

_LO_NAMES: Final = ("--from", "--start", "--lo")
_HI_NAMES: Final = ("--to", "--end", "--hi")
"""Options that users try in place of the arguments LO and HI."""

_RANGE: Final = re.compile(r"([1-9]\d{0,19})? ?(?:\.\.\.?|[-:, ]|to) ?([1-9]\d{0,19})?", re.ASCII)
"""LO and HI with a separator, such as 1..5 or 1-5."""


class Guess(NamedTuple):
    """What a command line means."""

    path: str
    """The command or the group; "" if neither is known."""
    advice: str = ""
    """The valid command lines that may have been meant; "" if there are none."""


def guess(words: Sequence[str]) -> Guess:
    """Return what a wrong command line means."""
    cut = words.index("--") if "--" in words else len(words)
    line = translate_command(_command_first(words[:cut]))
    literal = words[cut + 1 :]
    if (task := registry.find(line, TASKS)) is not None:
        name, given = task
        return Guess(line[0], TASKS[name](given, literal))
    found = registry.find(line)
    if found is None:
        if line and line[0] in registry.GROUPS:
            return Guess(line[0], _add_verb(line[0], line[1:], literal))
        return Guess("")
    path, given = found
    if path in ("cluster up", "cluster add") and (_take_option(_SIZE_NAMES, list(given)) or "").isdecimal():
        return Guess(path, _scale_cluster(given, literal))
    arguments = _valid_arguments(path, given, literal)
    if arguments is not None:
        return Guess(path, advise("did you mean", path, *arguments))
    if path == "cluster remove":
        return Guess(path, _delete_cluster(given, literal))
    if literal or path not in ("status", "cluster verify", *_OVERVIEWS):
        return Guess(path)
    if file := _take_cluster_file(path, given):
        return Guess(path, _show_cluster(path, file, given))
    return Guess(path, _show_member(path, given) if path in _OVERVIEWS else "")


def _add_verb(group: str, given: list[str], literal: Sequence[str]) -> str:
    """Return the advice for a group with only options: its first command that takes them and changes nothing."""
    if not given or not given[0].startswith("-"):
        return ""
    for path in registry.COMMANDS:
        if not path.startswith(f"{group} ") or (arguments := _valid_arguments(path, given, literal)) is None:
            continue
        command = registry.load(path)
        declared = {param.name for param in command.own_params}
        words = sort_words(command.params, arguments)
        lacks_file = "cluster_file" in declared and "cluster_file" not in words.raw
        if "dry_run" not in declared and not words.positional and not lacks_file:
            return advise("did you mean", path, *arguments)
    return ""


def _take_cluster_file(path: str, given: list[str]) -> str:
    """Remove an existing cluster file from a command's words, with any -f before it. Return it, or "" without one."""
    command = registry.load(path)
    rest = list(given)
    if (file := _take_option(_FILE_NAMES, rest)) and names_cluster_file(file):
        given[:] = rest
        return file
    for at, word in enumerate(given):
        is_value = sort_words(command.params, fill_bare(command, given[:at])).unfinished is not None
        if not is_value and names_cluster_file(word):
            return given.pop(at)
    return ""


def _show_cluster(path: str, file: str, given: list[str]) -> str:
    """Return the advice for a command that only reads, and has a cluster file where it takes none."""
    from raftctl.cli.named_file import asking_advice

    command = registry.load(path)
    if any(param.name in ("path", "cluster_file") for param in command.own_params):
        arguments = _valid_arguments(path, [file, *given], ()) or _valid_arguments(path, ["-f", file, *given], ())
        return advise("did you mean", path, *arguments) if arguments else ""
    if (options := _valid_arguments(path, given, ())) is None:
        return ""
    values = command.bind(parse(command, fill_bare(command, options)) or {})
    return "" if values.get("data_dir") else asking_advice(CommandContext(command, values), file)


def _show_member(path: str, given: list[str]) -> str:
    """Return the advice for one of the `_OVERVIEWS` with a member: `status`, if it takes the other options."""
    command = registry.load(path)
    member = _take_option(_MEMBER_NAMES, given)
    if member is None and (positional := sort_words(command.params, given).positional):
        member = positional[0]
        given.remove(member)
    options = _valid_arguments(path, given, ())
    if member is None or options is None or not _may_be_member(command, member):
        return ""
    if (arguments := _valid_arguments("status", [member, *options], ())) is not None:
        return advise("did you mean", "status", *arguments)
    if any(param.declaration is FILE_ARGUMENT for param in command.own_params):
        # The word may be a misspelled directory. Without it, the command may ask another cluster.
        return ""
    return advise(f"{path} always covers all members", path, *options)


def _create_snapshot(given: list[str], literal: Sequence[str]) -> str:
    """Return the advice for `snapshot create`: both meanings, unless the arguments fit only one."""
    if (with_file := _valid_arguments("snapshot save", given, literal)) is not None:
        return advise("did you mean", "snapshot save", *with_file)
    meanings = []
    if (trigger := _valid_arguments("snapshot trigger", given, literal)) is not None:
        meanings.append(advise("to take a snapshot that stays on the node", "snapshot trigger", *trigger))
    if (save := _valid_arguments("snapshot save", ["backup.snap", *given], literal)) is not None:
        meanings.append(advise("to save a backup in a file", "snapshot save", *save))
    return join("; ", meanings)


def _restart_member(given: list[str], literal: Sequence[str]) -> str:
    """Return the advice for `member restart`. The program that has started a node must restart it."""
    file = _take_option(_FILE_NAMES, given)
    arguments = _valid_arguments("member can-stop", [*given, *literal], ())
    if arguments is None:
        arguments = _valid_arguments("member can-stop", ["MEMBER", *given], literal)
    if arguments is None:
        return ""
    member, *options = arguments
    node = ("-f", file, "--node", member) if file else ("--node", member)
    where = "" if file else " from the directory of cluster.toml"
    steps = (
        advise("no command restarts one member; first check that it can stop", "member can-stop", member, *options),
        advise_shell("if systemd runs it, restart it on its machine", "sudo systemctl restart raftnode"),
        advise(f"if cluster up started it, stop it{where}", "cluster down", *node),
        advise("and start it", "cluster up", *node),
        advise("then wait for it", "wait --up", member, *options),
    )
    return join("; ", steps)


def _step_down(given: list[str], literal: Sequence[str]) -> str:
    """Return the advice for `member step-down`. Its member is the old leader, but `transfer` takes the new one."""
    arguments = _valid_arguments("member transfer", given, literal)
    if arguments is None or sort_words(registry.load("member transfer").params, arguments).positional:
        return advise("see", "member transfer", "--help")
    return advise("did you mean", "member transfer", *arguments)


def _scale_cluster(given: list[str], _literal: Sequence[str]) -> str:
    """Return the advice for `cluster scale`, and for a number of nodes that another command does not take."""
    size = _take_option(_SIZE_NAMES, given) or next(filter(str.isdecimal, given), "")
    named = _take_option(_FILE_NAMES, given)
    words = [word for word in given if not word.startswith("-") and not word.isdecimal()]
    file = named or next(filter(names_cluster_file, words), "") or next(iter(words), ".")
    exists = names_cluster_file(file)
    nodes = ("--nodes", size if size.isdecimal() else "N")
    add = advise("to add one node to a cluster on this machine", "cluster add", file if exists else "DIR")
    create = advise("to create a cluster", "cluster init", "DIR" if exists else directory_for(file), *nodes)
    return join("; ", (add, create) if exists else (create, add))


def _file_and_nodes(given: list[str]) -> tuple[str, list[str]]:
    """Return the existing cluster file in a task's words, or "", and the words that may be nodes."""
    named, node = _take_option(_FILE_NAMES, given), _take_option(_NAME_NAMES, given)
    words = [word for word in (named, *given, node) if word and not word.startswith("-")]
    file = next(filter(names_cluster_file, words), "")
    return file, [word for word in words if word != file]


def _delete_cluster(given: list[str], literal: Sequence[str]) -> str:
    """Return the advice for `cluster delete`, which may mean one node or the whole cluster."""
    file, nodes = _file_and_nodes(list(given))
    if nodes and (arguments := _valid_arguments("cluster remove", given, literal)) is not None:
        return advise("did you mean", "cluster remove", *arguments)
    # A single word that is no file may be a node, or a misspelled directory.
    name = nodes[0] if len(nodes) == 1 and not file else "NAME"
    steps = (
        advise("to remove one node of a cluster on this machine", "cluster remove", file or "DIR", name),
        advise("to remove a member of any cluster", "member remove", name),
        advise("to delete a whole cluster on this machine, stop it", "cluster down", file or "DIR"),
        "then delete its directory, which has all its data",
    )
    return join("; ", steps)


def _restart_cluster(given: list[str], _literal: Sequence[str]) -> str:
    file, nodes = _file_and_nodes(given)
    which = [file or "DIR", *(word for node in nodes if file and not node[0].isdigit() for word in ("--node", node))]
    steps = (
        advise("to restart nodes on this machine, stop them", "cluster down", *which),
        advise("then start them, with --gateway if they had gateways", "cluster up", *which),
        advise("to restart a deployment one node at a time", "deploy FILE --restart"),
    )
    return join("; ", steps)


def _show_logs(given: list[str], _literal: Sequence[str]) -> str:
    """Return the advice for `cluster logs`, in which -f may mean --follow."""
    from raftctl.local.cluster_files import load_cluster_file

    file, names = _file_and_nodes(given)
    try:
        listed = load_cluster_file(cluster_file_at(file or "."), warn=lambda *_: None).nodes
    except UsageError:
        listed = ()
    chosen = [node for node in listed if node.name in names] or listed
    logs = [quote_path(os.path.join(str(node.data_dir), data_files.LOG)) for node in chosen] or [
        f"DIR/data/NAME/{data_files.LOG}"
    ]
    steps = (
        advise_shell("the nodes of cluster up log to files", f"tail -n 50 {' '.join(logs)}"),
        advise("for the events of any cluster", "events tail"),
    )
    return join("; ", steps)


TASKS: Final = {
    "snapshot create": _create_snapshot,
    "member restart": _restart_member,
    "member step-down": _step_down,
    "cluster scale": _scale_cluster,
    "cluster delete": _delete_cluster,
    "cluster restart": _restart_cluster,
    "cluster logs": _show_logs,
}
"""Guesses that no single command stands for. Each function returns its advice, or "" if the arguments do not fit."""


def _valid_arguments(path: str, given: Sequence[str], literal: Sequence[str]) -> list[str] | None:
    """Return the words as the command `path` takes them; None if it does not. `literal` followed `--`."""
    command = registry.load(path)
    arguments = _translate_options(command, given, literal)
    return arguments if arguments is not None and _is_valid(command, arguments) else None


def _command_first(words: Sequence[str]) -> list[str]:
    """Return the words with the leading options after the command.

    Each of these options has a value, or stands for one like --json. They go to the end, but stay before any later
    option that chooses the cluster, because the last value counts.
    """
    start = 0
    while start < len(words) and words[start].startswith("-"):
        word = words[start]
        implies_value = any(" " in ours for ours in _named("--" + word.lstrip("-")))
        start += 1 if implies_value or "=" in word or _attached(COMMON_PARAMS, word) else 2
    if start >= len(words):
        return []
    end = start
    while end < len(words) and not _chooses_cluster(words[end]):
        end += 1
    return [*words[start:end], *words[:start], *words[end:]]


def _chooses_cluster(word: str) -> bool:
    """Return whether a word is a long option such as --context, even with one dash or a typo."""
    name = "--" + word.partition("=")[0].lstrip("-")
    return word.startswith("-") and misspelled(name, _options(CONNECT_PARAMS)) is not None


def translate_command(words: list[str]) -> list[str]:
    """Return the words with our name of their command; no words if raftctl has nothing like it."""
    while words and (better := _next_translation(words)) is not None:
        words = better
    return words


def _next_translation(words: list[str]) -> list[str] | None:
    """Return the words after one step of the translation; None if no step is left."""
    first, *rest = words
    first_words = [path for path in registry.COMMANDS if " " not in path] + list(registry.GROUPS)
    verbs = [path.split()[1] for path in registry.COMMANDS if path.startswith(f"{first} ")]
    # With a verb of ours after it, a word is a group, as in `logs tail`.
    group = misspelled(first, registry.GROUPS)
    if group is not None and group != first and rest and f"{group} {rest[0]}" in registry.COMMANDS:
        return [group, *rest]
    if matches := list(_matches(words)):
        return max(matches, key=lambda match: match[0])[1]
    verb_first = _command_first(rest)
    if verb_first and verb_first != rest and verb_first[0] in verbs:
        return [first, *verb_first]
    if first in first_words:
        verb = misspelled(rest[0], verbs) if rest and rest[0] not in verbs else None
        return None if verb is None else [first, verb, *rest[1:]]
    named = [path for path in registry.COMMANDS if path.endswith(f" {first}")]
    meant = named[0] if len(named) == 1 else misspelled(first, first_words)
    return None if meant is None else [*meant.split(), *rest]


def _matches(words: Sequence[str]) -> Iterator[tuple[int, list[str]]]:
    """Give the length of each pattern that matches, and the words as it rewrites them."""
    for ours, patterns in OTHER_NAMES.items():
        if ours.startswith("-"):
            continue
        for pattern in map(str.split, patterns):
            if (found := _match(pattern, words)) is not None:
                value, rest = found
                start = [value if word == "*" else word for word in ours.split()]
                yield len(pattern), [*start, *rest] if ours else []


def _match(pattern: Sequence[str], words: Sequence[str]) -> tuple[str, list[str]] | None:
    """Return the value of a pattern's `*`, and the words that remain; None if it does not match."""
    rest, option_value, value = list(words), "", ""
    for part in pattern:
        if part.startswith("-"):
            if (taken := _take_option(part.split("|"), rest)) is None:
                return None
            option_value = taken or option_value
    for part in pattern:
        has_argument = bool(rest) and not rest[0].startswith("-")
        if part == "*" and has_argument:
            value = rest.pop(0)
        elif has_argument and rest[0] in part.split("|"):
            rest.pop(0)
        elif not part.startswith("-") and (part != "$" or has_argument):
            return None
    return option_value or value, rest


def _take_option(spellings: Sequence[str], words: list[str]) -> str | None:
    """Remove one of these options from `words`. Return its value, "" for a flag; None if it is not there."""
    for at, word in enumerate(words):
        name, equals, value = word.partition("=")
        if word in spellings:
            del words[at]
            return ""
        if f"{name}=*" not in spellings:
            continue
        if equals and value not in ("true", "false"):
            del words[at]
            return value
        if not equals and at + 1 < len(words) and not words[at + 1].startswith("-"):
            del words[at]
            return words.pop(at)
    return None


def _translate_options(command: Command, given: Sequence[str], literal: Sequence[str]) -> list[str] | None:
    """Return the arguments and our options; None if an option has no counterpart. `literal` followed `--`."""
    words = list(given)
    arguments: list[str] = []
    options: list[str] = []
    places = [param for param in command.own_params if isinstance(param.declaration, Arg)]
    first = places[0].declaration.metavar if places else ""
    if first == "MEMBER" and (member := _take_option(_MEMBER_NAMES, words)):
        arguments.append(member)
    if command.path in ("cluster add", "cluster remove") and (name := _take_option(_NAME_NAMES, words)):
        words.append(name)
    takes_range = first == "LO"
    lo, hi = (_take_index(_LO_NAMES, words), _take_index(_HI_NAMES, words)) if takes_range else ([], [])
    while words:
        word = words.pop(0)
        if word == "-" or not word.startswith("-"):
            arguments.append(word)
        elif (option := _translate_option(command, word, words)) is not None:
            options += option
        else:
            return None
    if takes_range:
        if hi and not lo and not arguments:
            lo = ["1"]
        arguments = _split_range([*lo, *arguments, *hi])
    if command.runs_program:
        # Without --, an option may belong to the program, and a second key would be run.
        return None if len(arguments) > 1 else [*arguments, *options, *(["--", *literal] if literal else [])]
    if places and places[0].declaration is FILE_ARGUMENT:
        # Only an existing file takes this place. Other words may be nodes.
        arguments.sort(key=names_cluster_file, reverse=True)
        if arguments and not any(map(names_cluster_file, arguments)):
            file = _take_option(_FILE_NAMES, options if len(places) > 1 else list(options))
            if len(places) > 1:
                arguments.insert(0, file or ".")
            elif file or _may_be_nodes(arguments):
                places = []
    while len(arguments) > len(places) and not any(param.many for param in places):
        if (option := _as_option(command, arguments.pop(), options)) is None:
            return None
        options = [*option, *options]
    return [*options, "--", *arguments, *literal] if literal else [*arguments, *options]


def _may_be_nodes(words: Sequence[str]) -> bool:
    """Return whether words in the place of FILE can be nodes of the cluster file in the working directory."""
    from raftctl.local.cluster_files import load_cluster_file

    try:
        file = load_cluster_file("cluster.toml", data_dirs=False, warn=lambda *_: None)
    except UsageError:
        # A single word is a missing directory.
        return len(words) > 1
    return all(map(file.node, words))


def _as_option(command: Command, word: str, options: Sequence[str]) -> list[str] | None:
    """Return an extra argument as the value of the first unused option that it fits, or None if it fits none."""
    used = sort_words(command.params, fill_bare(command, options)).raw
    has_own_option = any(param.name in used for param in command.own_params)
    for param in command.own_params:
        option = param.declaration
        if not isinstance(option, Opt) or (param.name in used and not param.many):
            continue
        name = option.names[-1]
        if option.metavar == "HOST:PORT" and ":" in word and (address := correct_address(word)):
            return [name, address]
        # Other options that take a member, such as --remove, change what the command does.
        if name == "--node" and "--all" not in options and _may_be_member(command, word):
            return [name, word]
        # Beside another condition, the member may belong to that one, as in `wait --leader n2`.
        if name == "--up" and not has_own_option and _may_be_member(command, word):
            return [name, word]
    return None


def _may_be_member(command: Command, word: str) -> bool:
    """Return whether a word can name a member and has no other meaning for the command, as 20 has for `log tail`."""
    for name, param in _options(command.params).items():
        if name == f"--{word}" or word in param.declaration.choices or (name == "--type" and "." in word):
            return False
        if (param.kind is int and word.isdigit()) or (name == "--since" and _is_valid(command, [name, word])):
            return False
        if name == "--cluster-file" and (names_cluster_file(word) or word.endswith(".toml")):
            return False
    return re.fullmatch(r"\w[\w.-]*", word) is not None or (":" in word and correct_address(word) == word)


def _take_index(names: Sequence[str], words: list[str]) -> list[str]:
    """Remove one of these options from `words`. Return its value as an argument, if it has one.

    An option whose value is not a number stays, because the value may be a time.
    """
    rest = list(words)
    value = _take_option([f"{name}=*" for name in names], rest) or _take_option(names, rest)
    if value and not value.isdigit():
        return []
    words[:] = rest
    return [value] if value else []


def _split_range(arguments: list[str]) -> list[str]:
    """Return a range such as 1..5 as LO and HI, the lower one first. Other arguments stay as they are."""
    # `log show 1..5` has put its only argument in both places.
    found = _RANGE.fullmatch(" ".join(dict.fromkeys(arguments)))
    if found is None:
        return arguments
    lo, hi = found[1] or "1", found[2]
    return [lo] if hi is None else sorted([lo, hi], key=int)


def _translate_option(command: Command, word: str, following: list[str]) -> list[str] | None:
    """Return our option with its value, which may be taken from `following`; None if there is no such option."""
    params = _options(command.params)
    name, equals, attached = word.partition("=")
    name = f"-{name}" if len(name) > 2 and name[1] != "-" else name
    for ours in _named(name + equals + attached):
        if (equals or " " in ours) and ours.split()[0] in params:
            return ours.split()
    names = [name] if name in params else _named(name)
    if not names and name not in _NOT_TYPOS and (meant := misspelled(name, params)):
        names = [meant]
    for ours in filter(params.__contains__, names):
        param = params[ours]
        if param.kind is bool or (isinstance(param.declaration, Opt) and param.declaration.bare):
            return [ours + equals + attached]
        value = attached if equals else next(iter(following), None)
        if value is None or value not in (param.declaration.choices or [value]):
            continue
        if not equals:
            following.pop(0)
        return [ours, re.sub(r"\w+://", "", value) if param.declaration.metavar == "HOST:PORT" else value]
    return [word] if _attached(command.params, word) else None


def _named(option: str) -> list[str]:
    """Return our options that have this name in other tools."""
    return [ours for ours, theirs in OTHER_NAMES.items() if ours.startswith("-") and option in theirs]


def _options(params: Sequence[Param]) -> dict[str, Param]:
    """Return the options by each of their spellings."""
    options = [(param, param.declaration) for param in params if isinstance(param.declaration, Opt)]
    return {name: param for param, option in options for name in (*option.names, option.negative) if name}


def _attached(params: Sequence[Param], word: str) -> bool:
    """Return whether a word is a short option with its value, such as -ojson, and not a long one, such as -force."""
    param = _options(params).get(word[:2])
    if param is None or param.kind is bool or len(word) == 2:
        return False
    return word[2:] in param.declaration.choices or not re.fullmatch(r"[a-z-]+(=.*)?", word[2:])


def _is_valid(command: Command, arguments: Sequence[str]) -> bool:
    raw = parse(command, fill_bare(command, arguments))
    if raw is None or (command.path in _NEEDS_ONE_OF and _NEEDS_ONE_OF[command.path].isdisjoint(raw)):
        return False
    try:
        check_file_argument(command, raw)
        values = command.bind(raw)
        parse_range(values.get("since"), values.get("until"), time.time())
    except UsageError:
        return False
    return not any(_is_no_node(param, values[param.name]) for param in command.own_params)


def _is_no_node(param: Param, value: Any) -> bool:
    """Return whether a member or a node is a cluster's directory, as after `cluster remove demo`, or a number.

    A number can be a member's id, but no node of a cluster file has it as its name.
    """
    if param.declaration.metavar not in ("MEMBER", "NODE") or not value:
        return False
    words = value if param.many else [value]
    if param.declaration is ONLY_NODES and any(map(str.isdecimal, words)):
        return True
    return any(os.path.isdir(word) and names_cluster_file(word) for word in words)
