"""Programs written for release 0.1.0 keep working, or fail with the step to take."""

import dataclasses
import enum
import pprint
from typing import Any

import pytest

from raftnode import (
    ConfChange,
    InvalidState,
    MemStorage,
    NodeRole,
    RaftConfig,
    RaftNode,
    Ready,
    SnapshotMeta,
    decode_message,
    encode_message,
    make_configuration,
)
from raftnode.testing import Clock
from tests.support.bench import Bench, configuration_entry, entries

FOUR = make_configuration((1, 2, 3, 4))


class Durable(MemStorage):
    """A storage that overrides `compact()` as `LogStorage` has it, to write it to a disk as well."""

    def compact(self, index: int, term: int) -> None:
        """Without the members, which 0.1.0 did not pass."""
        super().compact(index, term)


def compacted() -> Durable:
    """Return the storage of a node that added voter 4 at entry 2, and whose log begins after entry 3."""
    bench = Bench(log=[*entries([1]), configuration_entry(1, 2, FOUR.voters), *entries([1] * 3, 3)], storage=Durable())
    bench.append(5, 1, [], commit=5, term=1)
    bench.ready()
    bench.node.compact(3)
    assert isinstance(bench.storage, Durable)
    return bench.storage


def test_a_storage_may_override_compact_without_the_members() -> None:
    """The node stopped at its first compaction."""
    storage = compacted()
    assert storage.snapshot_metadata() == (3, 1)


def test_members_that_no_storage_kept_are_not_guessed() -> None:
    """With three voters in force instead of four, two majorities need not meet. The refusal says what to pass."""
    storage = compacted()
    node = RaftNode(RaftConfig(1, peers=(2, 3)), storage)
    with pytest.raises(ValueError, match=r"never changed.*first_configuration\(\)"):
        node.restore()
    node.restore(SnapshotMeta(3, 1, FOUR))
    assert node.configuration == FOUR


@pytest.mark.parametrize(
    ("arguments", "names", "applied"),
    [
        ((3, FOUR), {}, 3),
        ((4, FOUR), {}, 4),
        ((4, FOUR, 1), {}, 4),
        ((None, FOUR), {}, 3),
        ((), {"applied_index": 4, "configuration": FOUR}, 4),
        ((), {"applied_index": 4, "applied_term": 1, "configuration": FOUR}, 4),
        ((), {"configuration": FOUR}, 3),
        ((9, FOUR, 2), {}, 9),
    ],
)
def test_restore_takes_an_applied_index(arguments: Any, names: Any, applied: int) -> None:
    """By position and by name. With a term, the log may end before the snapshot."""
    node = RaftNode(RaftConfig(1, peers=(2, 3)), compacted())
    with pytest.warns(DeprecationWarning, match=r"pass SnapshotMeta\(index, term, configuration\)") as caught:
        node.restore(*arguments, **names)
    assert caught[0].filename == __file__
    assert (node.last_applied, node.configuration) == (applied, FOUR)


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize(
    ("arguments", "names"),
    [
        ((9, FOUR), {}),
        ((4,), {}),
        (("4", FOUR), {}),
        ((True, FOUR), {}),
        ((4, "members"), {}),
        ((4, FOUR, "1"), {}),
        ((SnapshotMeta(4, 1, FOUR), FOUR), {}),
        ((4, FOUR), {"applied_index": 4}),
    ],
)
def test_a_wrong_applied_index_can_be_corrected(arguments: Any, names: Any) -> None:
    """Beyond the log, without members, of a wrong type, or given twice: nothing has changed."""
    node = RaftNode(RaftConfig(1, peers=(2, 3)), compacted())
    with pytest.raises((TypeError, ValueError)):
        node.restore(*arguments, **names)
    with pytest.raises(InvalidState):
        node.tick()
    node.restore(SnapshotMeta(4, 1, FOUR))


def test_status_before_restore_says_so() -> None:
    """A page that shows it may be asked while the program starts."""
    bench = Bench([1, 1], term=5, restore=False)
    status = bench.node.status()
    assert (status.role, status.current_term, status.last_log_index) == (NodeRole.FOLLOWER, 0, 0)
    assert "restore()" in status.no_leader_reason
    bench.node.restore()
    assert "restore()" not in bench.node.status().no_leader_reason


def test_an_empty_batch_appends_nothing() -> None:
    """A program may propose what has gathered since its last turn, which may be nothing."""
    bench = Bench(term=1)
    bench.lead()
    bench.ready()
    assert bench.node.propose_batch([]) == 2
    assert bench.node.last_log_index == 1
    assert bench.ready().is_empty()
    assert bench.node.propose(b"x") == 2


def test_a_ready_is_taken_for_a_dataclass() -> None:
    """By the functions of `dataclasses`, and by those that look for one, such as `pprint`."""
    ready = dataclasses.replace(Ready(removed=True), reads=[(1, 2)])
    assert ready == Ready(removed=True, reads=[(1, 2)])
    assert dataclasses.asdict(ready)["reads"] == [(1, 2)]
    assert [field.name for field in dataclasses.fields(Ready)] == list(Ready.__struct_fields__)
    assert "removed=True" in pprint.pformat(ready)


class Ids(enum.IntEnum):
    """The nodes of a cluster."""

    LEFT = 1
    RIGHT = 2
    NEW = 4


def test_node_ids_may_come_from_an_enumeration() -> None:
    """In the configuration, the members, the messages and the log they are the same numbers."""
    config = RaftConfig(Ids.LEFT, peers=[Ids.RIGHT], contexts={Ids.RIGHT: b"right"})
    assert config.first_configuration().encode() == make_configuration([1, 2], contexts={2: b"right"}).encode()
    clock, storage = Clock(), MemStorage()
    node = RaftNode(config, storage, clock=clock)
    node.restore()
    clock.now = node.next_deadline()
    node.tick()
    ((peer, request),) = node.take_ready().pre_vote_requests
    assert (peer, decode_message(encode_message(request))) == (2, request)
    bench = Bench(term=1)
    bench.lead()
    index = bench.node.propose_conf_change(ConfChange.add_learner(Ids.NEW))
    assert bench.storage.load_entries(index, index)[0].data == make_configuration([1, 2, 3], [4]).encode()


def test_a_drift_in_the_place_of_lease_reads_is_the_drift() -> None:
    """0.1.0 had `clock_drift_max` there. Taken for a yes, it allowed leases with a drift that was never given."""
    names = [field.name for field in dataclasses.fields(RaftConfig)]
    make: Any = RaftConfig
    values = [getattr(RaftConfig(1), name) for name in names[: names.index("learners_grant_votes")]]
    for lease_reads in (True, False):
        with pytest.deprecated_call():
            assert make(*values, lease_reads, 0.3) == RaftConfig(1, lease_reads=lease_reads, clock_drift_max=0.3)
    with pytest.raises(TypeError, match="by name"):
        make(1, lease_reads=0.0)
