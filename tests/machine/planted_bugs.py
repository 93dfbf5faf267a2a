"""Bugs of the key-value machine and of the sessions, and the directed tests that must notice.

`python -m tests.support.planted_runner tests.machine.planted_bugs` judges them. What changes a result or a snapshot's
contents is in tests/simulation/bugs.py.
"""

import msgspec

from raftnode.machine.kv import machine as kv
from raftnode.machine.kv.history import ChangeHistory
from raftnode.machine.kv.pages import Pages, PagesLeft
from raftnode.machine.sessions import machine as sessions
from raftnode.machine.sessions.machine import Applied, SessionMachine
from raftnode.machine.sessions.session import Session
from raftnode.wire import kv as wire_kv
from raftnode.wire.entries import OpenEntry, WriteEntry, read_entry
from raftnode.wire.kv import KvCommand
from tests.support.planted import Patch, PlantedBugs, replace

BUGS = PlantedBugs("machine")
noticed_by = BUGS.noticed_by


@noticed_by("sessions::test_a_write_beyond_the_window_is_refused_and_may_come_again")
def a_sessions_window_has_no_end(patch: Patch) -> None:
    real = SessionMachine.apply

    def apply(self: SessionMachine, index: int, data: bytes) -> Applied:
        self._results_max = 1 << 62
        return real(self, index, data)

    replace(patch, real, apply)


@noticed_by("sessions::test_the_least_recently_used_session_is_forgotten_first")
def the_number_of_sessions_has_no_end(patch: Patch) -> None:
    patch.setattr(SessionMachine, "_forget_oldest", lambda self: None)


@noticed_by("sessions::test_a_snapshot_is_of_one_moment_for_sessions_and_machine_alike")
def a_snapshot_shares_its_sessions_with_later_writes(patch: Patch) -> None:
    def same(self: Session, generation: int) -> Session:
        self.generation = generation
        return self

    replace(patch, Session.copy, same)


@noticed_by("sessions::test_an_acknowledged_result_is_forgotten_and_its_repetition_is_expired")
def an_acknowledgement_closes_nothing(patch: Patch) -> None:
    def read(data: bytes) -> OpenEntry | WriteEntry:
        entry = read_entry(data)
        return entry if isinstance(entry, OpenEntry) else msgspec.structs.replace(entry, acknowledged=0)

    patch.setattr(sessions, "read_entry", read)


@noticed_by("kv_snapshot::test_a_snapshot_is_of_the_moment_of_the_call_while_writes_go_on")
def a_snapshot_shares_its_records_with_later_writes(patch: Patch) -> None:
    replace(patch, Pages.read_all, lambda self: PagesLeft(self._pages))


@noticed_by("kv_snapshot::test_a_snapshot_and_a_digest_are_each_of_their_own_moment")
def a_digest_takes_a_snapshots_protection_away(patch: Patch) -> None:
    def read_alone(self: Pages) -> PagesLeft:
        pages = PagesLeft(self._pages)
        self._protected = [pages.ids]
        return pages

    replace(patch, Pages.read_all, read_alone)


@noticed_by("kv::test_a_command_over_a_limit_is_refused_with_the_numbers")
def a_command_has_no_limit(patch: Patch) -> None:
    def within(command: KvCommand) -> str:
        return ""

    patch.setattr(kv, "over_limit", within)


@noticed_by("kv::test_the_history_forgets_by_count_and_says_what_is_lost")
def forgotten_changes_are_not_told(patch: Patch) -> None:
    real = ChangeHistory.append

    def append(self: ChangeHistory, packed: bytes, former: bytes) -> None:
        real(self, packed, former)
        self.lost_before = 0

    replace(patch, real, append)


@noticed_by("kv::test_a_sum_outside_64_bits_changes_nothing")
def a_sum_has_no_limit(patch: Patch) -> None:
    patch.setattr(wire_kv, "INTEGER_MAX", 1 << 100)
    patch.setattr(wire_kv, "INTEGER_MIN", -(1 << 100))


@noticed_by("sessions::test_large_results_make_the_least_recently_used_sessions_go")
def results_weigh_nothing(patch: Patch) -> None:
    real = SessionMachine.apply

    def apply(self: SessionMachine, index: int, data: bytes) -> Applied:
        self._bytes = 0
        return real(self, index, data)

    replace(patch, real, apply)
