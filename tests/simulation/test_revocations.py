"""The shared revocations under crashes, full disks and partitions. revocations.py has the rules."""

import pytest

from raftnode.replica.revocations.shared_list import SharedList
from raftnode.replica.revocations.spreading import Spreading
from tests.simulation.revocations import RevocationWorld
from tests.support.scale import CALLER_SEEDS, SECONDS_MAX

pytestmark = [pytest.mark.timeout(SECONDS_MAX), pytest.mark.long]


def test_a_stored_revocation_is_never_lost_and_reaches_every_member():
    """A failure names its seed: python -m tests.simulation --revocations --seed SEED"""
    happened = RevocationWorld(0).run()
    for seed in range(1, max(CALLER_SEEDS, 4)):
        happened += RevocationWorld(seed).run()
    for kind in ("denied", "saved", "not saved", "stored by others"):
        assert happened[f"revocation {kind}"], kind
    assert happened["start with revocations"]


@pytest.mark.parametrize(
    ("owner", "name", "bug", "found"),
    [
        (SharedList, "unsaved", "", "has lost"),
        (Spreading, "_send_all", lambda self, peer: None, "one list of revocations"),
    ],
    ids=["a failed save is confirmed", "a member that was away gets nothing"],
)
def test_the_rules_find_a_planted_bug(monkeypatch, owner, name, bug, found):
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(AssertionError, match=found):
        [RevocationWorld(seed).run() for seed in range(30)]
