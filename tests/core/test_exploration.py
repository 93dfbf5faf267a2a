"""Every order of events in a small cluster, breadth first (see exploration.py)."""

import pytest

from tests.core.exploration import SCENARIOS, Explorer, Scenario, explore_all
from tests.core.exploration_node import NODES, node_key
from tests.support.scale import EXPLORED_DEPTH_MIN, EXPLORED_STATES, SECONDS_MAX

pytestmark = pytest.mark.timeout(SECONDS_MAX)


@pytest.mark.long
def test_no_order_of_events_breaks_a_rule() -> None:
    """Figure 3 and linearizable reads, in every state within the bounds, until enough were visited."""
    outcomes = explore_all(EXPLORED_STATES)
    assert sum(outcome.states for outcome in outcomes) >= EXPLORED_STATES
    for outcome in outcomes:
        assert outcome.exhausted or outcome.states >= EXPLORED_STATES // len(SCENARIOS)
        assert outcome.depth >= EXPLORED_DEPTH_MIN, outcome


@pytest.mark.long
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.name)
def test_an_event_changes_only_the_copy_of_a_node(scenario: Scenario) -> None:
    """The exploration remembers states of nodes: a copy that shared something with its original would spoil them."""
    explorer = Explorer(scenario)
    explorer.explore(1000)
    for (position, *key), number in explorer.host_ids.items():
        host = explorer.hosts[number]
        assert NODES[position] == host.node.node_id
        assert node_key(host) == tuple(key)
        assert node_key(host.copy()) == tuple(key)
