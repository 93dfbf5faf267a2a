"""A story for each special case of the search. What a try learns must outlast its call."""

import pytest

from tests.simulation.client.contract import LIMITS
from tests.simulation.client.run import Run
from tests.simulation.client.story import Story
from tests.simulation.client.world import KINDS

pytestmark = [pytest.mark.long, pytest.mark.parametrize("kind", KINDS)]


def check_return(kind, route, fault, **fields):
    """Check that a lone caller succeeds again, even on a route for which the contract only records that."""
    run = Run(Story(kind, route, fault, idle_s=0.0, mid_call=False, mirrors=0, lock=False, **fields))
    run.check()
    assert run.contract.figures["return"] <= LIMITS["return"], run.story.command


@pytest.mark.parametrize("route", ["haproxy", "round-robin"])
def test_short_calls_add_up_their_misses_at_a_balancer(kind, route):
    check_return(kind, route, "stop-leader", timeout=0.1)


@pytest.mark.parametrize("operation", ["incr", "local"])
def test_a_call_with_time_for_only_the_search_leaves_its_node_to_the_next(kind, operation):
    check_return(kind, "haproxy", "stop-leader", timeout=0.1, round_trip_s=0.06, operation=operation)


@pytest.mark.parametrize("operation", ["incr", "local"])
def test_short_calls_get_past_a_frozen_first_endpoint(kind, operation):
    check_return(kind, "direct", "freeze-leader", timeout=0.04, order="321", operation=operation)


@pytest.mark.parametrize("own", ["drop", "refuse"])
def test_short_calls_get_past_the_own_address_of_a_forwarded_leader(kind, own):
    check_return(kind, "forwarded", "stop-leader", timeout=0.05, round_trip_s=0.02, own=own)
