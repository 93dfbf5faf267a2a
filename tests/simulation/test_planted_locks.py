"""The simulation of locks notices each broken rule, by the check that is meant for it. So do the models."""

import re
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from raftnode.machine.kv import plans
from raftnode.machine.kv.machine import KvMachine
from raftnode.replica.requests.expiry import Expiry
from raftnode.wire.client import AnyRequest
from raftnode.wire.kv import CreateRevisionIs, Delete, Put, Transact
from tests.replica import planted_bugs
from tests.simulation import bugs
from tests.simulation.lock_models import ClusterClock, Holding, Upgrade, explore
from tests.simulation.locks import Locks
from tests.simulation.timed_world import Caller
from tests.support.planted import Patch
from tests.support.scale import SECONDS_MAX

pytestmark = pytest.mark.usefixtures("future_levels")

SEEDS_MAX = 60


def a_new_leader_goes_on_with_old_times(patch: Patch) -> None:
    real = Expiry.end_keys

    def end_keys(self: Expiry, *, requests_wait: bool = False) -> None:
        before = self._term
        real(self, requests_wait=requests_wait)
        if self._term != before:
            for key in list(self._short._ends):
                self._short.set(key, self._now + 3.0)

    patch.setattr(Expiry, "end_keys", end_keys)


def ignore_the_token(patch: Patch, kind: type) -> None:
    real = plans._transaction

    def transaction(command: Transact, state: plans.State, index: int) -> plans.Plan:
        is_ignored = isinstance(command.when[0], CreateRevisionIs) and isinstance(command.then[0], kind)
        return real(replace(command, when=[]) if is_ignored else command, state, index)

    patch.setattr(plans, "_transaction", transaction)


def a_release_deletes_any_lock(patch: Patch) -> None:
    ignore_the_token(patch, Delete)


def an_earlier_holder_may_write(patch: Patch) -> None:
    ignore_the_token(patch, Put)


def a_holder_counts_from_its_last_try(patch: Patch) -> None:
    real = Caller._try

    def try_again(self: Caller, request: AnyRequest, tries: set[int]) -> None:
        if tries is self._tries:
            self.first_sent = self.clock.now
        real(self, request, tries)

    patch.setattr(Caller, "_try", try_again)


def every_key_is_renewed_with_any_key(patch: Patch) -> None:
    patch.setattr(Expiry, "renew", lambda self, request: [self._start(key) for key in list(self._short._ends)])


def keys_end_by_the_time_of_day(patch: Patch) -> None:
    def advance(self: Expiry) -> None:
        self._seen_at, self._now = self._clock(), self._events._wall_clock()

    patch.setattr(Expiry, "advance", advance)


def a_repeated_write_is_applied_again(patch: Patch) -> None:
    bugs.a_result_that_is_forgotten(patch)


def a_transaction_leaves_out_a_write(patch: Patch) -> None:
    real = KvMachine._change
    patch.setattr(KvMachine, "_change", lambda self, index, changes, origin: real(self, index, changes[-2:], origin))


BUGS: list[tuple[Callable[[Patch], None], str, int]] = [
    (a_new_leader_goes_on_with_old_times, "was decided before it", 0),
    (planted_bugs.any_leader_answers_renewals, "no quorum has confirmed", 0),
    (a_release_deletes_any_lock, "holds a lock that is not its own", 1),
    (a_holder_counts_from_its_last_try, "not its own|after a successful request", 5),
    (planted_bugs.an_older_version_starts_on_later_data, "an older version", 0),
    (planted_bugs.a_renewal_changes_nothing, "after a successful request", 0),
    (planted_bugs.a_renewal_overlooks_an_end_under_way, "after a successful request", 3),
    (an_earlier_holder_may_write, "writes while", 4),
    (every_key_is_renewed_with_any_key, "live for", 0),
    (keys_end_by_the_time_of_day, "live for|after a successful request", 0),
    (a_repeated_write_is_applied_again, "a repeated write has another result", 0),
    (a_transaction_leaves_out_a_write, "is not linearizable", 0),
]
"""Each bug, what its check says, and the seed to begin with: one that noticed it, which saves time."""


@pytest.mark.timeout(SECONDS_MAX)
@pytest.mark.parametrize(("plant", "noticed", "first_seed"), BUGS, ids=[plant.__name__ for plant, _, _ in BUGS])
def test_a_planted_bug_is_noticed_by_its_check(
    plant: Callable[[Patch], None], noticed: str, first_seed: int, monkeypatch: Patch
) -> None:
    plant(monkeypatch)
    said = []
    for seed in range(first_seed, first_seed + SEEDS_MAX):
        try:
            Locks(seed).run()
        except AssertionError as error:
            # Another check may come first.
            said.append(f"seed {seed}: {error}"[:200])
            if re.search(noticed, str(error)):
                print(said[-1])
                return
    pytest.fail(f"not noticed by its check: {said}")


@pytest.mark.parametrize(("model", "rule"), [(m, rule) for m in (Holding, ClusterClock, Upgrade) for rule in m.RULES])
def test_a_model_breaks_without_any_one_rule(model: type[Holding | ClusterClock | Upgrade], rule: str) -> None:
    """`pytest -s` shows the traces."""
    trace = explore(model(without=rule), 100_000).trace
    print(f"without the rule that {rule}:", *trace, sep="\n    ")
    assert trace
