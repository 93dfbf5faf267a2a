"""Seeded stories of operators: see operators/."""

import pytest

from tests.deployment.operators.stories import Stories
from tests.deployment.operators.team import Team
from tests.support.scale import OPERATOR_SEEDS, OPERATOR_STORIES


@pytest.mark.long
@pytest.mark.parametrize("seed", range(OPERATOR_SEEDS))
def test_no_story_hurts_production_or_leaves_no_way_forward(team: Team, seed: int) -> None:
    Stories(team, seed).tell(OPERATOR_STORIES)
    assert team.faults == []
