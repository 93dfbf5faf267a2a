"""Programs decide by codes, and by the text of a stored event or status that has none."""

import pytest

from raftnode.wire import codes
from raftnode.wire.client import EventRecord, NodeStatus
from raftnode.wire.codes import RoleCause
from raftnode.wire.hello import REJECT_CLUSTER, REJECT_DENIED
from tests.support.fake_node import make_status


def role_changed(reason: str, **data: str | list[int]) -> EventRecord:
    return EventRecord("1:1", "2026-11-23T03:10:12.677Z", "n1", "role.changed", 7, {"reason": reason, **data})


def unable(reason: str, **fields: dict[int, str]) -> NodeStatus:
    return make_status(1, [], cannot_dial={2: reason}, **fields)


def test_a_code_decides_whatever_the_text_says() -> None:
    """The words may change, and a later version may send a code that this one does not know."""
    assert codes.role_cause(role_changed("check-quorum: silence", code="later")) == "later"
    assert codes.role_cause(role_changed("check-quorum: silence", code="paused")) == RoleCause.PAUSED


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
