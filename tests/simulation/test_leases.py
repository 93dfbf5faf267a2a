"""Leases, etcd's transactions and past lists are right under faults, and across the upgrade from 0.3.0.

| rule | checked by |
| --- | --- |
| With either version, every result and every state is the model's | `LeaseRules.applied` |
| The upgrade keeps the leases of an old gateway with their keys, and refuses its later writes | `LeaseRules.raised` |
| A snapshot has the state of its entry | `LeaseRules.restored` |
| A list is not stale, and shows exactly the revision that it names | `LeaseRules.check_list` |
| A lease lives for its whole TTL after a grant or a renewal, also across the upgrade | `LeaseRules._check_whole_ttl` |
| A lease without renewals ends, even if that takes several entries | `Leases.run` |
| What the clients saw is linearizable | `TimedWorld._finish` |

`test_planted_leases.py` breaks each of them.
"""

from collections import Counter

import pytest

from tests.simulation.leases import Leases
from tests.support.scale import DEEP, LEASE_SEEDS, SECONDS_MAX

pytestmark = pytest.mark.usefixtures("future_levels")

OFTEN = (
    *("applied by an older version", "converted", "Transact: BadCommand", "snapshot with leases", "past list"),
    *("Txn: Decided", "Txn: Aborted", "DeleteRange: Deleted", "Revoke: Deleted", "renewed", "expired", "txn: ok"),
)
SOMETIMES = ("ending", "Renew: PutResult", "old-member", "start refused", "leader killed", "snapshot.installed")


@pytest.mark.long
@pytest.mark.timeout(SECONDS_MAX)
def test_every_answer_is_that_of_the_model_and_linearizable(monkeypatch: pytest.MonkeyPatch) -> None:
    """With odd seeds, each node applies only one entry in a turn."""
    happened: Counter[str] = Counter()
    for seed in range(LEASE_SEEDS):
        monkeypatch.setattr("raftnode.replica.replica.APPLYING_SECONDS", -1.0 if seed % 2 else 0.1)
        try:
            happened += Leases(seed).run()
        except Exception as error:
            error.add_note(f"Leases(seed={seed})")
            raise
    assert not [kind for kind in (*OFTEN, *(SOMETIMES if DEEP else ())) if not happened[kind]]
