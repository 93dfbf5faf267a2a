"""Bugs of the replica's parts that no simulated fault reveals, and the directed tests that must notice.

`python -m tests.support.planted_runner tests.replica.planted_bugs` judges them. What clients are told, what leaves
before it is durable, and snapshots under way are in tests/simulation/bugs.py.
"""

from collections.abc import Callable, Hashable
from typing import Any

import msgspec

from raftnode.core.log import RaftLog
from raftnode.core.membership import Configuration
from raftnode.core.node import RaftNode
from raftnode.core.status import PeerStatus, RaftStatus
from raftnode.core.types import NodeId
from raftnode.replica import access, transitions
from raftnode.replica.access import Access
from raftnode.replica.durability import Durability
from raftnode.replica.leadership.connectivity import Connectivity
from raftnode.replica.leadership.failure_detector import UP, FailureDetector, HealthByMember, MemberHealth
from raftnode.replica.leadership.leadership_transfer import AutoTransfer, TransfereePicker
from raftnode.replica.levels import Levels
from raftnode.replica.membership import admission, conf_change
from raftnode.replica.membership.admission import Admission
from raftnode.replica.reporting.events import EventLog
from raftnode.replica.requests import expiry
from raftnode.replica.requests.expiry import Expiry
from raftnode.replica.requests.members import MemberRequests
from raftnode.replica.requests.queued import PendingAdminRequest, PendingAdminRequests
from raftnode.replica.requests.reads import LinearizableRequest, Reads
from raftnode.replica.requests.replies import Replies
from raftnode.replica.requests.router import Router
from raftnode.replica.requests.snapshots import SnapshotFiles
from raftnode.replica.requests.writes import PendingProposals
from raftnode.storage.wal import Wal
from raftnode.wire.client import NOT_DONE, UNKNOWN, Answer, ChangeMembers, EventRecord, Failed, KeepAlive, Write
from raftnode.wire.hello import Hello, Rejected, Welcome
from raftnode.wire.tolerance import Tolerance
from tests.support.planted import Patch, PlantedBugs, replace

BUGS = PlantedBugs("replica")
noticed_by = BUGS.noticed_by
changed = msgspec.structs.replace


# The start.


@noticed_by("replica_restart::test_a_lone_survivor_applies_what_it_knew_to_be_committed")
def a_restarted_node_waits_for_a_leader(patch: Patch) -> None:
    patch.setattr(RaftLog, "stored_commit_index", 0)


@noticed_by("replica_restart::test_local_requests_wait_until_a_restarted_node_is_complete")
def a_restarted_node_answers_before_it_is_complete(patch: Patch) -> None:
    replace(patch, Router.restored, lambda self, commit_index: None)


@noticed_by("replica_restart::test_an_old_log_beside_a_newer_snapshot_is_refused")
def a_log_may_end_before_any_snapshot(patch: Patch) -> None:
    replace(patch, Wal.check_snapshot, lambda self, index, term: None)


@noticed_by("replica_snapshots::test_a_crash_at_any_point_of_an_install_is_recovered")
def a_leaders_snapshot_is_not_expected(patch: Patch) -> None:
    replace(patch, Wal.expect_snapshot, lambda self, index: None)


# Who may speak.


@noticed_by(
    "admission::test_a_wiped_node_is_refused_under_its_old_id",
    "admission::test_a_node_that_was_wiped_is_shut_out_of_a_running_cluster",
)
def a_wiped_node_is_welcome(patch: Patch) -> None:
    patch.setattr(Admission, "_check_instance", lambda self, node, instance, *, remember: None)


@noticed_by("admission::test_first_members_that_began_with_different_data_refuse_each_other")
def nodes_of_different_backups_mix(patch: Patch) -> None:
    patch.setattr(Admission, "_check_origin", lambda self, node, instance: None)


@noticed_by(
    "admission::test_a_removed_node_is_refused_and_told_how_to_come_back",
    "admission::test_a_removed_node_is_shut_out_of_a_running_cluster",
)
def a_removed_node_is_welcome(patch: Patch) -> None:
    real = Admission.check_hello

    def check(self: Admission, hello: Hello, committed: Configuration, *others: Any, **more: Any) -> Welcome | Rejected:
        return real(self, hello, changed(committed, highest_id=0), *others, **more)

    replace(patch, real, check)


