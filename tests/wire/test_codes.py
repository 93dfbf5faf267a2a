"""Programs decide by codes, and by the text of a node that sends none: never by a name in it."""

import pytest

from raftnode.wire import codes
from raftnode.wire.client import ErrorCode, EventRecord, Failed, NodeStatus
from raftnode.wire.codes import Refusal, RoleCause
from raftnode.wire.hello import REJECT_CLUSTER, REJECT_DENIED
from tests.support.fake_node import make_status

NAMES = ("quorum5", "full", "leader", "not-found", "timeout", "members", "cluster")


def refused(message: str, reason_code: str = "") -> Failed:
    return Failed(0, ErrorCode.REFUSED, message, reason_code=reason_code)


def role_changed(reason: str, **data: str | list[int]) -> EventRecord:
    return EventRecord("1:1", "2026-11-23T03:10:12.677Z", "n1", "role.changed", 7, {"reason": reason, **data})


def unable(reason: str, **fields: dict[int, str]) -> NodeStatus:
    return make_status(1, [], cannot_dial={2: reason}, **fields)


@pytest.mark.parametrize("name", NAMES)
def test_a_refusal_in_a_text_without_a_code_is_found_by_words_that_are_no_name(name: str) -> None:
    """The texts of earlier nodes."""
    behind = f"{name} has not caught up: it has entry 7 of 9, and it was heard from 0.1 s ago"
    silent = "node 4 is not up: it has entry 7 of 9, and it was never heard from"
    drain = f"the cluster would lose its quorum while {name} is stopped: 1 of 3 voters would be up, quorum 2"
    other = f"the loss of the quorum was accepted for cluster '{name}'; this is 'demo'"
    assert [codes.refusal_of(refused(text)) for text in (behind, silent, drain, other)] == [
        Refusal.NOT_CAUGHT_UP,
        Refusal.NOT_CAUGHT_UP,
        Refusal.QUORUM,
        Refusal.OTHER_CLUSTER,
    ]
    assert codes.refusal_of(refused(f"{name} is drained: it is about to be stopped")) == ""


def test_a_code_decides_whatever_the_text_says() -> None:
    """The words may change, and a later version may send a code that this one does not know."""
    assert codes.refusal_of(refused("the cluster would lose its quorum: ...", "taken")) == Refusal.TAKEN
    assert codes.refusal_of(refused("the cluster would lose its quorum: ...", "later")) == "later"
    assert codes.role_cause(role_changed("check-quorum: silence", code="paused")) == RoleCause.PAUSED


def test_only_a_refusal_has_a_code() -> None:
    """A leader that is busy may mention the quorum."""
    assert codes.refusal_of(Failed(0, ErrorCode.BUSY, "the cluster would lose its quorum: ...")) == ""


@pytest.mark.parametrize(
    ("reason", "cause"),
    [
        ("no leader: none is known", RoleCause.NO_LEADER),
        ("no leader: the connection to node 3 broke", RoleCause.LEADER_DISCONNECTED),
        ("no leader: node 3 was last heard from 1.7 s ago", RoleCause.LEADER_SILENT),
        ("slow disk: an fsync took 4.0 s; then lost: ...", RoleCause.SLOW_DISK),
        ("higher term: node 2 is in term 8", RoleCause.HIGHER_TERM),
        ("a later version's words", ""),
    ],
)
def test_the_cause_of_a_new_role_is_read_from_an_old_nodes_text(reason: str, cause: str) -> None:
    assert codes.role_cause(role_changed(reason)) == cause


def test_the_voters_of_an_election_are_a_list_and_were_a_text() -> None:
    """They order the events of several nodes."""
    assert codes.electors(role_changed("elected: by node 1, 3")) == {1, 3}
    assert codes.electors(role_changed("elected: by a majority", code="elected", voters=[2, 3])) == {2, 3}
    assert codes.electors(role_changed("lost: node 2 leads term 8")) == set()


def test_a_refused_connection_is_known_by_its_code() -> None:
    """The name of a host, which begins some reasons, may be that of a code."""
    assert codes.dial_refusal(unable("denied: the certificate was revoked"), 2) == REJECT_DENIED
    assert codes.dial_refusal(unable("connection refused"), 2) == ""
    assert codes.dial_refusal(unable("cluster: no such host", cannot_dial_codes={2: ""}), 2) == ""
    assert codes.dial_refusal(unable("it is another's", cannot_dial_codes={2: "cluster"}), 2) == REJECT_CLUSTER
    assert codes.dial_refusal(unable("denied: revoked"), 3) == ""
