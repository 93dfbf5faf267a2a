"""The sentence for a change of a node's role."""

import pytest

from raftctl.events.sentences import sentence
from raftnode.wire.client import EventRecord


@pytest.mark.parametrize(
    ("change", "reason", "expected"),
    [
        (
            "learner follower members",
            "members: they have changed",
            "changed from learner to follower after a membership change",
        ),
        (
            "leader learner members",
            "members: the change at entry 7 took its vote",
            "stepped down after a membership change",
        ),
        (
            "follower observer restart",
            "restart: the members are those of the log",
            "changed from follower to observer at startup",
        ),
        (
            "leader follower slow-disk",
            "slow disk: an fsync took 2.0 s",
            "stepped down (slow disk: an fsync took 2.0 s)",
        ),
        ("leader follower newer", "newer: {a} [b]", "stepped down (newer: {a} [b])"),
    ],
)
def test_a_role_change_is_explained_by_its_cause(change: str, reason: str, expected: str) -> None:
    """The oldest nodes send no code."""
    was, now, code = change.split()
    for cause in ({"code": code}, {}):
        data = {"was": was, "now": now, "reason": reason, **cause}
        assert sentence(EventRecord("1:1", "2026-11-23T03:10:12.677Z", "n1", "role.changed", 7, data)) == expected
