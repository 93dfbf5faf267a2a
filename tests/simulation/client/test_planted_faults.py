"""The table notices a client that breaks each rule of the contract, and the printed command repeats a story exactly."""

import os
import subprocess
import sys

import pytest
from msgspec.structs import replace

from raftnode.client.backoff import Outage
from raftnode.client.connections.pool import ConnectionPool
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.client.connections.staleness import Staleness
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.client.locks.lease import LeaseTime
from raftnode.client.watches.lag import LagMonitor
from raftnode.wire.client import Write
from tests.simulation.client.run import Run
from tests.simulation.client.story import random_story, table
from tests.support.paths import ROOT

TABLE = {str(story): story for story in table("blocking")}


def writes_have_no_session(patch):
    real = ClientProtocol.send

    def send(self, request):
        return real(self, replace(request, session=0) if isinstance(request, Write) else request)

    patch.setattr(ClientProtocol, "send", send)


def a_pause_ignores_the_deadline(patch):
    async def sleep(self, _, deadline):
        await self.network.sleep(0.2)
        return not deadline.passed

    patch.setattr(Dispatcher, "_sleep", sleep)


def each_call_counts_its_misses_anew(patch):
    real = Dispatcher.call_leader

    def call_leader(self, *arguments):
        self._misses = 0
        return real(self, *arguments)

    patch.setattr(Dispatcher, "call_leader", call_leader)


def a_holder_stops_early(patch):
    patch.setattr(LeaseTime, "stop_at", property(lambda self: self.until - 2 * self.grace))


def a_mirror_needs_no_proof(patch):
    patch.setattr(Staleness, "seconds", 0.0)
    patch.setattr(Staleness, "doubt", "")


def watches_never_move(patch):
    patch.setattr(LagMonitor, "_judge", lambda *_: None)


def a_distant_node_is_believed(patch):
    a_mirror_needs_no_proof(patch)
    real = LagMonitor._judge
    patch.setattr(
        LagMonitor, "_judge", lambda self, at, own, _, now: real(self, at, replace(own, is_behind=False), {}, now)
    )


def an_outage_has_no_backoff(patch):
    patch.setattr(Outage, "is_on", False)


def the_pool_stays_open(patch):
    patch.setattr(ConnectionPool, "close", lambda _: None)


@pytest.mark.parametrize(
    ("plant", "story", "rule"),
    [
        (writes_have_no_session, "direct-kill-leader-5.0", "once"),
        (a_pause_ignores_the_deadline, "direct-kill-leader-0.1", "timeout"),
        (each_call_counts_its_misses_anew, "haproxy-kill-leader-0.1", "return"),
        (a_holder_stops_early, "direct-kill-all-5.0", "lock"),
        (a_mirror_needs_no_proof, "haproxy-cut-client-5.0", "stale"),
        (a_distant_node_is_believed, "distant-congest-watched-5.0", "stale"),
        (watches_never_move, "direct-congest-watched-5.0", "mirror"),
        (watches_never_move, "direct-kill-leader-5.0", "load"),
        (an_outage_has_no_backoff, "direct-kill-all-5.0", "load"),
        (the_pool_stays_open, "direct-kill-leader-5.0", "close"),
    ],
)
def test_the_table_finds_a_planted_fault(monkeypatch, plant, story, rule):
    plant(monkeypatch)
    with pytest.raises(AssertionError, match=f"{rule}: ") as failed:
        Run(TABLE[f"blocking-{story}"]).check()
    assert TABLE[f"blocking-{story}"].command in failed.value.__notes__[0]


@pytest.mark.parametrize("seed", range(6))
def test_the_command_of_a_story_prints_the_same_trace_in_another_process(seed):
    run = Run(random_story(seed))
    run.check()
    command = [sys.executable, *run.story.command.split()[1:]]
    environment = os.environ | {"PYTHONHASHSEED": str(seed)}
    printed = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=True).stdout
    trace = run.world.trace().splitlines()
    assert printed.splitlines()[: len(trace)] == trace
