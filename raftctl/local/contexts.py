"""Reads and changes the saved contexts, and parses endpoints.

The contexts file is `$RAFTCTL_CONFIG`, else `$XDG_CONFIG_HOME/raftctl/config.toml`,
else `~/.config/raftctl/config.toml`:

    current = "demo"
    [contexts.demo]
    endpoints = ["127.0.0.1:7001", "127.0.0.1:7002"]
    cluster_id = "3ab6f53fdd5b47c59ec74921f294066e"      # optional, like the keys below
    credentials = "/home/alice/prod/alice"               # a directory: the nodes speak TLS
    token_file = "/home/alice/prod/token"                # used if that directory has no certificate
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final

from raftnode.cli_common.advice import advise_shell
from raftnode.cli_common.errors import CommandError, NotFound, UsageError
from raftnode.cli_common.text import did_you_mean, nearest, quote
from raftnode.client.variables import CONFIG, CONFIG_NAME, CONTEXT
from raftnode.client.variables import EndpointSource as EndpointSource
from raftnode.client.variables import config_path as config_path
from raftnode.wire.address import correct_address, parse_address, parse_member_address, same_address, split_endpoints
from raftnode.wire.files import QUOTATION_MARKS, decode_text, expand_home, load_toml, read_limited
lazy from raftctl.local.atomic_write import locked, whole_file
lazy from raftctl.local.toml_edit import change_toml

_TEXTS: Final = ("cluster_id", "credentials", "token_file")
"""The optional keys of a context."""

_KEYS: Final = ("endpoints", *_TEXTS)

_SAVE_WAIT_S: Final = 1.0
"""How long a command waits for others before it saves a cluster id. It may hold a lock that needs renewals."""


_NO_CONTEXT: Final = ("", EndpointSource(()))


class Contexts:
    """The contexts file's content."""

    def __init__(self) -> None:
        self.current = ""
        self.saved: dict[str, EndpointSource] = {}
        self.others: dict[str, Any] = {}
        """The file's other keys, perhaps from a later version. They stay in the file."""
        self.others_of: dict[str, dict[str, Any]] = {}
        """The other keys of each context."""
        self.text = ""
        """The original text of the file."""
        self.flaws: list[str] = []
        """Parts of the file that have no effect, and what to do about them."""


def split_address(text: str) -> tuple[str, int]:
    """Return host and port of "host:port" or "[v6]:port". Raises UsageError."""
    try:
        return parse_address(text)
    except ValueError as error:
        bare = text.strip(QUOTATION_MARKS)
        next_step = f"write {correct_address(bare) or '10.0.0.1:7001, node1.example:7001 or [::1]:7001'}"
        if bare != text:
            # This happens if no shell reads the variables, as with docker run --env-file.
            next_step += ", without the quotation marks, which are part of this value"
        raise UsageError(f"{text[:80]!r} is not an address", f"an address {error}", next_step) from error


def check_member_address(text: str) -> None:
    """Raise UsageError for an address to which no other node could connect."""
    split_address(text)
    try:
        parse_member_address(text)
    except ValueError as error:
        raise UsageError(
            f"{text} cannot be a member's address",
            f"a member's address {error}",
            "give a host that the other nodes can reach",
        ) from error


def parse_endpoints(texts: Sequence[str]) -> tuple[str, ...]:
    """Return the addresses in flags or in a variable, where commas may separate them. Raises UsageError."""
    found = split_endpoints(texts)
    if not found:
        raise UsageError("no endpoint is given", f"{','.join(texts)!r} names none", "write 10.0.0.1:7001,10.0.0.2:7001")
    for address in found:
        split_address(address)
    return found


def _ignored_config() -> str:
    """Return the contexts file that is ignored because XDG_CONFIG_HOME is relative; "" if there is none."""
    base = os.environ.get("XDG_CONFIG_HOME", "")
    if not base or os.path.isabs(base) or os.environ.get(CONFIG):
        return ""
    path = os.path.abspath(os.path.join(base, *CONFIG_NAME))
    return path if os.path.exists(path) else ""


def contexts_flaws() -> list[str]:
    """Return what the user has written about contexts, and what has no effect."""
    flaws = []
    if ignored := _ignored_config():
        use = f"to use it: export RAFTCTL_CONFIG={quote(ignored)}"
        flaws.append(f"{ignored} is ignored, because XDG_CONFIG_HOME is not an absolute path; {use}")
    path = config_path()
    try:
        return flaws + [f"{path}: " + flaw for flaw in load_contexts(path).flaws]
    except CommandError:
        # If the file is broken, a command that needs it fails with the error.
        return flaws