@noticed_by("admission::test_an_uncommitted_removal_refuses_nobody")
def an_uncommitted_removal_shuts_out(patch: Patch) -> None:
    real = Admission.check_hello

    def check(
        self: Admission, hello: Hello, committed: Configuration, latest: Configuration, *others: Any, **more: Any
    ) -> Welcome | Rejected:
        return real(self, hello, latest, latest, *others, **more)

    replace(patch, real, check)


@noticed_by("admission::test_a_client_of_another_cluster_or_version_is_refused")
def a_client_of_another_cluster_is_welcome(patch: Patch) -> None:
    real = Admission.check_hello

    def check(self: Admission, hello: Hello, *others: Any, **more: Any) -> Welcome | Rejected:
        return real(self, changed(hello, cluster_id="") if hello.node_id == 0 else hello, *others, **more)

    replace(patch, real, check)


@noticed_by("admission::test_a_peer_speaks_only_for_the_member_in_its_certificate")
def any_certificate_speaks_for_any_node(patch: Patch) -> None:
    replace(patch, admission._check_name, lambda *arguments, **more: None)


@noticed_by("admission::test_whoever_answers_at_a_peers_address_is_checked")
def any_node_may_answer_for_a_peer(patch: Patch) -> None:
    real = Admission.check_welcome

    def check(self: Admission, peer: NodeId, welcome: Welcome) -> Rejected | None:
        return real(self, peer, changed(welcome, node_id=peer))

    replace(patch, real, check)


# Older versions.


@noticed_by("levels::test_a_member_that_was_replaced_by_an_older_version_meanwhile_gets_no_entry_of_the_level")
def an_older_version_gets_what_it_cannot_read(patch: Patch) -> None:
    replace(patch, Levels.cut_at_unknown_level, lambda self, messages: messages)


@noticed_by(
    "levels::test_the_older_version_does_not_start_where_the_level_was_acknowledged",
    "levels::test_a_node_takes_the_level_from_a_snapshot",
)
def an_older_version_starts_on_later_data(patch: Patch) -> None:
    replace(patch, Durability.promise_level, lambda self, level: None)


@noticed_by("levels::test_an_older_member_prevents_it_and_the_refusal_names_it")
def the_level_rises_without_asking(patch: Patch) -> None:
    replace(patch, Levels.obstacle, lambda self, level: None)


@noticed_by("levels::test_a_member_that_was_replaced_by_an_older_version_meanwhile_gets_no_entry_of_the_level")
def an_older_version_is_welcome(patch: Patch) -> None:
    replace(patch, Levels._refuse_older, lambda self, level: None)


# Keys that expire.


@noticed_by("expiry::test_a_deposed_leader_answers_no_renewal_and_ends_no_key")
def any_leader_answers_renewals(patch: Patch) -> None:
    real = Reads.add

    def add(self: Reads, client: Hashable, request: LinearizableRequest, since: float) -> None:
        if isinstance(request, KeepAlive):
            self.serve(client, request, since)
        else:
            real(self, client, request, since)

    replace(patch, real, add)


@noticed_by("expiry::test_a_renewed_key_lives_on_without_a_log_entry")
def a_renewal_changes_nothing(patch: Patch) -> None:
    replace(patch, Expiry.renew, lambda self, request: None)


@noticed_by("expiry::test_a_renewal_waits_for_an_end_that_is_under_way")
def a_renewal_overlooks_an_end_under_way(patch: Patch) -> None:
    replace(patch, Expiry.settle, lambda self, request: 0)


@noticed_by("expiry::test_after_a_pause_of_all_nodes_the_key_is_still_there")
def keys_end_before_waiting_renewals_are_read(patch: Patch) -> None:
    patch.setattr(expiry, "STEP_MAX", float("inf"))


# What a caller may do.


@noticed_by("access::test_each_request_is_allowed_to_the_roles_in_the_table_and_to_no_other")
def every_role_may_do_everything(patch: Patch) -> None:
    patch.setattr(access, "has_right", lambda identity, request: True)


@noticed_by("access::test_prefixes_limit_every_request_about_keys")
def a_prefix_limits_nothing(patch: Patch) -> None:
    patch.setattr(Access, "_keys_of", lambda self, request, identity: ())


@noticed_by("access::test_a_session_belongs_to_who_opened_it_also_after_a_restart_and_a_change_of_the_leader")
def every_session_is_everybodys(patch: Patch) -> None:
    patch.setattr(Access, "_owner_of", lambda self, session: "")


