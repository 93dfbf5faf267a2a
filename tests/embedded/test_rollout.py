"""Without an own migrate(), a rollout copies nothing."""

from raftnode.embedded import Machine, command
from raftnode.embedded.adapter import Adapter
from tests.embedded.adapters import call, exact, loaded


class First(Machine):
    rows: list[list[int]] = []
    count: int = 0

    @command
    def add(self) -> None:
        self.rows.append([self.count])
        self.count += 1


class Second(First):
    machine_previous = First
    limit: int = 7


class Third(Second):
    machine_previous = Second

    def migrate(self, previous: Second) -> None:
        super().migrate(previous)
        self.rows[0].append(self.limit)


def rolling_out(cls: type[Machine]) -> Adapter:
    old = exact(First)
    call(old, First.add)
    return loaded(old.snapshot(), cls)


def test_reads_and_the_upgrade_keep_the_objects_of_the_state() -> None:
    adapter = rolling_out(Second)
    row = adapter.machine.rows[0]
    for method, version in ((Second.add, 1), (Second.upgrade, 2)):
        call(adapter, method)
        assert (adapter.version, adapter.machine) == (version, Second([[0], [1]], 2, 7))
        assert adapter.machine.rows[0] is row


def test_an_own_migrate_changes_only_a_copy() -> None:
    adapter = rolling_out(Third)
    assert adapter.machine.rows == [[0, 7]]
    for method in (Third.add, Third.upgrade):
        call(adapter, method)
        assert adapter.machine.rows == [[0, 7], [1]]
