"""Two processes that run as one member."""

from raftnode.daemon.network.duplicate_nodes import DUPLICATE_EXPIRY_SECONDS, DuplicateNodes
from raftnode.wire.details import Place


def test_only_a_former_run_that_comes_back_shows_a_copy() -> None:
    """A node that is restarted again and again, or connects again, has one process."""
    now = [100.0]
    copies = DuplicateNodes(lambda: now[0])
    for run in ("a", "a", "b", "c", "d", "e", "f"):
        copies.note(4, run, "10.0.0.4", "/data")
    copies.note(5, "", "10.0.0.5", "")
    assert copies.hosts() == {}
    copies.note(4, "copy", "10.0.0.9", "/copy")
    assert copies.hosts() == {}
    copies.note(4, "f", "10.0.0.4", "/data")
    assert copies.hosts() == {4: ["10.0.0.4", "10.0.0.9"]}
    assert copies.places() == {4: [Place("10.0.0.4", "/data"), Place("10.0.0.9", "/copy")]}
    now[0] += DUPLICATE_EXPIRY_SECONDS + 1
    assert copies.hosts() == {}, "one of them has ended"


def test_a_copy_has_ended_if_its_connection_closes_and_no_other_one_replaced_it() -> None:
    """An operator who has stopped the copy must not be told to stop it again."""
    copies = DuplicateNodes(lambda: 100.0)
    for run in ("own", "copy", "own", "copy"):
        copies.note(4, run, "10.0.0.4" if run == "own" else "10.0.0.9", "/data")
    assert copies.hosts() == {4: ["10.0.0.4", "10.0.0.9"]}
    copies.ended(4, "copy")
    copies.note(4, "own", "10.0.0.4", "/data")
    assert copies.hosts() == {}
    copies.note(4, "copy", "10.0.0.9", "/data")
    copies.note(4, "own", "10.0.0.4", "/data")
    assert copies.hosts() == {4: ["10.0.0.4", "10.0.0.9"]}, "only its connection had failed"