def missing_config() -> str:
    """Return the contexts file that RAFTCTL_CONFIG names if it does not exist; else ""."""
    path = config_path()
    return path if os.environ.get(CONFIG) and not os.path.exists(path) else ""


def load_contexts(path: str) -> Contexts:
    """Return the saved contexts; none without a file. Raises UsageError naming the file and the key.

    An unreadable file is an error, not a missing file, because the command could then talk to another cluster.
    """
    contexts = Contexts()
    try:
        with open(path, "rb") as file:
            data = read_limited(file)
        document = load_toml(data)
        contexts.text = decode_text(data)
    except (OSError, ValueError) as error:
        reason = str(error)
        if isinstance(error, FileNotFoundError):
            if not _leads_nowhere(path):
                return contexts
            reason = "a link in its path is broken"
        raise UsageError(f"cannot read {path}", reason, "fix the file, or remove it") from error
    table = document.get("contexts", {})
    if not isinstance(table, dict):
        raise UsageError(f"{path}: contexts is not a table", f"it is {table!r}", "fix the file, or remove it")
    misplaced = [table.pop("current")] if isinstance(table.get("current"), str) else []
    for name, entry in table.items():
        endpoints = _endpoints(f"{path}: contexts.{name}", entry)
        texts = {key: _text(f"{path}: contexts.{name}", entry, key) for key in _TEXTS}
        contexts.saved[name] = EndpointSource(endpoints, **texts)
        # If a user adds `current` at the end of the file, TOML puts it into the last context.
        found = entry.pop("current", "")
        misplaced += [name] if found is True else [found] if found and isinstance(found, str) else []
        others = {key: entry[key] for key in entry if key not in _KEYS}
        contexts.others_of[name] = others
        contexts.flaws += [_unknown(f"contexts.{name}.{key}", key, _KEYS) for key in others]
    contexts.others = {key: document[key] for key in document if key not in ("current", "contexts")}
    for key, value in contexts.others.items():
        is_context = isinstance(value, dict) and "endpoints" in value
        hint = f"for a context, write [contexts.{key}]" if is_context else ""
        contexts.flaws.append(_unknown(key, key, ("current", "contexts"), hint))
    contexts.current = _text(path, document, "current")
    _find_current(contexts, misplaced)
    return contexts


def _find_current(contexts: Contexts, misplaced: Sequence[str]) -> None:
    """If there is no `current` at the top, use a misplaced one, unless there are several different ones."""
    if contexts.current:
        if any(name != contexts.current for name in misplaced):
            contexts.flaws.append(f"current is there twice, and the one at the top counts: {contexts.current}")
        return
    names = sorted({name for name in misplaced if name in contexts.saved})
    if len(names) == 1:
        contexts.current = names[0]
    elif misplaced:
        which = "several contexts" if names else f"{misplaced[0]!r}, which is not a context"
        contexts.flaws.append(advise_shell(f"current names {which}; choose one", "raftctl context use NAME"))


def _endpoints(where: str, entry: Any) -> tuple[str, ...]:
    """Return a context's endpoints. Raises UsageError."""
    found = entry.get("endpoints") if isinstance(entry, dict) else None
    if isinstance(found, list) and found and all(isinstance(endpoint, str) for endpoint in found):
        return parse_endpoints(found)
    misspelled = nearest("endpoints", entry) if isinstance(entry, dict) and found is None else None
    raise UsageError(
        f"{where}.endpoints is not a list of addresses",
        f"it is {found!r}" if misspelled is None else f"it is missing; there is {misspelled!r} instead",
        'write endpoints = ["10.0.0.1:7001"]',
    )


def _unknown(where: str, key: str, known: Sequence[str], hint: str = "") -> str:
    """Return the warning for an unknown key."""
    near = nearest(key, known)
    hint = hint or (f"did you mean {near!r}?" if near else f"known here: {', '.join(known)}")
    return f"{where} is unknown and has no effect; {hint}"


@contextmanager
def changing_contexts(path: str, *, dry_run: bool, wait_s: float | None = None) -> Iterator[Contexts]:
    """Yield the saved contexts, and save them after the block, if they changed and this is not a dry run.

    Other commands cannot change them during the block. `wait_s` limits the wait for those commands.

    Raises CommandError if the contexts cannot be read or written.
    """
    if dry_run:
        yield load_contexts(path)
        return

    with locked(path, wait_s):
        contexts = load_contexts(path)
        before = _document(contexts)
        yield contexts
        if (after := _document(contexts)) != before:
            with whole_file(path, replace=True, keep_access=True) as write:
                write(change_toml(contexts.text, after).encode())


