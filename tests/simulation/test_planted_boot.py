"""The stories of the boot line notice each broken rule."""

import re
from collections.abc import Callable
from dataclasses import replace as replace_fields

import pytest
from msgspec.structs import replace

from raftctl.cluster import health
from raftnode.daemon.boot import decision
from raftnode.daemon.boot.joining import Join
from raftnode.daemon.boot.witness import Witness
from raftnode.daemon.http.probes import Probes
from raftnode.machine.kv.machine import KvMachine
from raftnode.replica.membership import applied_config, conf_change, write_gate
from raftnode.replica.membership.write_gate import WriteGate
from raftnode.storage.data_dir import DataDir
from tests.simulation.boot import rollout
from tests.simulation.boot.world import World
from tests.support.planted import Patch
from tests.support.scale import SECONDS_MAX

SEEDS_MAX = 150


def silence_counts_as_consent(patch: Patch) -> None:
    real = decision._form

    def form(file, node, me, survey):
        silent = {each.address: replace(me, node_name=each.name) for each in file.nodes}
        return real(file, node, me, replace_fields(survey, waiting=silent | survey.waiting))

    patch.setattr(decision, "_form", form)


def a_call_of_a_member_is_no_objection(patch: Patch) -> None:
    patch.setattr(Witness, "note_hello", lambda self, file, hello, now: None)


def a_waiting_node_forgets_the_data_that_it_saw(patch: Patch) -> None:
    patch.setattr(Witness, "_note_data", lambda self, file, cluster_name, cluster_id: None)


def a_node_agrees_without_listening(patch: Patch) -> None:
    patch.setattr("raftnode.daemon.boot.witness.LISTEN_SECONDS", 0.0)


def the_gate_is_open(patch: Patch) -> None:
    patch.setattr(WriteGate, "members_changed", lambda self: None)


def a_learner_opens_the_gate(patch: Patch) -> None:
    def with_awaited_voters(configuration, changes, awaited):
        added = {write_gate.member_context(configuration, node).name for node in configuration.learners}
        return write_gate.with_awaited_voters(configuration, changes, [name for name in awaited if name not in added])

    patch.setattr(conf_change, "with_awaited_voters", with_awaited_voters)


def the_gate_closes_for_each_voter_that_joins(patch: Patch) -> None:
    real = WriteGate.members_changed

    def members_changed(self):
        real(self)
        configuration = self._node.configuration
        self.awaited += tuple(write_gate.member_context(configuration, node).name for node in configuration.learners)

    patch.setattr(WriteGate, "members_changed", members_changed)


def the_demoted_flag_is_ignored(patch: Patch) -> None:
    real = applied_config.member_context
    patch.setattr(applied_config, "member_context", lambda *arguments: replace(real(*arguments), demoted=False))


def an_id_is_resumed_though_a_member_knows_its_directory(patch: Patch) -> None:
    patch.setattr(decision, "has_had_data", lambda member, statuses: bool(member.match_index))


def an_id_is_resumed_though_a_member_is_silent(patch: Patch) -> None:
    patch.setattr(decision, "_has_silent_member", lambda leader, statuses, survey: False)


def rejoining_removes_any_member_that_is_down(patch: Patch) -> None:
    real = decision._join

    def join(node, me, statuses, survey, *, rejoin):
        step = real(node, me, statuses, survey, rejoin=rejoin)
        if not isinstance(step, decision.Add) or len(step.request.operations) == 1:
            return step
        removal, addition = step.request.operations
        down = [replace(removal, node_id=member.id) for member in step.leader.members if member.state == "down"]
        return decision.Add(step.leader, replace(step.request, operations=[*down, addition]))

    patch.setattr(decision, "_join", join)


def every_node_rejoins(patch: Patch) -> None:
    real = decision.decide
    patch.setattr(decision, "decide", lambda file, me, survey, rejoin: real(file, me, survey, rejoin=True))


def no_node_rejoins(patch: Patch) -> None:
    real = decision.decide
    patch.setattr(decision, "decide", lambda file, me, survey, rejoin: real(file, me, survey, rejoin=False))


