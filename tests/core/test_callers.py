"""What callers of the core may do beyond the tutorial, and the refusals that tell them what to change."""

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
        """It does not keep the members."""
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


@pytest.mark.parametrize("snapshot", [4, SnapshotMeta(4, 1), SnapshotMeta(9, 2), SnapshotMeta(4, 1, "members")])
def test_a_wrong_snapshot_can_be_corrected(snapshot: Any) -> None:
    """A bare index, no members, or members of a wrong type: nothing has changed."""
    node = RaftNode(RaftConfig(1, peers=(2, 3)), compacted())
    with pytest.raises((TypeError, ValueError)):
        node.restore(snapshot)
    with pytest.raises(InvalidState):
        node.tick()
    node.restore(SnapshotMeta(4, 1, FOUR))
    assert (node.last_applied, node.configuration) == (4, FOUR)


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


@pytest.mark.parametrize("drift", [0.0, 0.3])
def test_a_drift_in_the_place_of_lease_reads_is_refused(drift: Any) -> None:
    """If it counted as True, it would allow leases that the caller never asked for."""
    with pytest.raises(TypeError, match="by name"):
        RaftConfig(1, lease_reads=drift)
