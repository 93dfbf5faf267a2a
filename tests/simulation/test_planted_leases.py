"""The simulation of leases notices each broken rule: by the model, and without it by the clients' history."""

import re
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from raftnode.machine.kv import lease_plans, machine, snapshot, txn, upgrade
from raftnode.machine.kv.history import ChangeHistory
from raftnode.machine.kv.lease_table import LeaseTable
from raftnode.replica.requests.expiry import Expiry
from raftnode.wire.txn import Txn
from tests.simulation.lease_rules import LeaseRules
from tests.simulation.leases import Leases
from tests.support.planted import Patch
from tests.support.replicas import Observer
from tests.support.scale import SECONDS_MAX

pytestmark = pytest.mark.usefixtures("future_levels")

SEEDS_MAX = 60
NOT_LINEARIZABLE = "is not linearizable"


class NoRules(LeaseRules):
    """Leaves the verdict to the linearizability checker."""

    applied, raised, restored, answers = Observer.applied, Observer.raised, Observer.restored, Observer.answers

    def check_list(self, *arguments: object) -> None:
        """Accept every list."""


def a_nested_transaction_ignores_its_comparisons(patch: Patch) -> None:
    real = txn._Run._choose

    def choose(self: txn._Run, chosen: Txn) -> object:
        return real(self, replace(chosen, when=[]) if self.path else chosen)

    patch.setattr(txn._Run, "_choose", choose)


def a_range_has_only_its_first_key(patch: Patch) -> None:
    real = txn._records_in
    patch.setattr(txn, "_records_in", lambda part, records: list(real(part, records))[:1])


def a_key_that_is_written_again_stays_attached(patch: Patch) -> None:
    patch.setattr(LeaseTable, "detach", lambda self, lease, key: None)


def a_snapshot_detaches_the_keys(patch: Patch) -> None:
    patch.setattr(snapshot, "_fields_with_lease", snapshot.fields_of)


def the_upgrade_detaches_the_keys(patch: Patch) -> None:
    patch.setattr(upgrade, "with_lease", lambda packed, lease: packed)


def an_old_gateway_still_writes_its_keys(patch: Patch) -> None:
    patch.setattr(machine, "RETIRED", ())


def a_past_list_lacks_the_replaced_keys(patch: Patch) -> None:
    patch.setattr(ChangeHistory, "_replaced_since", lambda *arguments: [])


def the_renewal_of_a_lease_changes_nothing(patch: Patch) -> None:
    real = Expiry.renew
    patch.setattr(Expiry, "renew", lambda self, request: real(self, replace(request, leases=[])))


def a_lease_never_expires(patch: Patch) -> None:
    real = Expiry._start
    patch.setattr(Expiry, "_start", lambda self, key: self._machine.leases.pages.get(key) or real(self, key))


def a_large_lease_leaves_keys_behind(patch: Patch) -> None:
    patch.setattr(lease_plans, "ENDING_TTL_MS", 0)


BUGS: list[tuple[Callable[[Patch], None], str, int]] = [
    (a_nested_transaction_ignores_its_comparisons, "applies entry", 0),
    (a_range_has_only_its_first_key, "applies entry", 0),
    (a_key_that_is_written_again_stays_attached, "other numbers than the model", 0),
    (a_snapshot_detaches_the_keys, "from a snapshot, has other keys", 0),
    (the_upgrade_detaches_the_keys, "after the upgrade, has other keys", 1),
    (an_old_gateway_still_writes_its_keys, "applies entry .*, not .*BadCommand", 0),
    (a_past_list_lacks_the_replaced_keys, "the list of revision", 0),
    (the_renewal_of_a_lease_changes_nothing, "s early", 0),
    (a_lease_never_expires, "never end", 2),
    (a_large_lease_leaves_keys_behind, "more=True|other numbers than the model", 0),
    (a_nested_transaction_ignores_its_comparisons, NOT_LINEARIZABLE, 0),
    (a_past_list_lacks_the_replaced_keys, NOT_LINEARIZABLE, 0),
    (the_renewal_of_a_lease_changes_nothing, NOT_LINEARIZABLE, 0),
]
"""Each bug, what its check says, and the seed to begin with: one that noticed it, which saves time."""


@pytest.mark.timeout(SECONDS_MAX)
@pytest.mark.parametrize(("plant", "noticed", "first_seed"), BUGS)
def test_a_planted_bug_is_noticed_by_its_check(
    plant: Callable[[Patch], None], noticed: str, first_seed: int, monkeypatch: Patch
) -> None:
    plant(monkeypatch)
    said = []
    for seed in range(first_seed, first_seed + SEEDS_MAX):
        try:
            Leases(seed, NoRules if noticed == NOT_LINEARIZABLE else LeaseRules).run()
        except AssertionError as error:
            # Another check may come first.
            said.append(f"seed {seed}: {error}"[:200])
            if re.search(noticed, str(error)):
                print(said[-1])
                return
    pytest.fail(f"not noticed by its check: {said}")
