"""The blocking client keeps its contract. Each client has a file, so that two workers share the stories."""

import pytest

from tests.simulation.client.run import Run
from tests.simulation.client.story import random_story, table
from tests.support.scale import CLIENT_SEEDS


@pytest.mark.parametrize("story", list(table("blocking")), ids=str)
def test_the_table(story):
    Run(story).check()


@pytest.mark.parametrize("seed", range(0, CLIENT_SEEDS, 2))
def test_a_random_story(seed):
    Run(random_story(seed)).check()
