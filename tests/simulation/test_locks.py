"""At most one client believes that it has a lock, whatever fails, and a later holder has a higher token.

Each rule is the opposite of a mistake that another system has shipped. `test_planted_locks.py` breaks each of them.

| rule | checked by |
| --- | --- |
| An Expire is an entry of the term whose leader decided it | `LockRules.acted` |
| A renewal gets a time only after a quorum confirmed the leader after its arrival | `LockRules.answers` |
| A late release deletes nobody's key; a repeated acquisition starts no work | `Locks._run_for` |
| With either version on any node, states never differ | `LockRules.applied`, test_mixed.py |
| The whole TTL lies between a successful request and the key's end | `LockRules.promise` |
| The later holder has the higher token | `Locks.acquired` |
| A write under an earlier token changes nothing | `LockRules._changed` |
| A key ends one TTL after its last renewal or the last election, also if its holder gave up | `LockRules.turned` |
| The time of day decides nothing | the same checks, while `Locks._set_clock` sets it |
| A repeated write, such as an acquisition, has the same result | `LockRules.applied` |
| Transactions and keys that expire are linearizable | `Locks.run` |
| A watch only wakes, and the write decides | test_lock_models.py, where any client may try at any time |
| No entry changes more than 1,000 keys | tests/machine/test_level2.py, tests/replica/test_expiry.py |
"""

from collections import Counter

import pytest

from tests.simulation.locks import Locks
from tests.support.scale import DEEP, LOCK_SEEDS, SECONDS_MAX

pytestmark = pytest.mark.usefixtures("future_levels")

OFTEN = ("acquired", "renew: ok", "txn: ok", "released", "expired", "repeated", "leader killed", "old-member")
SOMETIMES = (
    "lost",
    "fenced",
    "answered late",
    "frozen",
    "suspended",
    "start refused",
    "storage.full",
    "snapshot.installed",
)


@pytest.mark.long
@pytest.mark.timeout(SECONDS_MAX)
def test_a_lock_has_one_holder_at_a_time() -> None:
    """Checked after every event. After the faults, the lock can be taken again."""
    happened: Counter[str] = Counter()
    for seed in range(LOCK_SEEDS):
        try:
            happened += Locks(seed).run()
        except Exception as error:
            error.add_note(f"Locks(seed={seed})")
            raise
    assert not [kind for kind in (*OFTEN, *(SOMETIMES if DEEP else ())) if not happened[kind]]