def save_cluster_id(name: str, endpoints: tuple[str, ...], cluster_id: str) -> bool:
    """Give a context the id of the cluster that has answered at its endpoints, and return whether it now has that id.

    A context stays as it is if it has got an id or other endpoints since it was read. Raises CommandError.
    """
    path = config_path()
    real = os.path.realpath(path)
    for each in real, os.path.dirname(real):
        if _is_read_only(each):
            raise UsageError(f"cannot write {path}", f"{each} is read-only", "check its permissions", code="E_FILE")
    with changing_contexts(path, dry_run=False, wait_s=_SAVE_WAIT_S) as contexts:
        saved = contexts.saved.get(name)
        if saved is None or saved.endpoints != endpoints or saved.cluster_id not in ("", cluster_id):
            return False
        contexts.saved[name] = saved._replace(cluster_id=cluster_id)
    return True


def _is_read_only(path: str) -> bool:
    """Return whether a path is read-only for this user. A path without any write bit is read-only for root too."""
    try:
        return not (os.stat(path).st_mode & 0o222 and os.access(path, os.W_OK))
    except OSError:
        return True


def _document(contexts: Contexts) -> dict[str, Any]:
    """Return the contexts in the structure of the file."""
    tables = {
        name: {"endpoints": list(saved.endpoints)}
        | {key: text for key in _TEXTS if (text := getattr(saved, key))}
        | contexts.others_of.get(name, {})
        for name, saved in contexts.saved.items()
    }
    return ({"current": contexts.current} if contexts.current else {}) | contexts.others | {"contexts": tables}


def _leads_nowhere(path: str) -> bool:
    """Return whether a file is missing because it, or a directory above it, is a broken link."""
    path = os.path.abspath(path)
    while not os.path.lexists(path):
        path = os.path.dirname(path)
    return not os.path.exists(path)


def current_context(endpoints: Sequence[str]) -> tuple[str, EndpointSource]:
    """Return the current context and its name if it has one of the endpoints; else an empty one."""
    name, found = _contexts_with(endpoints)
    return (name, found[name]) if name in found else _NO_CONTEXT


def contexts_for(endpoints: Sequence[str], used: str, *, with_credentials: bool) -> list[str]:
    """Return the contexts, with or without credentials, that have one of the endpoints, the current one first.

    Contexts with the credentials `used` are left out, because those did not work.
    """
    current, found = _contexts_with(endpoints)
    names = [
        name
        for name, saved in found.items()
        if bool(saved.credentials) == with_credentials
        and not (used and os.path.abspath(expand_home(saved.credentials)) == os.path.abspath(used))
    ]
    return sorted(names, key=lambda name: name != current)


def _contexts_with(endpoints: Sequence[str]) -> tuple[str, dict[str, EndpointSource]]:
    """Return the current context's name, and the contexts that have one of the endpoints. A broken file has none."""
    try:
        contexts = load_contexts(config_path())
    except CommandError:
        return "", {}
    found = {name: saved for name, saved in contexts.saved.items() if share_address(saved.endpoints, endpoints)}
    return os.environ.get(CONTEXT) or contexts.current, found


def share_address(some: Sequence[str], others: Sequence[str]) -> bool:
    """Return whether two lists have an address in common, however it is spelled."""
    return any(same_address(one, other) for one in some for other in others)


def is_same_cluster(one: EndpointSource, other: EndpointSource) -> bool:
    """Return whether two sources are known to name one cluster. Ids decide first, because of tunnels."""
    if one.cluster_id and other.cluster_id:
        return one.cluster_id == other.cluster_id
    return share_address(one.endpoints, other.endpoints)


def find_context(contexts: Contexts, name: str, path: str) -> EndpointSource:
    """Return a saved context. Raises NotFound."""
    if name not in contexts.saved:
        known = ", ".join(sorted(contexts.saved)) or "none"
        question = did_you_mean(nearest(name, contexts.saved))
        new = name if name.strip() and name[0] != "-" else "NAME"
        raise NotFound(
            f"there is no context {name!r}",
            f"{path} has: {known}",
            advise_shell(f"{question}save it", f"raftctl context set {quote(new)} --endpoint HOST:PORT"),
        )
    return contexts.saved[name]


def _text(path: str, data: Mapping[str, Any], key: str) -> str:
    value = data.get(key, "")
    if not isinstance(value, str):
        raise UsageError(f"{path}: {key} is not a string", f"it is {value!r}", "fix the file, or remove it")
    return value
