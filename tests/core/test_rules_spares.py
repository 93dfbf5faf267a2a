"""A member that a commit did not need gets its entries in batches."""

import pytest

from raftnode.core.membership import ConfChange
from raftnode.core.messages import AppendEntriesResponse
from tests.support.bench import Bench

DELAY = 0.005


def leader(**options) -> Bench:
    """Return a leader whose entry 2 was committed by node 2. Node 3 has answered later."""
    bench = Bench(term=1, **{"spare_batch_delay": DELAY, "commit_broadcast_delay": DELAY} | options)
    bench.lead()
    bench.clock.advance(DELAY)
    assert write(bench) == {2: [2], 3: [2]}
    for peer in (2, 3):
        bench.ack(peer, 2)
    return bench


def sent(bench: Bench) -> dict[int, list[int]]:
    """Take a Ready and return the entries that each member is sent."""
    found: dict[int, list[int]] = {}
    for peer, message in bench.ready().messages:
        found.setdefault(peer, []).extend(entry.index for entry in message.entries)
    return found


def write(bench: Bench) -> dict[int, list[int]]:
    bench.node.propose(b"x")
    return sent(bench)


def test_a_spare_gets_one_batch_with_the_commit_index_when_its_time_has_come() -> None:
    bench = leader()
    due = bench.clock() + DELAY
    for index in (3, 4, 5):
        bench.clock.advance(DELAY / 4)
        assert write(bench) == {2: [index]}
        assert bench.node.next_deadline() == due
        bench.ack(2, index)
    bench.clock.advance(DELAY / 3)
    ((peer, message),) = bench.ready().messages
    assert (peer, [entry.index for entry in message.entries], message.leader_commit) == (3, [3, 4, 5], 5)


def test_the_answer_of_a_spare_can_wait_for_its_next_batch() -> None:
    bench = leader()
    write(bench)
    assert bench.node.can_wait(3, AppendEntriesResponse(bench.node.current_term, True, 2))
    assert bench.node.next_deadline() <= bench.clock() + DELAY


def test_rare_writes_go_to_all_members_at_once() -> None:
    bench = leader()
    bench.clock.advance(DELAY)
    assert write(bench) == {2: [3], 3: [3]}


def test_without_the_delay_there_are_no_spares() -> None:
    assert write(leader(spare_batch_delay=0.0)) == {2: [3], 3: [3]}


def test_a_voter_that_falls_silent_delays_a_commit_once() -> None:
    bench = leader()
    assert write(bench) == {2: [3]}
    bench.clock.advance(DELAY)
    assert sent(bench) == {3: [3]}
    bench.ack(3, 3)
    assert bench.node.commit_index == 3
    assert write(bench)[3] == [4]


@pytest.mark.parametrize("members_change", [False, True])
def test_a_spare_gets_its_entries_before_they_are_discarded(members_change: bool) -> None:
    """Otherwise a healthy member would need a snapshot. After a change of members, it is no spare any more."""
    bench = leader()
    write(bench)
    bench.ack(2, 3)
    assert sent(bench) == {}
    if members_change:
        bench.node.propose_conf_change(ConfChange.add_learner(4))
    bench.node.compact(3)
    ready = bench.ready()
    assert [message.entries[0].index for peer, message in ready.messages if peer == 3] == [3]
    assert ready.snapshots_needed == []


def test_a_transfer_does_not_wait_for_a_batch() -> None:
    bench = leader()
    write(bench)
    bench.node.transfer_leadership(3)
    assert sent(bench) == {3: [3]}


def test_a_change_of_members_does_not_wait_for_a_batch() -> None:
    bench = leader()
    bench.node.propose_conf_change(ConfChange.remove(2))
    assert sent(bench) == {3: [3]}


def test_a_spare_that_has_lost_entries_is_probed_at_once() -> None:
    bench = leader()
    bench.clock.advance(DELAY)
    write(bench)
    bench.ack(2, 3)
    bench.reject(3, 2)
    assert sent(bench) == {3: [3]}
