"""Compares whom the nodes and gateways admit: their tokens, and the revocations that they enforce.

Copies of access.toml may differ in revocations that the members' list has too. A status in an old bundle has no list,
and is judged by its whole file. None of these problems makes a cluster degraded.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple
lazy from pathlib import Path

from raftctl.cluster.connection import Cluster
from raftctl.cluster.problems import Problem
from raftctl.cluster.view import View
from raftctl.output.text import escape_text
from raftnode.cli_common.advice import raftctl
from raftnode.cli_common.errors import UsageError
from raftnode.wire.revocations import RevocationStatus, digest_of, summary_of
lazy from raftctl.cluster.gateway_health import Gateway
lazy from raftctl.cluster.revocations import Survey, carry_over, survey
lazy from raftnode.config.access_file import ACCESS_FILE, AccessList

FILE_DIFFERS: Final = "access.differs"
GATEWAY_FILE_DIFFERS: Final = "gateway.access-differs"
GATEWAY_MISSING: Final = "gateway.revocations-missing"
OF_GATEWAYS: Final = (GATEWAY_FILE_DIFFERS, GATEWAY_MISSING)
MISSING: Final = "revocations.missing"
UNREADABLE: Final = "revocations.unreadable"
UNSHARED: Final = "revocations.unshared"
"""Its `members` are the nodes that do not even have them in their files."""


class KnownAccess(NamedTuple):
    """What a command knows besides the nodes' statuses."""

    of_authority: "AccessList | None" = None  # noqa: UP037
    """The CA's access.toml; None: it is not at hand."""
    lists: "Survey | None" = None  # noqa: UP037
    """The nodes' revocations; None: their digests say enough, or they cannot be asked."""
    failure: str = ""
    """Why the CA's access.toml cannot be read."""

    @property
    def in_file(self) -> frozenset[str]:
        """The revocations of the CA's file."""
        return frozenset() if self.of_authority is None else self.of_authority.revocations


class _InUse(NamedTuple):
    """The SHA-256 of an access.toml, and the digests that a version with the shared list reports."""

    file: str
    status: RevocationStatus | None


def read_access(authority: str) -> KnownAccess:
    """Read the access.toml in the CA's directory, if one is given."""
    if not authority:
        return KnownAccess()

    try:
        found = AccessList.load(Path(authority, ACCESS_FILE))
    except UsageError as error:
        return KnownAccess(failure=str(error))
    return KnownAccess(found if found.digest else None)


def look_at_access(cluster: Cluster, view: View, authority: str) -> KnownAccess:
    """Do the same, and ask for the nodes' lists if a file may have a revocation that they lack."""
    known = read_access(authority)
    statuses = [each.status for each in _of_nodes(view).values() if each.status is not None]
    may_have_more = any(s.unshared_count or (known.in_file and s.shared != digest_of(known.in_file)) for s in statuses)
    if not may_have_more or cluster.is_recorded:
        return known

    lists = survey(cluster, view)
    return known._replace(lists=lists if lists.answers else None)


def access_problems(view: View, gateways: Sequence[Gateway], known: KnownAccess) -> list[Problem]:
    """Return the problems of the nodes, and then those of the gateways that have answered."""
    nodes = _of_nodes(view)
    if not nodes:
        return []
    # A gateway that the nodes refuse soon serves nobody, and has a problem of its own.
    serving = (each for each in gateways if each.member and not each.is_denied)
    of_gateways = {each.member: _InUse(each.access, each.revocations) for each in serving if each.access is not None}
    fact = escape_text(f"the CA's access.toml cannot be compared: {known.failure}")
    return [
        *(
            [Problem(UNREADABLE, "", fact, "correct it, and check again", raftctl("tls status"))]
            if known.failure
            else []
        ),
        *_node_file_problems(nodes, known),
        *_missing_problems(nodes),
        *_unshared_problems(nodes, known),
        *_gateway_problems(nodes, of_gateways, known),
    ]


def differing_nodes(view: View, known: KnownAccess) -> set[str]:
    """Return the nodes that lack a revocation, or whose file differs from the CA's, or else from most."""
    nodes = _of_nodes(view)
    if (wanted := _of_authority(known)) is not None:
        odd = {name for name, each in nodes.items() if not _is_same(each, wanted)}
    else:
        with_file = {name: each for name, each in nodes.items() if each.file} or nodes
        alike = {name: sum(_is_same(each, other) for other in with_file.values()) for name, each in with_file.items()}
        usual = [name for name, count in alike.items() if count == max(alike.values())]
        odd = {name for name, each in nodes.items() if not all(_is_same(each, nodes[other]) for other in usual)}
    problems = (*_missing_problems(nodes), *_unshared_problems(nodes, known))
    return odd.union(*(problem.members for problem in problems))


def _of_nodes(view: View) -> dict[str, _InUse]:
    found = {member.name: member.status.tls for member in view.members if member.status is not None}
    return {name: _InUse(tls.access, tls.revocations) for name, tls in found.items() if tls and tls.mode != "off"}


def _is_same(one: _InUse, other: _InUse) -> bool:
    """Return whether two files agree in everything that only a file can give."""
    if one.status is None or other.status is None:
        return one.file == other.file
    return one.status.tokens == other.status.tokens


def _of_authority(known: KnownAccess) -> _InUse | None:
    found = known.of_authority
    return None if found is None else _InUse(found.digest, RevocationStatus("", "", found.tokens_digest))