@noticed_by("access::test_a_session_whose_opening_is_under_way_cannot_be_taken")
def a_session_may_be_taken_while_it_is_opened(patch: Patch) -> None:
    real = Access.allows_session

    def allows(self: Access, client: Hashable, request: Write, by: str) -> bool:
        return request.session > self._node.commit_index or real(self, client, request, by)

    replace(patch, real, allows)


# Members.


@noticed_by(
    "conf_change::test_a_removal_is_allowed_where_those_up_still_make_a_quorum",
    "conf_change::test_a_voter_that_nobody_heard_from_may_not_cost_the_quorum",
    "replica_members::test_a_removal_that_would_lose_the_quorum_is_refused",
)
def every_voter_counts_as_up(patch: Patch) -> None:
    def tolerance(configuration: Configuration, up: set[NodeId]) -> Tolerance:
        return Tolerance(len(configuration.voters), len(configuration.voters))

    patch.setattr(conf_change, "_tolerance", tolerance)


@noticed_by(
    "conf_change::test_a_promotion_needs_a_learner_that_caught_up",
    "replica_members::test_a_learner_that_has_not_caught_up_is_not_promoted",
)
def a_learner_is_promoted_before_it_caught_up(patch: Patch) -> None:
    patch.setattr(conf_change, "_require_caught_up", lambda *arguments: None)


@noticed_by("replica_members::test_a_held_promotion_of_a_client_that_is_gone_is_not_made")
def a_held_change_outlives_its_client(patch: Patch) -> None:
    patch.setattr(PendingAdminRequests, "forget", lambda self, client: None)


@noticed_by("replica_members::test_a_held_promotion_is_refused_at_its_deadline")
def a_held_change_ignores_its_deadline(patch: Patch) -> None:
    real = PendingAdminRequests.take

    def take(
        self: PendingAdminRequests,
        client: Hashable,
        request: ChangeMembers,
        decider: Callable[[PendingAdminRequest[ChangeMembers]], None],
        wait_s: float,
    ) -> None:
        real(self, client, request, decider, wait_s + 3600 if wait_s else wait_s)

    replace(patch, real, take)


@noticed_by(
    "replica_failure_detector::test_a_voter_that_died_a_moment_ago_does_not_count",
    "replica_failure_detector::test_a_transfer_to_a_voter_that_does_not_answer_is_refused_and_writes_go_on",
)
def who_was_heard_from_before_the_request_counts(patch: Patch) -> None:
    def member_health(self: FailureDetector, probe: object, awaited: object) -> HealthByMember:
        return self.recent_health()

    replace(patch, FailureDetector.member_health, member_health)


@noticed_by(
    "replica_health::test_a_full_voter_is_not_up_and_does_not_count",
    "replica_health::test_a_voter_whose_log_ends_before_what_it_acknowledged_lost_its_log",
    "replica_health::test_a_voter_that_answers_and_acknowledges_nothing_is_stuck",
)
def who_answers_is_up(patch: Patch) -> None:
    real = FailureDetector._health_of

    def health(self: FailureDetector, status: RaftStatus, peer: PeerStatus, answers: bool) -> MemberHealth:
        return UP if answers else real(self, status, peer, answers)

    replace(patch, real, health)


# What clients are told.


def with_failures(patch: Patch, outcome: str, instead_of: str) -> None:
    """Tell a failed request's outcome wrong."""
    real = Replies.answer

    def answer(self: Replies, client: Hashable, answer: Answer) -> None:
        if isinstance(answer, Failed) and answer.outcome == instead_of:
            answer = changed(answer, outcome=outcome)
        real(self, client, answer)

    replace(patch, real, answer)


@noticed_by(
    "replica_writes::test_a_write_that_no_quorum_takes_in_time_is_unknown",
    "replica_writes::test_a_write_that_a_snapshot_covers_is_unknown",
    "replica_writes::test_an_entry_that_was_replaced_and_not_committed_is_not_called_undone",
    "replica_writes::test_an_unknown_session_is_told_so",
    "replica_members::test_a_change_without_a_quorum_is_unknown_in_the_end",
    "replica_members::test_a_change_that_a_snapshot_covers_is_unknown",
    "requests_shutdown::test_every_request_is_answered_before_the_end",
)
def an_unknown_outcome_is_called_undone(patch: Patch) -> None:
    with_failures(patch, NOT_DONE, instead_of=UNKNOWN)


@noticed_by(
    "replica_writes::test_an_overwritten_entrys_writer_hears_that_it_did_not_happen",
    "replica_writes::test_a_write_that_its_session_refuses_did_not_happen",
)
def what_did_not_happen_is_called_unknown(patch: Patch) -> None:
    with_failures(patch, UNKNOWN, instead_of=NOT_DONE)