def a_restart_ends_the_join(patch: Patch) -> None:
    real = DataDir.next_boot

    def next_boot(self):
        if (boot := real(self)) > 1:
            self.finish_join()
        return boot

    patch.setattr(DataDir, "next_boot", next_boot)


def a_node_asks_for_a_vote_whatever_its_file_says(patch: Patch) -> None:
    patch.setattr(Join, "note_file", lambda self, file: None)


def a_node_without_its_vote_is_ready(patch: Patch) -> None:
    real = Probes._ready

    def ready(self, query):
        self._replica.unfinished_join = lambda: None
        return real(self, query)

    patch.setattr(Probes, "_ready", ready)


def a_cluster_that_waits_for_a_voter_is_healthy(patch: Patch) -> None:
    patch.setattr(health, "joining_problems", lambda statuses: ())


def can_stop_counts_a_joining_node_as_a_voter(patch: Patch) -> None:
    real = rollout.evaluate_stop

    def evaluate_stop(view, member):
        stop = real(view, member)
        return stop._replace(left=stop.left + len(stop.joining))

    patch.setattr(rollout, "evaluate_stop", evaluate_stop)


def can_stop_ignores_the_links(patch: Patch) -> None:
    patch.setattr("raftctl.members.stop._unreached", lambda voter, peers: [])


def a_restarted_node_is_ready_at_once(patch: Patch) -> None:
    patch.setattr("raftnode.replica.readiness.Readiness._has_reached_goal", lambda self: True)


def a_new_member_gets_no_keys_with_its_snapshot(patch: Patch) -> None:
    patch.setattr(KvMachine, "_install", lambda self, loaded: None)


BUGS: list[tuple[Callable[[Patch], None], str, int]] = [
    (silence_counts_as_consent, "forms a cluster while .* has data", 0),
    (a_call_of_a_member_is_no_objection, "while a member dials it", 1),
    (a_node_agrees_without_listening, "while a member dials it", 0),
    (a_waiting_node_forgets_the_data_that_it_saw, "after it has seen data", 0),
    (the_gate_is_open, "a write is acknowledged before", 0),
    (a_learner_opens_the_gate, "a write is acknowledged before", 2),
    (the_gate_closes_for_each_voter_that_joins, "is closed again", 3),
    (the_demoted_flag_is_ignored, "asks for a vote again", 19),
    (an_id_is_resumed_though_a_member_knows_its_directory, "whose directory .* knows", 8),
    (an_id_is_resumed_though_a_member_is_silent, "whose directory .* knows", 4),
    (rejoining_removes_any_member_that_is_down, "remove another member", 3),
    (every_node_rejoins, "without --rejoin", 2),
    (no_node_rejoins, "does not become healthy: .* no running member", 3),
    (a_restart_ends_the_join, "does not become healthy: .* no voter", 2),
    (a_node_asks_for_a_vote_whatever_its_file_says, "a vote that its file does not give it", 2),
    (a_node_without_its_vote_is_ready, "/readyz loses the quorum", 6),
    (a_cluster_that_waits_for_a_voter_is_healthy, "healthy loses the quorum", 19),
    (can_stop_counts_a_joining_node_as_a_voter, "can-stop loses the quorum", 4),
    (can_stop_ignores_the_links, "can-stop counts voters that cannot connect", 4),
    (a_restarted_node_is_ready_at_once, "/readyz counts a voter that has not caught up", 6),
    (a_new_member_gets_no_keys_with_its_snapshot, "lacks acknowledged writes", 1),
]
"""Each bug, what its check says, and the seed to begin with: one that noticed it, which saves time."""


@pytest.mark.long
@pytest.mark.timeout(SECONDS_MAX)
@pytest.mark.parametrize(("plant", "noticed", "first_seed"), BUGS)
def test_a_planted_bug_is_noticed_by_its_check(
    plant: Callable[[Patch], None], noticed: str, first_seed: int, monkeypatch: Patch
) -> None:
    plant(monkeypatch)
    said = []
    for seed in range(first_seed, first_seed + SEEDS_MAX):
        try:
            World(seed).run()
        except AssertionError as error:
            # Another check may come first.
            said.append(f"seed {seed}: {error}"[:200])
            if re.search(noticed, str(error)):
                print(said[-1])
                return
    pytest.fail(f"not noticed by its check: {said}")