def _effect(files: Sequence[_InUse]) -> str:
    is_old = any(each.status is None for each in files)
    return "revoked clients may still be accepted there" if is_old else "a token may be refused or still accepted there"


def _has(names: Sequence[str]) -> str:
    return f"{escape_text(', '.join(names))} {'has' if len(names) == 1 else 'have'}"


def _node_file_problems(nodes: Mapping[str, _InUse], known: KnownAccess) -> Iterator[Problem]:
    if (wanted := _of_authority(known)) is not None:
        late = [name for name, each in nodes.items() if not _is_same(each, wanted)]
        fact = f"{_has(late)} not loaded the CA's current access.toml"
    elif all(_is_same(one, other) for one in nodes.values() for other in nodes.values()):
        return
    elif late := [name for name, each in nodes.items() if not each.file]:
        fact = f"{_has(late)} no access.toml, but other nodes have one"
    else:
        late = list(nodes)
        fact = f"the copies of access.toml differ on {escape_text(', '.join(late))}"
    if late:
        fact += f": {_effect([nodes[name] for name in late])} (a node loads a new copy within 10 s)"
        yield Problem(FILE_DIFFERS, "", fact, "see how to copy it there", raftctl("tls node", *late), "", tuple(late))


def _fullest(nodes: Mapping[str, _InUse]) -> list[RevocationStatus]:
    """Return the statuses with the longest shared list. Lists only grow, so every other node lacks something."""
    statuses = [each.status for each in nodes.values() if each.status is not None]
    most = max((status.shared_count for status in statuses), default=0)
    return [status for status in statuses if status.shared_count == most]


def _lacks(status: RevocationStatus | None, fullest: Sequence[RevocationStatus]) -> bool:
    # A gateway is a client, and so is admitted even if it is too old to fetch the list.
    if status is None:
        return any(other.shared_count for other in fullest)
    return any(status.shared != other.shared and status.enforced != other.enforced for other in fullest)


def _missing_problems(nodes: Mapping[str, _InUse]) -> Iterator[Problem]:
    fullest = _fullest(nodes)
    if late := tuple(name for name, each in nodes.items() if _lacks(each.status, fullest)):
        fact = f"{_has(late)} not got all revocations of the other members: revoked clients are accepted there"
        advice = "a node gets them as soon as it is connected to the others with TLS; check that"
        yield Problem(MISSING, "", fact, advice, raftctl("tls status"), members=late)
    for name, each in nodes.items():
        if each.status is not None and each.status.unsaved:
            fact = escape_text(f"{name} cannot save its revocations, and would forget some: {each.status.unsaved}")
            yield Problem(
                MISSING, name, fact, "free some space on its disk, and check", raftctl("tls status"), members=(name,)
            )


def _unshared_problems(nodes: Mapping[str, _InUse], known: KnownAccess) -> Iterator[Problem]:
    if known.lists is not None:
        yield from _listed_unshared_problems(known.lists, known.in_file)
    elif holders := [name for name, each in nodes.items() if each.status and each.status.unshared_count]:
        fact = f"{_has(holders)} revocations that are only in access.toml, so a new node would lack them"
        yield Problem(UNSHARED, "", fact, "see them as an admin", raftctl("status"))


def _listed_unshared_problems(lists: Survey, in_file: frozenset[str]) -> Iterator[Problem]:
    unshared, _ = carry_over(lists, in_file | lists.unshared)
    if not unshared:
        return
    names = {member.id: member.name for member in lists.view.members}
    late = tuple(names[node] for node, answer in lists.answers.items() if not unshared <= set(answer.unshared))
    fact = f"only access.toml revokes {summary_of(unshared)}, and not the members' list"
    if late:
        fact += f", so revoked clients are still accepted by {escape_text(', '.join(late))}"
    else:
        fact += ", so a new node would not know that"
    advice = f"share {'it' if len(unshared) == 1 else 'them'} with all members"
    yield Problem(UNSHARED, "", fact, advice, raftctl("tls revoke --from-file"), members=late)


def _gateway_problems(
    nodes: Mapping[str, _InUse], gateways: Mapping[str, _InUse], known: KnownAccess
) -> Iterator[Problem]:
    """A gateway checks its clients itself, so the nodes cannot refuse them."""
    wanted = _of_authority(known)
    expected = list(nodes.values()) if wanted is None else [wanted]
    if late := tuple(name for name, each in gateways.items() if not any(_is_same(each, e) for e in expected)):
        differs = "another access.toml than the nodes" if wanted is None else "not loaded the CA's current access.toml"
        fact = f"{_gateways_have(late)} {differs}: {_effect([gateways[name] for name in late])}"
        advice, command = "see how to copy the CA's file there", raftctl("tls gateway", *late)
        yield Problem(GATEWAY_FILE_DIFFERS, "", fact, advice, command, members=late)
    fullest = _fullest(nodes)
    late = tuple(name for name, each in gateways.items() if _lacks(each.status, fullest))
    if late:
        fact = f"{_gateways_have(late)} other revocations than the members: revoked clients may be accepted there"
        advice = "upgrade or restart each, which then fetches the members' list; check that"
        yield Problem(GATEWAY_MISSING, "", fact, advice, raftctl("tls status"), members=late)


def _gateways_have(names: Sequence[str]) -> str:
    return f"the gateway{'s' * (len(names) > 1)} of {_has(names)}"