@noticed_by("replica_writes::test_a_leader_that_steps_down_lets_no_writer_wait_for_long")
def the_writers_of_a_deposed_leader_wait_to_the_end(patch: Patch) -> None:
    replace(patch, PendingProposals.cap_deadlines, lambda self, deadline: None)


@noticed_by("replica_members::test_a_dry_run_changes_nothing_and_says_what_would_be")
def a_dry_run_is_a_real_one(patch: Patch) -> None:
    real = MemberRequests.change
    replace(patch, real, lambda self, client, request: real(self, client, changed(request, dry_run=False)))


@noticed_by("replica_members::test_the_successor_is_the_voter_that_is_the_furthest_along_and_up")
def any_voter_is_named_as_the_successor(patch: Patch) -> None:
    def first(self: TransfereePicker) -> NodeId | None:
        return min(self._node.peers)

    replace(patch, TransfereePicker.best, first)


@noticed_by("requests_shutdown::test_a_leader_hands_over_before_it_ends")
def a_stopping_leader_hands_over_to_nobody(patch: Patch) -> None:
    replace(patch, RaftNode.transfer_leadership, lambda self, peer: None)


@noticed_by("replica_full::test_a_leader_hands_over_as_soon_as_its_disk_is_full")
def a_leader_waits_for_room_before_it_hands_over(patch: Patch) -> None:
    replace(patch, AutoTransfer.disk_full, lambda self: None)


@noticed_by("connectivity::test_a_leader_to_which_nobody_can_connect_hands_over")
def a_leader_ignores_that_nobody_can_connect_to_it(patch: Patch) -> None:
    replace(patch, AutoTransfer.leadership_won, lambda self: None)


@noticed_by("connectivity::test_a_restart_or_a_broken_connection_does_not_count")
def every_failure_to_connect_counts_at_once(patch: Patch) -> None:
    def failed(self: Connectivity, peer: NodeId, reason: str, code: str = "") -> None:
        self.cannot_dial[peer], self.dial_codes[peer] = reason, code

    replace(patch, Connectivity.failed, failed)


@noticed_by("connectivity::test_a_leader_goes_on_leading_where_nobody_is_better")
def a_node_that_cannot_connect_to_a_majority_may_lead(patch: Patch) -> None:
    replace(patch, Connectivity.isolation_reason, lambda self, member: "")


@noticed_by("connectivity::test_a_leader_whose_attempts_fail_waits_longer_each_time")
def a_leader_tries_to_hand_over_again_at_once(patch: Patch) -> None:
    replace(patch, AutoTransfer._pause_after, lambda self, now: None)


# Events, and snapshot files for clients.


@noticed_by("events::test_events_that_were_dropped_are_counted")
def lost_events_are_not_counted(patch: Patch) -> None:
    real = EventLog.after

    def after(
        self: EventLog, cursor: str, types_glob: str = "", limit: int = 1000
    ) -> tuple[list[EventRecord], str, int]:
        found, position, _ = real(self, cursor, types_glob, limit)
        return found, position, 0

    replace(patch, real, after)


@noticed_by("snapshot_files::test_a_snapshot_stays_while_it_is_read_and_goes_afterwards")
def a_snapshot_that_was_read_is_kept_for_ever(patch: Patch) -> None:
    replace(patch, SnapshotFiles.expire, lambda self, now: None)


# Maintenance.


@noticed_by("replica_maintenance::test_a_drained_leader_hands_over_and_none_leads_after_a_restart_of_all")
def a_drained_leader_goes_on_leading(patch: Patch) -> None:
    patch.setattr(AutoTransfer, "_drained", False)


@noticed_by(
    "replica_maintenance::test_a_drained_voter_leads_where_only_its_log_can_win_and_hands_over_afterwards",
)
def a_drained_voter_never_leads(patch: Patch) -> None:
    patch.setattr(transitions, "DRAINED_PRIORITY", 0)


@noticed_by("conf_change::test_all_drained_voters_can_be_stopped_at_the_same_time")
def any_voter_may_be_drained(patch: Patch) -> None:
    patch.setattr(conf_change, "drain_reason", lambda before, after, up: "")


@noticed_by("conf_change::test_an_address_is_changed_if_a_wrong_one_could_be_corrected")
def an_address_may_cost_the_quorum(patch: Patch) -> None:
    patch.setattr(conf_change, "address_reason", lambda before, after, up, leader: "")
