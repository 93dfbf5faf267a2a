"""The changes of one revision are kept, forgotten and returned together."""

from hypothesis import given, settings
from hypothesis import strategies as st

from raftnode.machine.kv.history import SCANNED_MAX, ChangeHistory
from raftnode.machine.kv.record import pack
from raftnode.machine.kv.watch import KvWatch
from raftnode.wire.kv import Change, Changes, ChangesResult, KeyValue, encode

ALL = 10**9


def history_of(*sizes: int, changes_max: int = ALL, value: bytes = b"v") -> ChangeHistory:
    """Return a history whose revisions 1, 2, 3 ... have these numbers of changes, of the keys 0, 1, 2 ..."""
    history = ChangeHistory(changes_max, ALL)
    for revision, size in enumerate(sizes, start=1):
        history.extend([pack(KeyValue(b"%d" % key, value, revision, revision, 1)) for key in range(size)], [b""] * size)
    return history


def found(result: ChangesResult) -> list[tuple[int, bytes]]:
    """Return the revisions and keys of the changes in an answer."""
    return [(change.revision, change.key) for change in result.changes]


def test_a_limit_within_a_revision_cuts_before_it() -> None:
    """Revision 2 has five changes: an answer has all of them or none."""
    history = history_of(1, 5, 1)
    assert history.changes(Changes(b"", 0, limit=3)) == ChangesResult([Change(1, b"0", b"v")], 1)
    result = history.changes(Changes(b"", 1, limit=2))
    assert (found(result), result.through) == ([(2, b"%d" % key) for key in range(5)], 2)
    assert found(history.changes(Changes(b"", 2, limit=2))) == [(3, b"0")]


def test_an_answer_of_limited_bytes_does_not_cut_a_revision() -> None:
    """The same for answers that would be too large."""
    history = history_of(1, 5, value=bytes(1000))
    assert history.since(b"", 0, ALL, 3000) == ([Change(1, b"0", bytes(1000))], 1)
    changes, through = history.since(b"", 1, ALL, 3000)
    assert (len(changes), through) == (5, None)


def test_a_scan_ends_after_a_whole_revision() -> None:
    """Otherwise the next one would begin after changes that were not looked at."""
    history = history_of(*[1] * (SCANNED_MAX - 2), 5, 1)
    assert history.changes(Changes(b"4", 0)) == ChangesResult([Change(SCANNED_MAX - 1, b"4", b"v")], SCANNED_MAX - 1)


def test_whole_revisions_are_forgotten() -> None:
    """A revision of which a part is lost is lost."""
    history = history_of(1, 5, 10, 4, changes_max=16)
    assert history.lost_before == 2
    assert len(history) == 14
    assert history_of(3, 40, changes_max=16).changes(Changes(b"", 0)) == ChangesResult([], 2, lost_before=2)


def test_a_watch_wakes_when_all_changes_of_the_revision_are_there() -> None:
    """Whoever looks at once, in the call that wakes, gets all of them."""
    history = history_of(1)
    answers: list[bytes | None] = []
    watch = KvWatch(
        history, Changes(b"", 1), lambda: answers.append(watch.look()), lambda q: encode(history.changes(q))
    )
    assert watch.look() is None
    history.extend([pack(KeyValue(b"%d" % key, b"", 2, 2, 1)) for key in range(3)], [b""] * 3)
    expected = encode(history.changes(Changes(b"", 1)))
    assert answers == [expected]
    assert found(history.changes(Changes(b"", 1))) == [(2, b"0"), (2, b"1"), (2, b"2")]


@settings(deadline=None)
@given(
    st.lists(st.integers(1, 6), min_size=1, max_size=12),
    st.integers(1, 30),
    st.integers(1, 8),
    st.sampled_from([b"", b"0", b"3"]),
    st.integers(60, 600),
)
def test_reading_on_gives_each_change_once(
    sizes: list[int], changes_max: int, limit: int, prefix: bytes, bytes_max: int
) -> None:
    """Whatever the limits are: every change that was not forgotten, once, with whole revisions in each answer."""
    history = history_of(*sizes, changes_max=changes_max)
    wanted = [
        (revision, b"%d" % key)
        for revision, size in enumerate(sizes, start=1)
        for key in range(size)
        if revision > history.lost_before and (b"%d" % key).startswith(prefix)
    ]
    read: list[tuple[int, bytes]] = []
    after: int | None = 0
    while after is not None:
        changes, through = history.since(prefix, after, limit, bytes_max)
        assert not read or not changes or read[-1][0] < changes[0].revision
        assert through is None or through > after
        read += [(change.revision, change.key) for change in changes]
        after = through
    assert read == wanted
