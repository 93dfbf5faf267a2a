"""A sample of the table for the default run."""

import pytest

from tests.simulation.client.run import Run
from tests.simulation.client.story import table


@pytest.mark.parametrize("story", [*table("blocking"), *table("asyncio")][1::55], ids=str)
def test_a_story_of_the_table(story):
    Run(story).check()
