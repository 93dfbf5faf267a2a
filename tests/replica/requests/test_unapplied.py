"""The leader predicts which keys its unapplied writes attach to leases."""

import pytest

from raftnode.machine.sessions.machine import encode_open_session, encode_write
from raftnode.replica.requests.unapplied import UnappliedWrites
from raftnode.wire.kv import Put, encode
from raftnode.wire.txn import Assign, Txn


def entry(command):
    return encode_write(0, 0, 0, encode(command))


def attaching(*leases):
    return [Assign(b"k", b"", lease) for lease in leases]


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        ([encode_open_session("", 0), entry(Put(b"k", b""))], {}),
        ([entry(Txn([], attaching(0, None)))], {}),
        ([entry(Txn([], attaching(7), [Txn([], attaching(7, -8))])), entry(Txn([], attaching(7)))], {7: 3, -8: 1}),
        ([encode_write(0, 0, 0, b"unreadable")], None),
    ],
)
def test_every_step_that_may_attach_a_key_counts(entries, expected):
    writes = UnappliedWrites()
    writes.add(9, entries, 100)
    assert writes.count_attachments(100) == expected


def test_a_batch_counts_until_it_is_applied_or_the_leadership_ends():
    writes = UnappliedWrites()
    for index in (5, 9):
        writes.add(index, [entry(Txn([], attaching(index)))], 100)
    writes.release(4)
    assert (writes.count_attachments(199), writes.count_attachments(200)) == (None, {5: 1, 9: 1})
    writes.release(5)
    assert writes.count_attachments(100) == {9: 1}
    writes.clear()
    assert writes.count_attachments(0) == {}
