"""With all rules, no order of events breaks a model. `test_planted_locks.py` takes each rule away."""

import pytest

from tests.simulation.lock_models import ClusterClock, Holding, Upgrade, explore
from tests.support.scale import DEEP, LOCK_MODEL_STATES, SECONDS_MAX


@pytest.mark.timeout(SECONDS_MAX)
@pytest.mark.parametrize("model", [Holding, ClusterClock, Upgrade])
def test_the_rules_are_enough(model: type[Holding | ClusterClock | Upgrade]) -> None:
    """The deep run visits every state."""
    found = explore(model(), LOCK_MODEL_STATES)
    assert not found.trace, "\n".join(found.trace)
    assert found.is_complete or not DEEP
    assert found.states > 1000
