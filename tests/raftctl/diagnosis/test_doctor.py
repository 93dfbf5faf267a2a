"""raftctl doctor: each kind of finding from its facts, and the command's formats and exit codes.

tests/faults/test_doctor_processes.py plants faults in real nodes.
"""

import contextlib
import errno
import json
import os
import re
import shlex
import socket
import subprocess
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftctl.cluster.fetch import NodeReport
from raftctl.cluster.health import build_view
from raftctl.cluster.member_state import Attempts
from raftctl.cluster.problems import replaced_problems
from raftctl.diagnosis import event_checks as record
from raftctl.diagnosis import node_directory
from raftctl.diagnosis.diagnose import CHECKS, HEALTH, diagnose
from raftctl.diagnosis.event_checks import find_failed_snapshots
from raftctl.diagnosis.findings import Facts
from raftctl.diagnosis.gather import _find_processes
from raftctl.diagnosis.members import if_it_is_unwanted
from raftctl.diagnosis.node_directory import NodeProcess
from raftctl.diagnosis.remedies import Deployed
from raftctl.events.fields import seconds_of
from raftctl.events.grouping import find_incidents
from raftnode.cli_common.errors import CommandError, NotFound
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.values import rfc3339
from raftnode.daemon.run import run_node
from raftnode.daemon.startup import open_data_dir
from raftnode.provisioning.format import format_node
from raftnode.storage.data_dir import DataDir
from raftnode.storage.event_files import EventFiles, StoredEvent
from raftnode.storage.filesystem import RealFilesystem
from raftnode.wire import client as wire
from raftnode.wire.client import ErrorCode, Failed
from raftnode.wire.details import Durations, Place
from raftnode.wire.past import PastLimit
from raftnode.wire.tls import Credentials
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import make_data_dir, tree
from tests.raftctl.facts import (
    CASES,
    MEMBERS,
    NAMES,
    NOW,
    SETTINGS,
    describe,
    event,
    file,
    flapping,
    healthy,
    make_view,
    slow,
    with_n2,
)
from tests.raftctl.scenarios import quiet_cluster, restarted, scripted_events, timeline
from tests.support.certificates import authority
from tests.support.fake_node import CLUSTER_ID, FakeCluster, FakeNode, make_status
from tests.support.processes import free_ports, python_module
from tests.support.terminal import Terminal


def test_what_all_nodes_deny_is_said_once_with_the_command_that_grants_it() -> None:
    """A second command behind a colon would make both useless."""
    grant = "raftctl tls client dev --replace --role writer --role monitor"
    why = "dev may not see events: it has writer; to grant it"
    denial = f"{why}: {grant}"
    failed = Failed(0, ErrorCode.DENIED, denial, advice=(why, *grant.split()[1:]))
    (found,) = diagnose(replace(healthy(), undescribed={"n1": denial, "n2": denial}, denial=failed))
    assert found.next == grant
    assert "n1, n2" in found.text
    assert "raftctl" not in found.text


def test_settings_that_were_corrected_in_the_file_only_wait_for_the_restart() -> None:
    """Whoever has edited the file must not be sent to it again."""
    key = "raft.election_timeout_min"
    odd = with_n2(settings={**SETTINGS, key: '"2s"'}, waiting_settings={key: SETTINGS[key]})
    assert [finding.code for finding in diagnose(odd)] == ["settings.waiting"]


def vote_findings(voters: int, learners: int, **fields: Any) -> list[str]:
    """Return what is advised about the votes of a cluster with so many members."""
    view = make_view(voters, learner=True)
    ready = view.members[-1]
    members = (*view.members[:-1], *(ready._replace(id=i, name=f"n{i}") for i in range(9, 9 + learners)))
    found = diagnose(replace(healthy(), view=view._replace(members=members), **fields))
    return [finding.next for finding in found if finding.code in ("voters.even", "learner.ready")]


def test_no_advice_about_votes_undoes_another() -> None:
    """Whoever follows it comes to an end: with an odd number of voters, each learner that is left is spare."""
    for voters in range(1, 8):
        for learners in range(4):
            there, seen = (voters, learners), set[tuple[int, int]]()
            while advice := vote_findings(*there):
                assert there not in seen, advice
                seen.add(there)
                change = 1 if "promote" in advice[0] else -1
                there = (there[0] + change, there[1] - change)
            assert there[0] % 2 == 1 or there[0] == 2


def test_a_vote_that_the_cluster_file_gives_is_not_to_be_taken() -> None:
    """`cluster plan` would give it back."""
    four = file(*MEMBERS, (4, "n4", "10.0.0.4:1"))
    assert vote_findings(4, 0) == ["raftctl member demote n4 --dry-run"]
    assert vote_findings(4, 0, cluster_file=four) == []


def test_a_drained_member_that_is_down_stays_drained() -> None:
    """The work on its machine is not over."""
    view = make_view()
    members = tuple(m._replace(drained=True, state="down", up=False) if m.id == 3 else m for m in view.members)
    assert "member.drained" not in [f.code for f in diagnose(replace(healthy(), view=view._replace(members=members)))]


def test_a_removed_node_that_may_join_again_is_awaited() -> None:
    """With its vote back, the number of voters is odd."""
    status = make_status(7, [], node_name="n7", address="10.0.0.7:1")
    assert vote_findings(4, 0, removed={"10.0.0.7:1": (status, None)}) == []


TIMEOUT = "raft.election_timeout_min"


def with_timeouts(
    *values: str, files: dict[int, str] | None = None, round_trip_us: dict[int, int] | None = None
) -> list[tuple[str, str]]:
    """Return the findings about nodes with these timeouts, by their codes and nodes. `files`: changed, not in force."""
    waiting = files or {}
    nodes = {
        f"n{i}": NodeReport(
            describe(
                f"n{i}",
                settings={**SETTINGS, TIMEOUT: value},
                waiting_settings={TIMEOUT: waiting[i]} if i in waiting else {},
                round_trip_us=round_trip_us or {},
            )
        )
        for i, value in enumerate(values, 1)
    }
    return [(finding.code, finding.subject) for finding in diagnose(replace(healthy(), nodes=nodes))]


def test_a_setting_that_is_changed_node_by_node_is_not_to_be_changed_back() -> None:
    """The files of all nodes have the new value, and the first one is restarted."""
    found = with_timeouts('"2s"', '"1s"', '"1s"', files={2: '"2s"', 3: '"2s"'})
    assert found == [("settings.waiting", "n2"), ("settings.waiting", "n3")]


def test_a_wrong_value_in_a_file_is_not_to_be_put_into_force() -> None:
    assert with_timeouts('"1s"', '"1s"', '"1s"', files={2: '"2s"'}) == [("settings.differ", "n2")]


def test_who_has_followed_a_finding_is_not_sent_back_to_the_others() -> None:
    """One node has a shorter time, or a longer one for a slow network, as the findings wanted. The others follow."""
    assert with_timeouts('"1s"', '"1000s"', '"1000s"') == [("settings.long-time", "n2"), ("settings.long-time", "n3")]
    found = with_timeouts('"3s"', '"1s"', '"1s"', round_trip_us={2: 150_000})
    assert {subject for _, subject in found} == {"n2", "n3"}


@pytest.mark.parametrize("where", ["another machine", "a container", "a recording"])
def test_a_command_about_a_disk_names_its_machine(where: str) -> None:
    """Unless it can be typed here."""
    machine = {"another machine": "mine", "a container": "machine-n2", "a recording": ""}[where]
    facts = replace(with_n2(disk_free_bytes=1), machine=machine, apart={"n2"} if where == "a container" else ())
    assert [(f.code, f.on) for f in diagnose(facts)] == [("disk.nearly-full", "n2")]
    # Without the nodes' own words, as for `cluster health`.
    assert [f.on for f in diagnose(replace(facts, nodes={}, view=make_view(storage_state="full")), HEALTH)] == ["n3"]


def test_a_member_was_last_heard_from_when_the_leader_said_so() -> None:
    """Not that long before the end of the examination, which takes seconds."""
    view = make_view()
    n3 = view.members[2]._replace(up=False, state="down", seen_ms=1000)
    statuses = [m.status for m in view.members if m.status is not None][:2]
    members = [
        msgspec.structs.replace(m, last_contact_ms=1000, state="down") if m.id == n3.id else m
        for m in statuses[0].members
    ]
    statuses = [msgspec.structs.replace(status, members=members) for status in statuses]
    facts = replace(healthy(), view=build_view(statuses), asked_at=NOW - 3.0)
    evidence = diagnose(facts)[0].evidence
    assert any(rfc3339(NOW - 4.0) in line and "4.0s ago" in line for line in evidence)


@pytest.mark.long
@pytest.mark.parametrize("code", CASES)
def test_each_kind_of_finding_follows_from_its_facts(code: str) -> None:
    """Alone, in numbers, with a command that fits."""
    make, text, command = CASES[code]
    (found,) = diagnose(make())
    assert (found.code, text in found.text) == (code.partition(" ")[0], True), found
    assert found.next.startswith(command)
    assert shlex.split(found.next)


def test_a_healthy_cluster_has_no_findings() -> None:
    """The base of all cases above."""
    assert diagnose(healthy()) == []


def test_leaders_that_are_restarted_in_turn_do_not_flap() -> None:
    """Events say that somebody asked for it."""
    cluster, _ = quiet_cluster()
    for _ in range(4):
        restarted(cluster, cluster.leader())
    events = timeline(cluster)
    facts = replace(healthy(), now=seconds_of(events[-1]), events=events)
    assert "leader.flapping" not in {finding.code for finding in diagnose(facts)}


def test_a_wiped_node_that_was_removed_is_no_trouble() -> None:
    """It was refused until then, and nothing runs at its address."""
    events = [
        event("node.refused", 40.0, peer="n9", reason="wiped"),
        event("member.removed", 30.0, member="n9", id=9, address="10.0.0.9:1"),
    ]
    assert diagnose(replace(healthy(), events=[*healthy().events, *events])) == []


def test_elections_that_have_ended_are_no_trouble() -> None:
    """They stay a note for an hour, because somebody may want to know why they were."""
    facts = flapping()
    (found,) = diagnose(replace(facts, now=facts.now + 600.0))
    assert (found.code, found.severity) == ("leader.flapping", "note")


def test_a_lost_leader_that_comes_back_does_not_renew_the_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    facts = flapping()
    later = facts.now + 600.0
    lost = [replace(incident, ended=later) for incident in record.find_incidents(facts.events)]
    monkeypatch.setattr(record, "find_incidents", lambda _: lost)
    assert [found.severity for found in record.find_flapping(replace(facts, now=later))] == ["note"]


def test_elections_that_go_on_say_what_ends_the_warning() -> None:
    """The evidence has only the causes, because the effects may contradict the findings about the present."""
    (found,) = diagnose(flapping())
    assert found.evidence[-1] == "this warning becomes a note when the elections have stopped for a while"
    assert not any("; " in line for line in found.evidence)


def test_a_member_that_is_down_for_maintenance_is_called_drained() -> None:
    view = build_view(
        [m.status for m in make_view().members if m.status is not None][:2], Attempts(refused={"10.0.0.3:1"})
    )
    view = view._replace(members=tuple(m._replace(drained=m.name == "n3") for m in view.members))
    (found,) = diagnose(replace(healthy(), view=view), HEALTH)
    assert "n3 is drained, so it may have been stopped for maintenance" in found.evidence


def test_a_removed_node_that_was_stopped_is_no_trouble(cli: Cli, well: FakeCluster) -> None:
    """The others have refused it a moment ago. One that still runs is found at the address that it had."""
    with FakeNode(lambda _: wire.StatusResult(0, make_status(4, [])), node_id=4, cluster_id=CLUSTER_ID) as removed:
        ts = rfc3339(time.time())
        well.events += [
            wire.EventRecord(
                "1:2", ts, "n1", "member.removed", 1, {"member": "n4", "id": 4, "address": removed.address}
            ),
            wire.EventRecord("1:3", ts, "n1", "node.refused", 1, {"peer": "4", "code": "removed", "reason": "removed"}),
        ]
        assert cli("doctor -o name").out == "node.removed n4\n"
    assert cli("doctor -o name").out == ""


def test_refusals_while_a_node_joins_again_are_no_trouble() -> None:
    """Itself and the others look for its earlier id at its address, until they have the new list of members."""
    facts = healthy()
    was = {"code": "node", "reason": "this is node 3 (n3), not node 7"}
    events = [
        msgspec.structs.replace(event("node.refused", 20.0, peer="3", address="10.0.0.3", **was), node="n3"),
        msgspec.structs.replace(event("node.refused", 19.0, peer="n2", address="10.0.0.2", **was), node="n3"),
        event("node.refused", 18.0, peer="n2", code="removed", reason="node 2 was removed"),
        event("node.refused", 17.0, peer="3", code="tls_name", reason="the certificate is of n3, which is node 7"),
    ]
    assert diagnose(replace(facts, events=[*facts.events, *events])) == []
    lost = event("node.refused", 5.0, peer="8", code="node", reason="this is node 1 (n1), not node 2")
    assert [finding.code for finding in diagnose(replace(facts, events=[*facts.events, lost]))] == ["node.refused"]


def test_nothing_is_left_to_do_about_a_node_whose_successor_has_its_address() -> None:
    """It was wiped, removed, and joined again as another one, all in the last minute."""
    events = [
        event("node.refused", 40.0, peer="n2", reason="wiped"),
        event("member.removed", 30.0, member="n2", id=7, address="10.0.0.2:1"),
        event("node.refused", 20.0, peer="7", reason="removed"),
    ]
    facts = replace(healthy(), events=[*healthy().events, *events])
    assert diagnose(facts) == []
    again = event("node.refused", 5.0, peer="n2", reason="wiped again")
    assert [finding.code for finding in diagnose(replace(facts, events=[*facts.events, again]))] == ["node.refused"]


@pytest.mark.parametrize(
    ("process", "text", "command"),
    [
        (
            None,
            "n3 is down or listening on another address: connection refused",
            "raftctl doctor --data-dir /var/lib/raftnode",
        ),
        (
            NodeProcess("/d 3", 3, CLUSTER_ID, "10.0.0.3:1", None, False),
            "it is not running",
            "raftnode run --data-dir '/d 3'",
        ),
        (NodeProcess("/d 3", 3, CLUSTER_ID, "10.0.0.3:1", 42, True), "its process 42 is stopped", "kill -CONT 42"),
        (
            NodeProcess("/d 3", 3, CLUSTER_ID, "10.0.0.3:1", 42, False),
            "refused",
            "raftctl doctor --data-dir '/d 3'",
        ),
        (
            NodeProcess("/d 3", 3, CLUSTER_ID, "10.0.0.3:1", None, False, damage="bit rot"),
            "its data is damaged: bit rot",
            "raftctl member remove n3 --keep-certificate",
        ),
    ],
)
def test_what_to_do_with_a_silent_node_depends_on_its_process(
    process: NodeProcess | None, text: str, command: str
) -> None:
    """As far as it can be seen from here; `status` begins with the same words, unless the process can be seen."""
    statuses = [m.status for m in make_view().members if m.status is not None][:2]
    view = build_view(statuses, Attempts(refused={"10.0.0.3:1"}, failures={"10.0.0.3:1": "connection refused"}))
    facts = replace(
        healthy(),
        view=view,
        nodes={name: NodeReport(describe(name)) for name in NAMES[:2]},
        failures={"10.0.0.3:1": "connection refused"},
        not_listening=["10.0.0.3:1"],
        processes={} if process is None else {"n3": process},
    )
    found = diagnose(facts)[0]
    assert (found.severity, found.code, found.next) == ("critical", "voter.down", command)
    assert text in found.text
    known = "n3 is running, but " if "doctor" in command else "n3 is down: "
    assert found.text.startswith(view.reasons[0] if process is None else known)
    assert found.on == ("n3" if process is None else "")
    assert diagnose(facts, HEALTH)[0] == found


def test_a_node_that_is_cut_off_does_not_call_the_others_down() -> None:
    """Its own network is to be checked, for nothing says that the others are not well."""
    status = make_view().members[1].status
    assert status is not None
    others = {"10.0.0.1:1": "no connection in 2.0 s", "10.0.0.3:1": "no route to host"}
    # Only a leader says how the members are.
    members = [msgspec.structs.replace(m, state=None, last_contact_ms=None) for m in status.members]
    alone = msgspec.structs.replace(status, leader_id=None, members=members)
    view = build_view([alone], Attempts(failures=others, unreached=others))
    found = diagnose(replace(healthy(), view=view, nodes={"n2": healthy().nodes["n2"]}, failures=others), HEALTH)
    assert [finding.code for finding in found] == ["node.cut-off", "quorum.lost"]
    assert found[0].text.startswith("n2: ")
    assert (found[0].next, found[0].on) == ("ip -brief address; ping -c 3 10.0.0.1", "n2")
    assert "down" not in " ".join(line for finding in found for line in finding.lines())
    # Where a machine refuses the connection, it is reached.
    refused = others | {"10.0.0.1:1": "connection refused"}
    view = build_view([alone], Attempts(refused={"10.0.0.1:1"}, failures=refused, unreached=["10.0.0.3:1"]))
    assert view.reasons[1:3] == (
        "n1 is down or listening on another address: connection refused",
        "n3 is down or partitioned: no route to host",
    )
    lost = next(f for f in diagnose(replace(healthy(), view=view, failures=refused), HEALTH) if f.code == "quorum.lost")
    assert lost.evidence[0] == "n1 is down or listening on another address; n3 is down or partitioned"


def test_a_member_whose_address_is_closed_may_run_at_another_one(cli: Cli, well: FakeCluster) -> None:
    """Only its own machine shows that, and a second start would not help."""
    well.stop(3)
    (found,) = cli("doctor -o json").json["findings"]
    assert found["next"] == "raftctl doctor --data-dir /var/lib/raftnode"
    assert found["evidence"][-3].endswith("if n3 is not running, start it on its machine: systemctl start raftnode")


@pytest.mark.parametrize(("process", "said"), [(42, "n3 is running, but does not answer"), (None, "n3 is down")])
def test_all_findings_say_what_is_known_of_a_process(process: int | None, said: str) -> None:
    """A node whose process runs is not down, and a node without a process is not cut off."""
    alone = make_status(2, [wire.MemberStatus(*member, "voter") for member in MEMBERS], term=1)
    failures = {"10.0.0.1:1": "connection refused", "10.0.0.3:1": "no route to host"}
    view = build_view([alone], Attempts(refused={"10.0.0.1:1"}, failures=failures, unreached=["10.0.0.3:1"]))
    processes = {"n3": NodeProcess("/d", 3, CLUSTER_ID, "10.0.0.3:1", process, False)}
    found = {f.subject: f for f in diagnose(replace(healthy(), view=view, processes=processes), HEALTH)}
    assert found["n3"].text.partition(": ")[0] == said
    assert found[""].evidence[0] == f"n1 is down or listening on another address; {said}"


def test_a_contact_a_moment_ago_is_not_the_reason_why_a_node_is_down() -> None:
    leader, follower, _ = [m.status for m in make_view().members]
    reason = "n3 does not answer: it was last heard from 0.0 s ago"
    members = [*leader.members[:2], msgspec.structs.replace(leader.members[2], state="down", reason=reason)]
    view = build_view([msgspec.structs.replace(leader, members=members), follower])
    assert diagnose(replace(healthy(), view=view))[0].text == "n3 is down: it does not answer"


def test_the_listed_elections_add_up_to_their_number(monkeypatch: pytest.MonkeyPatch) -> None:
    facts = flapping()
    one = next(i for i in record.find_incidents(facts.events) if i.winners and i.code not in record.INTENDED)
    lost = [replace(one, unplanned_at=one.unplanned_at * count) for count in (1, 1, 2, 1)]
    monkeypatch.setattr(record, "find_incidents", lambda _: lost)
    (found,) = record.find_flapping(facts)
    assert found.text.startswith("5 ")
    assert found.evidence[0] == "not listed: 1 earlier election"
    assert [line.endswith(" (2 elections)") for line in found.evidence[1:4]] == [False, True, False]


def test_the_error_names_a_leader_without_a_quorum(cli: Cli, well: FakeCluster) -> None:
    """The code alone would deny that it leads."""
    well.stop(2)
    well.stop(3)
    done = cli("doctor")
    assert (done.code, done.error) == (5, "E_NO_LEADER")
    assert "n1 is the leader, but has no quorum" in done.err.splitlines()[0]


def test_slow_disks_come_before_what_follows_from_them() -> None:
    """Without a leader they are as urgent as that, and one finding for all."""
    statuses = [m.status for m in make_view().members if m.status is not None]
    view = build_view([msgspec.structs.replace(s, role="follower", leader_id=None) for s in statuses])
    nodes = {name: NodeReport(describe(name, recent_sync=slow())) for name in NAMES}
    first, second = diagnose(replace(healthy(), view=view, nodes=nodes))[:2]
    assert (first.severity, first.code, first.subject, second.code) == ("critical", "disk.slow", "", "leader.none")
    assert ("n1, n2, n3" in first.text, first.on) == (True, "n1")


def test_a_disk_that_was_slow_is_not_slow() -> None:
    """The fsyncs since the start say nothing about now, if the node knows the latest ones."""
    assert diagnose(with_n2(sync=slow(), recent_sync=Durations.none())) == []


def test_a_clock_that_is_far_off_is_the_first_finding() -> None:
    """The node refuses every certificate, so it can neither follow nor say what time it has."""
    statuses = [m.status for m in make_view().members if m.status is not None][:2]
    why = "the certificate of n1 was valid until 2099; the clock of n3 says 2153"
    unable = [
        msgspec.structs.replace(s, cannot_dial={3: f"tls_expired: {why}"}, cannot_dial_codes={3: "tls_expired"})
        for s in statuses
    ]
    nodes = {name: healthy().nodes[name] for name in NAMES[:2]}
    facts = replace(healthy(), view=build_view(unable), nodes=nodes, refusing_clocks={"n3": why})
    first, second = diagnose(facts)[:2]
    assert (first.code, first.subject, second.code) == ("clock.wrong", "n3", "connection.refused")
    assert (first.next, first.on) == ("timedatectl set-ntp true", "n3")


def test_a_table_shows_who_reaches_whom() -> None:
    """Once, however many members cannot be reached by all others."""
    statuses = [m.status for m in make_view().members if m.status is not None]
    lost = {1: {}, 2: {3: "no route to host"}, 3: {2: "no route to host"}}
    view = build_view([msgspec.structs.replace(s, cannot_dial=lost[s.node_id]) for s in statuses])
    found = diagnose(replace(healthy(), view=view))
    assert [finding.code for finding in found] == ["connection.failed"] * 2
    assert found[0].table == (
        "FROM  to n1  to n2  to n3",
        "n1    -      yes    yes",
        "n2    ?      -      no",
        "n3    ?      no     -",
        "?: not known",
    )
    assert found[1].table == ()


def test_a_table_guesses_no_direction() -> None:
    """The leader has no answers from n3, which runs: either way may be cut. The nodes know it some seconds later."""
    leader, *others = [m.status for m in make_view().members if m.status is not None]
    silent = [msgspec.structs.replace(m, state="down") if m.id == 3 else m for m in leader.members]
    statuses = [msgspec.structs.replace(leader, members=silent), *others]
    found = diagnose(replace(healthy(), view=build_view(statuses)))[0]
    assert [line.split()[1:] for line in found.table[1:4]] == [["-", "yes", "?"], ["?", "-", "?"], ["?", "?", "-"]]
    sure = msgspec.structs.replace(others[1], cannot_dial={1: "no answer"})
    found = diagnose(replace(healthy(), view=build_view([*statuses[:2], sure])))[0]
    assert found.table[3].split()[1:] == ["no", "?", "-"]


def test_a_data_directory_that_nobody_knows_is_not_guessed() -> None:
    """Though all others have theirs in the same place."""
    statuses = [m.status for m in make_view().members if m.status is not None][:2]
    refused = {"10.0.0.3:1": "connection refused"}
    nodes = {name: NodeReport(describe(name, peer_data_dirs={})) for name in NAMES[:2]}
    facts = replace(
        healthy(),
        view=build_view(statuses, Attempts(refused=refused, failures=refused)),
        nodes=nodes,
        not_listening=refused,
    )
    found = diagnose(facts)[0]
    assert found.next == "raftctl doctor --data-dir DATA_DIR"
    assert "DATA_DIR" in found.evidence[-1]


def test_a_leader_at_a_wrong_address_is_asked_where_it_is() -> None:
    """It makes the change of its address itself, and nobody finds it where the members look."""
    statuses = [m.status for m in make_view().members if m.status is not None][1:]
    unable = [msgspec.structs.replace(s, cannot_dial={1: "connection refused"}) for s in statuses]
    process = NodeProcess("/d 1", 1, CLUSTER_ID, "10.0.0.1:1", 42, False, listen="10.0.0.7:1")
    view = build_view(unable, Attempts(refused={"10.0.0.1:1"}, failures={"10.0.0.1:1": "connection refused"}))
    found = diagnose(replace(healthy(), view=view, processes={"n1": process}), HEALTH)[0]
    command = "raftctl member update n1 --address 10.0.0.7:1 -e 10.0.0.7:1"
    assert (found.severity, found.subject, found.next) == ("critical", "n1", command)


@pytest.mark.parametrize("unable", [(), (2,)])
def test_a_leader_that_a_member_reaches_keeps_its_address(unable: tuple[int, ...]) -> None:
    """It listens at its inner address, behind NAT."""
    statuses = [m.status for m in make_view().members if m.status is not None][1:]
    for position, status in enumerate(statuses):
        lost = {1: "connection refused"} if status.node_id in unable else {}
        statuses[position] = msgspec.structs.replace(status, cannot_dial=lost, leader_contact_ms=50)
    process = NodeProcess("/d 1", 1, CLUSTER_ID, "10.0.0.1:1", 42, False, listen="10.0.0.7:1")
    view = build_view(statuses, Attempts(refused={"10.0.0.1:1"}, failures={"10.0.0.1:1": "connection refused"}))
    (found,) = diagnose(replace(healthy(), view=view, processes={"n1": process}), HEALTH)
    assert "member update" not in found.next
    assert any("add that to -e" in line for line in found.evidence) == (not unable)


def test_all_moved_members_are_named_before_each_is_missed() -> None:
    """Nodes that have just started do not know yet whom they cannot connect to."""
    members = [wire.MemberStatus(i, f"n{i}", f"10.0.0.{i}:1", "voter", 0, 0, "", 0, False) for i in (1, 2, 3)]
    lost = {1: {2: "refused"}, 2: {1: "refused"}, 3: {1: "refused"}}
    statuses = [make_status(i, members, cannot_dial=lost[i], uptime_ms=2000) for i in (1, 2, 3)]
    facts = replace(healthy(), view=build_view(statuses), elsewhere={f"n{i}": f"10.0.0.{i}:2" for i in (1, 2, 3)})
    moved = next(found for found in diagnose(facts) if found.code == "members.moved")
    assert [line.split()[3] for line in moved.evidence if line.startswith("raftctl member update")] == list(NAMES)


def test_a_wiped_voter_is_removed_only_if_the_others_have_a_quorum() -> None:
    """Else the one that is merely down is brought back first: the removal would be refused."""
    statuses = [m.status for m in make_view().members if m.status is not None]
    wiped = msgspec.structs.replace(statuses[2], last_log_index=0, leader_id=None, counters={"dials_rejected": 9})
    alone = msgspec.structs.replace(statuses[1], leader_id=None)
    view = build_view([alone, wiped], Attempts(refused={"10.0.0.1:1"}, failures={"10.0.0.1:1": "connection refused"}))
    facts = replace(healthy(), view=view, not_listening=["10.0.0.1:1"])
    found = diagnose(facts, HEALTH)
    assert [f.code for f in found] == ["voter.rejected", "voter.down", "quorum.lost"]
    assert {f.next for f in found} == {"raftctl doctor --data-dir /var/lib/raftnode"}


def test_after_the_loss_of_a_majority_the_rest_is_saved() -> None:
    """Two voters were formatted again: nobody can remove them, and only the third has data."""
    statuses = [m.status for m in make_view().members if m.status is not None]
    wiped = {"last_log_index": 0, "leader_id": None, "counters": {"dials_rejected": 9}}
    left = msgspec.structs.replace(statuses[0], leader_id=None, role="follower")
    view = build_view([left, *(msgspec.structs.replace(status, **wiped) for status in statuses[1:])])
    found = diagnose(replace(healthy(), view=view), HEALTH)
    assert [f.code for f in found] == ["voter.rejected", "voter.rejected", "quorum.lost"]
    assert {f.next for f in found} == {"raftctl recover /var/lib/raftnode"}
    told = " ".join([*view.reasons, *(line for f in found for line in f.evidence)])
    assert "remove it" not in told
    assert "raftnode join" not in told


def test_an_empty_cluster_in_place_of_the_data_is_the_first_finding() -> None:
    """n2 and n3 were formatted again while n1 was down. They have a leader, and only n1 has the old data."""
    met = [wire.MemberStatus(i, f"n{i}", f"10.0.0.{i}:1", "voter", instance_id=f"old-{i}") for i in (1, 2, 3)]
    tls = wire.TlsStatus("off")
    old = make_status(1, met, last_log_index=11, commit_index=11, tls=tls)
    members = [msgspec.structs.replace(m, instance_id=f"instance-{m.id}") for m in met]
    new = [make_status(i, members, last_log_index=3, commit_index=3, leader_id=2, tls=tls) for i in (2, 3)]
    new[0] = msgspec.structs.replace(new[0], role="leader")
    found = diagnose(replace(healthy(), view=build_view([old, *new])), HEALTH)
    assert found[0].code == "data.replaced"
    assert found[0].text.startswith("n2 and n3 lost their data, were formatted again, and formed a new cluster")
    assert found[0].next == "raftctl recover /var/lib/raftnode"
    assert not any("member remove" in f.next for f in found)


@pytest.mark.parametrize("leads", [True, False])
def test_one_member_that_was_restored_again_is_one_wiped_member(leads: bool) -> None:
    """Its log is that of the first snapshot. n1 and n2 have the data and are a quorum, also while nobody leads."""
    met = [wire.MemberStatus(i, f"n{i}", f"10.0.0.{i}:1", "voter", 0, 9, instance_id=f"instance-{i}") for i in (1, 2)]
    lost = wire.MemberStatus(
        3, "n3", "10.0.0.3:1", "voter", 0, 0, instance_id="old-3", state="rejected" if leads else None
    )
    shown = {"tls": wire.TlsStatus("off"), "term": 2, "leader_id": 1 if leads else None}
    old = [make_status(i, [*met, lost], last_log_index=9, commit_index=9, snapshot_index=7, **shown) for i in (1, 2)]
    if leads:
        old[0] = msgspec.structs.replace(old[0], role="leader")
    again = msgspec.structs.replace(lost, instance_id="instance-3", state=None)
    shown["leader_id"] = None
    new = make_status(3, [*met, again], last_log_index=7, commit_index=7, snapshot_index=7, **shown)
    view = build_view([*old, new])
    assert [member.state for member in view.members] == ["healthy", "healthy", "rejected"]
    assert view.voters_up == 2
    found = diagnose(replace(healthy(), view=view), HEALTH)
    assert "data.replaced" not in [f.code for f in found]
    assert next(f for f in found if f.subject == "n3").next == "raftctl member remove n3"
    # While n2 does not answer, nothing proves that it has lost its data too.
    assert replaced_problems([old[0], new]) == []
    # Two that were restored again are a majority, whether they have elected a leader or not.
    both = [msgspec.structs.replace(new, node_id=i, node_name=f"n{i}", instance_id=f"other-{i}") for i in (2, 3)]
    (problem,) = replaced_problems([old[0], *both])
    assert problem.text.startswith("n2 and n3 ")
    assert "only on n1" in problem.text


@pytest.mark.parametrize(
    ("copy", "command"),
    [
        (("10.0.0.9", "/srv/copy"), """ssh -n 10.0.0.9 'kill "$(cat /srv/copy/LOCK)"'"""),
        (("10.0.0.2", "/srv/copy"), """ssh -n 10.0.0.2 'kill "$(cat /srv/copy/LOCK)"'"""),
        (("10.0.0.2", ""), "pgrep -af raftnode"),
    ],
)
def test_members_that_see_two_processes_as_one_tell_which_is_the_copy(copy: tuple[str, str], command: str) -> None:
    """Everywhere, though only one of the two answers at the member's address; once, if both answer."""
    statuses = [m.status for m in make_view().members if m.status is not None]
    hosts = ["10.0.0.2", copy[0]]
    view = build_view([msgspec.structs.replace(s, copies={2: hosts} if s.node_id == 3 else {}) for s in statuses])
    assert view.health == "degraded"
    assert "2 processes run as n2, on 10.0.0.2" in view.reasons[0]
    home = healthy().nodes["n2"].details.data_dir
    details = describe("n3", copies={2: [Place("10.0.0.2", home), Place(*copy)]})
    facts = replace(healthy(), view=view, nodes={**healthy().nodes, "n3": NodeReport(details)})
    (found,) = diagnose(replace(facts, twins={"n2": ["10.0.0.2:1", "10.0.0.9:1"]}))
    assert (found.severity, found.code, found.subject) == ("critical", "identity.twice", "n2")
    assert found.next == command


def test_a_member_that_was_added_and_never_ran_has_to_join() -> None:
    """There is no data directory to run. One that any node has met is started: the leader may be newer."""
    statuses = [m.status for m in make_view().members if m.status is not None]
    added = wire.MemberStatus(4, "n4", "10.0.0.4:1", "learner", 0, 9, "probe", -1, False)
    join = "raftnode join --cluster 10.0.0.1:1,10.0.0.2:1,10.0.0.3:1 --name n4 --address 10.0.0.4:1 --data-dir DATA_DIR"
    for met in ({}, {1: "instance-4"}, {2: "instance-4"}):
        members = {
            s.node_id: [*s.members, msgspec.structs.replace(added, instance_id=met.get(s.node_id, ""))]
            for s in statuses
        }
        shown = [msgspec.structs.replace(s, members=members[s.node_id], tls=wire.TlsStatus("off")) for s in statuses]
        view = build_view(shown, Attempts(refused={"10.0.0.4:1"}, failures={"10.0.0.4:1": "connection refused"}))
        found = diagnose(replace(healthy(), view=view, not_listening=["10.0.0.4:1"]), HEALTH)[0]
        assert (found.subject, found.on) == ("n4", "n4")
        # The members cannot see whether it has joined.
        assert found.next == f"{'raftctl doctor' if met else 'raftnode run'} --data-dir DATA_DIR"
        assert (f"if it has not joined yet, first run on its machine: {join}" in found.evidence) == (not met)
        assert ("has never answered" in found.text) == (not met)
        assert found.text.startswith(view.reasons[0])


@pytest.mark.parametrize(
    ("kind", "instance", "has_leader", "offers"),
    [
        ("learner", "", True, 1),
        ("observer", "", True, 1),
        ("learner", "met", True, 1),
        ("learner", "", False, 0),
        ("voter", "", True, 0),
    ],
)
def test_an_unfinished_addition_can_be_undone(kind: str, instance: str, has_leader: bool, offers: int) -> None:
    """The removal is never the next step, and it needs a leader."""
    added = wire.MemberStatus(4, "n4", "10.0.0.4:1", kind, 0, 9, "probe", -1, False, instance_id=instance)
    statuses = [m.status for m in make_view().members if m.status and (has_leader or m.role != "leader")]
    shown = [msgspec.structs.replace(s, members=[*s.members, added], tls=wire.TlsStatus("off")) for s in statuses]
    view = build_view(shown, Attempts(refused={added.address}, failures={added.address: "connection refused"}))
    (found,) = [f for f in diagnose(replace(healthy(), view=view), HEALTH) if f.subject == "n4"]
    assert sum(line.endswith("raftctl member remove n4") for line in found.evidence) == offers
    assert "remove" not in found.next


@pytest.mark.parametrize("kind", ["learner", "voter", "observer"])
@pytest.mark.parametrize(
    ("changes", "can_commit"),
    [({"voters_up": 2}, True), ({"voters_up": 1}, False), ({"leader": None}, False), ({"joint": True}, False)],
)
def test_of_the_members_that_have_run_only_a_learner_may_be_unwanted(kind, changes, can_commit):
    view = make_view(learner=True)._replace(**changes)
    facts = replace(healthy(), view=view, setup=Deployed("c.toml"))
    member = view.members[-1]._replace(kind=kind)
    offers = [advice.endswith(f"deploy c.toml --remove {member.name}") for advice in if_it_is_unwanted(facts, member)]
    assert offers == ([True] if can_commit and kind == "learner" else [])


def test_a_new_member_that_is_cut_off_may_run() -> None:
    """The others know only that it has never answered them."""
    added = wire.MemberStatus(4, "n4", "10.0.0.4:1", "learner", 0, 9, "probe", -1, False)
    statuses = [m.status for m in make_view().members if m.status is not None]
    shown = [msgspec.structs.replace(s, members=[*s.members, added], tls=wire.TlsStatus("off")) for s in statuses]
    failures = {added.address: "no route to host"}
    view = build_view(shown, Attempts(failures=failures, unreached=failures))
    found = diagnose(replace(healthy(), view=view, failures=failures, unreached=failures), HEALTH)[0]
    assert found.text == "n4 was added, and has never answered the leader: no route to host"
    assert any(line.endswith("raftctl doctor --data-dir DATA_DIR") for line in found.evidence)


def test_a_member_that_all_others_refuse_is_one_finding() -> None:
    """It cannot connect to them either, but there is nothing to find on their machines."""
    statuses = []
    for status in (m.status for m in make_view().members if m.status is not None):
        peers = (1, 2) if status.node_id == 3 else (3,)
        reasons, codes = dict.fromkeys(peers, "n3 was revoked"), dict.fromkeys(peers, "denied")
        statuses.append(msgspec.structs.replace(status, cannot_dial=reasons, cannot_dial_codes=codes))
    found = diagnose(replace(healthy(), view=build_view(statuses)), HEALTH)
    assert [(f.code, f.subject) for f in found] == [("connection.refused", "n3")]


def test_every_reason_of_the_health_is_in_a_finding() -> None:
    """Nothing that `status` says is missing or contradicted, whoever is silent."""
    alone = make_view().members[1].status
    assert alone is not None
    status = msgspec.structs.replace(alone, leader_id=None, no_leader_reason="this node campaigns")
    view = build_view([status], Attempts(refused={"10.0.0.1:1", "10.0.0.3:1"}))
    found = diagnose(replace(healthy(), view=view), HEALTH)
    told = " ".join(f"{f.text} {' '.join(f.evidence)}" for f in found)
    assert view.health == "no-quorum"
    assert [reason for reason in view.reasons if reason not in told] == []


@pytest.fixture
def well(cluster: FakeCluster) -> FakeCluster:
    """A cluster without anything to find."""
    cluster.details = {i: describe(f"n{i}") for i in cluster.nodes}
    cluster.has_clocks = True
    cluster.events = [wire.EventRecord("1:1", rfc3339(time.time()), "n1", "snapshot.saved", 1, {"index": 1})]
    return cluster


def test_doctor_says_only_on_a_terminal_that_all_is_well(cli: Cli, well: FakeCluster, monkeypatch) -> None:
    """Exit 0; cron has nothing to mail, and a program gets an object without findings."""
    unattended = cli("doctor")
    assert (unattended.code, unattended.out, unattended.err) == (0, "", "")
    monkeypatch.setattr("_pytest.capture.CaptureIO.isatty", lambda _: True, raising=False)
    monkeypatch.setenv("COLUMNS", "120")
    done = cli("doctor")
    assert (done.code, done.out, done.err.count("\n")) == (0, "", 1)
    assert done.err.startswith("cluster demo  HEALTHY")
    assert cli("doctor -o json").err == cli("doctor -o name").err == ""
    assert cli("doctor -o json").json == {"schema": "raftctl.doctor/1", "worst": None, "findings": []}
    assert cli("doctor -o name").out == cli("doctor -o jsonl").out == ""
    # The nodes no reachable node has recorded a backup.
    well.events.clear()
    noted = cli("doctor")
    assert (noted.code, noted.out, noted.err.startswith("note: ")) == (0, "", True)
    assert noted.err.endswith(done.err)
    assert cli("doctor -o name").out == "backup.none\n"


def test_a_well_cluster_stays_well_while_time_passes(cli: Cli, well: FakeCluster, monkeypatch) -> None:
    """On a busy machine, seconds pass between the fixture and a command."""
    real = time.time
    monkeypatch.setattr(time, "time", lambda: real() + 60)
    assert cli("doctor -o json").json["findings"] == []


def test_doctor_reads_events_once_also_those_after_a_gap(cli: Cli, well: FakeCluster) -> None:
    """A page ends before a gap. Each node is asked until it has nothing new."""
    first = [wire.EventRecord("1:0", rfc3339(time.time()), "n1", "tls.reloaded", 1, {})]
    well.interfere = lambda node, request: (
        wire.EventsResult(0, first, "1:0")
        if node == 1 and isinstance(request, wire.GetEvents) and not request.cursor
        else None
    )
    assert cli("doctor -o json").json["findings"] == []
    assert well.count(wire.GetEvents) == 3 + 2 + 2


def test_doctor_says_what_is_wrong_in_every_format(cli: Cli, well: FakeCluster) -> None:
    """And ends with the exit codes of `cluster health`, also where one of the endpoints is another cluster's."""
    well.stop(3)
    done = cli("doctor")
    lines = done.out.splitlines()
    assert lines[0].startswith("cluster demo  DEGRADED  2/3 voters up")
    assert lines[1] == "  critical  n3 is down or listening on another address: connection refused"
    assert "next, on the machine of n3: raftctl doctor --data-dir /var/lib/raftnode" in lines[-1]
    assert (done.code, done.error) == (3, "E_CONDITION")
    (found,) = cli("doctor -o json").json["findings"]
    (line,) = cli("doctor -o jsonl").lines
    # When n3 was last heard from changes with every look.
    assert {**line, "evidence": []} == {"schema": "raftctl.doctor.finding/1", **found, "evidence": []}
    assert cli("doctor -o name").out == "voter.down n3\n"
    with FakeCluster(1, cluster_id="other") as other:
        assert cli("doctor -o name", "-e", f"{well.endpoints},{other.endpoints}").out == "voter.down n3\n"
    well.stop(1)
    assert cli("doctor").code == 5
    well.stop(2)
    silent = cli("doctor")
    assert (silent.code, "raftctl doctor --data-dir" in silent.err) == (4, True)


@pytest.mark.parametrize("command", ["status", "cluster health", "doctor"])
def test_a_node_with_wrong_data_names_those_to_ask_instead(cli: Cli, well: FakeCluster, command: str) -> None:
    """It takes itself for a new cluster. The others run, and their data must stay where it is."""
    address = well.format_wrongly(3).address
    got = cli(command, "-e", address)
    others = f"{well.nodes[1].address},{well.nodes[2].address}"
    said = got.out + got.err
    assert "n3 belongs to a different cluster than n1, n2" in said
    assert f"raftctl status -e {others}" in said
    assert not any(wrong in said for wrong in ("start n", "mkdir", "member remove", "raftnode run", "is not at"))


def test_a_member_keeps_its_data_if_the_stranger_has_another_directory(tmp_path: Path) -> None:
    """After a recovery, a unit may start the old node, which takes the address of the new one."""
    statuses = [m.status for m in make_view().members[:2] if m.status is not None]
    address = make_view().members[2].address
    foreign = {address: "another cluster answers there"}
    file = ClusterFile(tmp_path / "cluster.toml", "demo", "", "", (ClusterNode(3, "n3", address, Path("/srv/new")),))
    facts = Facts(
        NOW, build_view(statuses, Attempts(foreign=foreign, failures=foreign)), failures=foreign, cluster_file=file
    )
    found = diagnose(replace(facts, foreign_directories={address: "/srv/old"}), HEALTH)[0]
    assert (found.code, found.next) == ("voter.foreign", "ss -ltnp 'sport = :1'")
    assert found.evidence[-1].endswith("raftnode run --data-dir /srv/new")
    assert not any("mv -t" in line for line in found.evidence)
    same = diagnose(replace(facts, foreign_directories={address: "/srv/new"}), HEALTH)[0]
    assert same.next == "raftctl member remove n3 --keep-certificate"
    assert any(line.startswith("if it is not running on /srv/new, ") for line in diagnose(facts, HEALTH)[0].evidence)


def test_the_command_for_another_cluster_has_its_id(cli: Cli, well: FakeCluster) -> None:
    """Otherwise -e takes the id from the current context, which after a recovery is that of the old cluster."""
    address = well.format_wrongly(3).address
    others = f"-e {well.nodes[1].address},{well.nodes[2].address} --cluster-id {well.status(1).cluster_id}"
    for command in ("status", "cluster health", "doctor", "kv get a --timeout 300ms"):
        got = cli(command, "-e", address)
        assert f"raftctl status {others}" in got.out + got.err
    assert cli("doctor -o json -e", address).json["findings"][0]["next"] == f"raftctl doctor {others}"
    assert f"raftctl status -e {address} --cluster-id beef" in cli("doctor").out


def test_a_member_with_data_of_another_cluster_comes_back_without_it(cli: Cli, well: FakeCluster) -> None:
    """To start the same data again would change nothing."""
    address = well.format_wrongly(3, name="test").address
    out = cli("doctor").out
    data_dir = "/var/lib/raftnode"
    steps = (
        "n3 is not at",
        "the node there has data of another cluster",
        f"old=$(mktemp -d {data_dir}.removed-XXXXXX) && find {data_dir} ",
        f"--name n3 --address {address} --data-dir {data_dir}",
        "member remove n3",
    )
    places = [out.find(step) for step in steps]
    assert places == sorted(places)
    assert -1 not in places
    assert "raftnode run" not in out


@pytest.mark.parametrize("command", ["doctor", "cluster health"])
def test_a_check_speaks_to_monitors(cli: Cli, well: FakeCluster, command: str) -> None:
    """One line with performance data, and the plugins' exit codes: OK, CRITICAL, and UNKNOWN for a wrong option."""
    good = cli(f"{command} --check")
    figures = "voters_up=3;;;0;3 tolerates=1;;;0;1 lag=0;;;0"
    assert (good.code, good.out, good.err) == (0, f"RAFT OK - cluster demo: 3 of 3 voters are up | {figures}\n", "")
    well.stop(3)
    bad = cli(f"{command} --check")
    assert (bad.code, bad.err) == (2, "")
    assert bad.out.startswith(
        "RAFT CRITICAL - degraded: n3 is down or listening on another address: connection refused (1 critical "
        "finding) | voters_up=2;"
    )
    assert cli(f"{command} --check -o json").code == 3
    well.stop(1)
    well.stop(2)
    gone = cli(f"{command} --check")
    assert (gone.code, gone.out.startswith("RAFT CRITICAL - no node answers")) == (2, True)


@pytest.mark.parametrize("wrong", ["--bogus", "--timeout soon", "--endpoint", "-f /nowhere.toml", "surplus"])
@pytest.mark.parametrize("command", ["doctor", "cluster health"])
def test_a_mistyped_check_pages_nobody(cli: Cli, command: str, wrong: str) -> None:
    """To a monitor, 2 is critical, and it shows the first line of standard output."""
    done = cli(f"{command} --check {wrong}")
    assert (done.code, done.err, done.out.count("\n")) == (3, "", 1)
    assert done.out.startswith("RAFT UNKNOWN - ")
    assert cli(f"{command} {wrong}").code == 2


def test_an_empty_directory_may_be_a_disk_that_is_not_mounted(cli: Cli, tmp_path: Path) -> None:
    """The doctor says what the node says when it starts there. `ls -la` helped nobody."""
    empty = tmp_path / "n1"
    (empty / "lost+found").mkdir(parents=True)
    for path, state in ((empty, "has no data"), (tmp_path / "nowhere", "does not exist")):
        (finding,) = cli("doctor -o json --data-dir", str(path)).json["findings"]
        assert finding["text"].startswith(f"{path} {state}: its disk may be new or not mounted")
        with pytest.raises(NotFound) as node:
            open_data_dir(path)
        assert finding["evidence"][:2] == [node.value.why, node.value.next_step]


def format_alone(directory: Path) -> Path:
    """Format the only node of a cluster, at a port that nobody else has."""
    file = directory.with_name(f"{directory.name}.toml")
    address = f"127.0.0.1:{free_ports(1)[0]}"
    file.write_text(
        f'[cluster]\nname = "demo"\nid = "{CLUSTER_ID}"\n[[node]]\nid = 1\nname = "n1"\naddress = "{address}"\n'
    )
    format_node(ClusterFile.load(file), "n1", directory)
    return directory


@pytest.mark.parametrize(("host", "is_here"), [("127.0.0.1", True), ("192.0.2.11", False), ("m1.example.org", False)])
def test_a_copy_of_a_silent_members_directory_is_not_the_member(tmp_path: Path, host: str, is_here: bool) -> None:
    """The plan of `recover` leaves one on the machine where it ran. The doctor said to start a node on it."""
    format_alone(tmp_path / "n1")
    silent = wire.MemberStatus(1, "n1", f"{host}:7001", "voter", 9, 10, "replicate", 50, False, None)
    view = build_view([make_status(2, [silent])])
    beside = {"n2": NodeReport(describe("n2", machine="this", data_dir=str(tmp_path / "n2")))}
    assert ("n1" in dict(_find_processes(view, beside, "this", None))) == is_here


def test_doctor_examines_data_directories_without_their_nodes(cli: Cli, tmp_path: Path) -> None:
    """Damage, refused settings, a revoked certificate, a copy of the node, and no directory. Nothing is changed."""
    one, copy = format_alone(tmp_path / "one"), format_alone(tmp_path / "a copy")
    fresh = cli("doctor -o json --data-dir", str(one))
    assert [f["code"] for f in fresh.json["findings"]] == ["process.none", "directory.empty"]
    assert fresh.json["findings"][0]["next"] == f"raftnode run --data-dir {one}"

    record = EventFiles(str(one / "events"), RealFilesystem())
    record.append(
        StoredEvent("1:1", rfc3339(NOW), "n1", "node.failed", 1, {"cause": "storage", "error": "cannot fsync"})
    )
    record.save()
    failed = cli("doctor -o json --data-dir", str(one)).json["findings"][0]
    assert (failed["code"], "because it failed: cannot fsync" in failed["text"]) == ("process.failed", True)

    serial = Credentials(authority().issue(one / "tls", "raft://demo/node/n1")).certificate.serial
    (one / "tls" / "access.toml").write_text(f'[[revoked]]\nserial = "{serial}"\n')
    revoked = cli("doctor -o json --data-dir", str(one)).json["findings"][0]
    assert (revoked["next"], "it was revoked" in revoked["text"]) == ("raftctl member list", True)
    assert "revoked deliberately" in revoked["evidence"][0]
    (one / "tls" / "access.toml").write_text("revoked = 1\n")
    assert "settings.refused" in cli("doctor -o json --data-dir", str(one)).out

    (one / "node.toml").write_text("[raft]\nheartbeat = 1\n")
    for segment in (copy / "wal").iterdir():
        segment.write_bytes(b"garbage" * 1000)
    done = cli("doctor -o json", "--data-dir", str(one), "--data-dir", str(copy), "--data-dir", "/nowhere")
    critical = [f["code"] for f in done.json["findings"] if f["severity"] == "critical"]
    assert critical == [
        "identity.twice",
        "settings.refused",
        "process.failed",
        "directory.damaged",
        "directory.unusable",
    ]
    assert (done.code, json.loads(done.err)["exit"]) == (3, 3)
    assert cli("doctor --check --data-dir", str(one)).code == 3


@pytest.mark.long
def test_doctor_says_why_a_node_does_not_start(cli: Cli, tmp_path: Path) -> None:
    """In the words of `raftnode run`, with a command, and without changing a file."""
    free = free_ports(1)[0]
    listen = f'[node]\nlisten = "127.0.0.1:{free}"\n'
    with socket.create_server(("127.0.0.1", 0)) as other:
        taken = f'listen = "127.0.0.1:{other.getsockname()[1]}"\n'
        plants = {
            "certificate": ('[tls]\nmode = "required"\n', "raftctl tls node n1"),
            "reachable": ('[node]\nlisten = "0.0.0.0:7001"\n', "raftctl tls node n1"),
            "other": (listen, "raftctl tls node n1"),
            "port": (f"[node]\n{taken}", "ss -ltnp"),
            "same": (f'{listen}[http]\nlisten = "127.0.0.1:{free}"\n', f'"${{EDITOR:-vi}}" {tmp_path}/same/node.toml'),
            "moves": (listen, None),
        }
        for name, (settings, command) in plants.items():
            directory = format_alone(tmp_path / name)
            (directory / "node.toml").write_text(settings)
            (directory / "events").mkdir()
            if name == "other":
                authority().issue(directory / "tls", "raft://demo/node/n2")
            elif name == "moves":
                (directory / "addresses.json").write_text("{")
            before = tree(directory)
            found, *others = cli("doctor -o json --data-dir", str(directory)).json["findings"]
            assert tree(directory) == before
            with pytest.raises(CommandError) as refusal:
                run_node(directory)
            error = refusal.value
            assert found["text"] == f"n1 cannot start: {error.what}: {error.why}"
            assert (found["code"], found["next"], found["evidence"][0]) == ("start.refused", command, error.next_step)
            assert [(f["code"], f["next"]) for f in others] == [("directory.empty", None)]
        (directory / "addresses.json").unlink()
        (directory / "node.toml").write_text(f"{listen}[http]\n{taken}")
        found = cli("doctor -o json --data-dir", str(directory)).json["findings"][0]
        assert (found["next"], "set http.listen in node.toml" in found["evidence"][0]) == ("ss -ltnp", True)


def test_a_node_may_run_where_the_doctor_does_not_see_its_process(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In a container, for example. The doctor said to start it."""
    directory = format_alone(tmp_path / "n1")
    monkeypatch.setattr(node_directory, "locked_by", lambda _: None)
    with contextlib.closing(DataDir.open(directory)):
        found = cli("doctor -o json --data-dir", str(directory)).json["findings"][0]
    assert "it is in use by a process that this command cannot see" in found["text"]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_doctor_names_the_files_that_keep_a_node_from_starting(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """For root, who can read them, and for the node's user, who cannot: the first command makes them the node's."""
    directory = format_alone(tmp_path / "n1")
    subprocess.run(["chown", "-R", "65534:65534", directory], check=True)
    segment = next((directory / "wal").glob("segment-*"))
    os.chown(segment, 0, 0)
    segment.chmod(0o600)
    system_open = os.open

    def refuse(path: str, *arguments: int, **options: int | None) -> int:
        if path == str(segment):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)
        return system_open(path, *arguments, **options)

    for open_file in (system_open, refuse):
        monkeypatch.setattr(os, "open", open_file)
        (finding, *_) = cli("doctor -o json --data-dir", str(directory)).json["findings"]
        assert (finding["severity"], finding["code"]) == ("critical", "directory.owner")
        assert finding["text"].startswith(f"{segment} belongs to root, and {directory} to ")
        assert finding["next"].startswith("sudo chown -R ")


@pytest.mark.long
@pytest.mark.parametrize("columns", [40, 80])
def test_doctor_breaks_its_lines_between_words(well: FakeCluster, columns: int) -> None:
    """On a terminal, whether findings, notes or the error at the end."""
    problem = "node.toml: raft.heartbeat_interval must be shorter than the shortest election timeout"
    well.details = {i: describe(f"n{i}", settings_problem=problem * (i == 3)) for i in well.nodes}
    words = ("doctor", "-e", well.endpoints)
    piped = subprocess.run(python_module("raftctl", *words), capture_output=True, text=True)
    with Terminal(*words, columns=columns, lines=100) as terminal:
        terminal.end()
        shown = terminal.text.replace(" \\\n", " ").split()
    whole = {word for word in (piped.stdout + piped.stderr).split() if len(word) < columns - 6}
    assert "heartbeat_interval" in piped.stdout
    assert whole <= set(shown), terminal.text


@pytest.mark.long
def test_a_command_in_the_advice_of_a_node_can_be_pasted(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """At any width of the terminal."""
    missing, plain, other = tmp_path / "missing", format_alone(tmp_path / "plain"), format_alone(tmp_path / "other")
    (plain / "node.toml").write_text('[node]\nlisten = "0.0.0.0:7001"\n')
    authority().issue(other / "tls", "raft://demo/node/n2")
    commands = {
        missing: f"raftnode format --cluster-file cluster.toml --name NAME --data-dir {missing}",
        plain: "raftctl tls node n1",
        other: "raftctl tls node n1",
    }
    for directory, command in commands.items():
        for width in range(30, 100, 9):
            monkeypatch.setattr("raftctl.commands.doctor.terminal_width", lambda _, width=width: width)
            evidence = cli("doctor --data-dir", str(directory)).out.partition(" next:")[0]
            assert command in re.sub(r" \\\n +", " ", evidence), evidence


@pytest.mark.long
def test_the_verdict_and_the_severities_have_colors(well: FakeCluster, cli: Cli) -> None:
    well.details = {i: describe(f"n{i}", settings_problem="a critical warning here") for i in well.nodes}
    green, yellow = "1;32mHEALTHY", "1;33mwarning"
    for line, colored in (("status", [green]), ("top --count 1 -o table", [green]), ("doctor", [green, *[yellow] * 3])):
        assert re.findall(r"\x1b\[(1;\d+m\w+)", cli(f"{line} --color always").out) == colored


def test_every_check_is_in_the_table() -> None:
    """A function that looks for something and is not called finds nothing."""
    from raftctl.diagnosis import backups, damage, gateways, limits, members, nodes, settings, votes
    from raftctl.diagnosis import event_checks as record

    modules = (backups, damage, gateways, limits, members, nodes, record, settings, votes)
    written = {
        f
        for m in modules
        for name, f in vars(m).items()
        if name.startswith("find_") or name.endswith("_findings")
        if f.__module__ == m.__name__
    }
    assert written == set(CHECKS)


def test_an_answer_that_took_long_makes_no_clock_wrong() -> None:
    """Two busy nodes answer after 3 s, and the quick one is compared with them."""
    slow = {name: NodeReport(describe(name), -1.5, 1.5) for name in NAMES[:2]}
    facts = replace(healthy(), nodes={**slow, NAMES[2]: NodeReport(describe(NAMES[2]))})
    assert "clock.wrong" not in [finding.code for finding in diagnose(facts)]


def with_states(**states: wire.MemberState) -> Facts:
    """Return facts in which the leader gives members these states. Only those that are down do not answer."""
    view = make_view()
    members = [msgspec.structs.replace(m, state=states.get(m.name, m.state)) for m in view.leader.members]
    answering = [m.status for m in view.members if states.get(m.name) != wire.MemberState.DOWN]
    return replace(healthy(), view=build_view([msgspec.structs.replace(s, members=members) for s in answering]))


def test_a_full_member_is_not_said_to_be_silent() -> None:
    """It answers the doctor, but not a leader whose term it cannot store."""
    (found,) = diagnose(with_states(n3=wire.MemberState.FULL))
    assert (found.code, found.evidence) == ("voter.full", ())


def test_a_voter_that_is_only_down_is_no_lost_majority() -> None:
    found = diagnose(with_states(n2=wire.MemberState.DOWN, n3=wire.MemberState.LOST_LOG))[0]
    assert found.code == "voter.lost-log"
    assert found.evidence[-1].startswith("it cannot be removed without a quorum: first bring back n2; if ")


def test_a_path_beside_the_cluster_file_is_not_that_of_another_machine(tmp_path: Path) -> None:
    nodes = (
        ClusterNode(2, "n2", "203.0.113.2:1", tmp_path / "n2"),
        ClusterNode(3, "n3", "203.0.113.3:1", Path("/srv/n3")),
    )
    facts = Facts(NOW, make_view(), cluster_file=ClusterFile(tmp_path / "cluster.toml", "demo", "", "", nodes))
    assert (facts.data_dir("n2"), facts.data_dir("n3")) == ("DATA_DIR", "/srv/n3")


@pytest.mark.parametrize("until", ["", "2099-01-01T00:00:00.000Z"])
def test_a_removed_node_may_need_a_certificate_to_join_again(until: str) -> None:
    """`member remove` revokes the certificate, and `raftnode join` is refused with a revoked one."""
    status = make_status(7, [], tls=wire.TlsStatus("required" if until else "off", until))
    facts = replace(healthy(), removed={"10.0.0.7:1": (status, NodeReport(describe("n7")))})
    (finding,) = (found for found in diagnose(facts) if found.code == "node.removed")
    assert any(line.endswith("raftctl tls renew n7") for line in finding.evidence) == bool(until)


def test_a_directory_with_only_a_certificate_may_wait_for_join(cli: Cli, tmp_path: Path) -> None:
    (tmp_path / "n4" / "tls").mkdir(parents=True)
    (finding,) = cli("doctor -o json --data-dir", str(tmp_path / "n4")).json["findings"]
    assert "empty" not in finding["text"]
    assert any("raftnode join" in line for line in finding["evidence"])


def test_refused_settings_are_opened_in_an_editor(cli: Cli, tmp_path: Path) -> None:
    """`raftnode config check` would only repeat the finding."""
    directory = make_data_dir(tmp_path / "n1")
    (directory / "node.toml").write_text("[raft]\nheartbeat = 1\n")
    finding = cli("doctor -o json --data-dir", str(directory)).json["findings"][0]
    assert finding["next"] == f'"${{EDITOR:-vi}}" {directory}/node.toml'


def test_a_failed_snapshot_is_forgotten_when_a_later_one_succeeds():
    events = [event("snapshot.failed", 9.0, reason="full"), event("snapshot.taken", 5.0)]
    assert list(find_failed_snapshots(replace(healthy(), events=events))) == []


def turns(silent_s: float, *nodes: str) -> list[wire.EventRecord]:
    """Return the events of these nodes while n1 and n3 ask each other to take over, six times."""
    lines = [f"1 {name} 1 leader.changed from=null to=n1" for name in NAMES]
    for term in range(2, 8):
        at, (old, new) = term * 10, ("n3", "n1") if term % 2 else ("n1", "n3")
        lines += [
            f"{at} {old} {term - 1} transfer.begun to={new} by=operator",
            f"{at} {new} {term - 1} transfer.requested leader={old}",
            *(f"{at} {name} {term} leader.changed from={old} to=null silent_seconds={silent_s}" for name in NAMES),
            *(f"{at} {name} {term} leader.changed from=null to={new}" for name in (new, old, "n2")),
        ]
    return scripted_events("\n".join(lines), *nodes)


@pytest.mark.parametrize("nodes", [NAMES, ("n1", "n2"), ("n2",)])
def test_missing_events_do_not_make_a_handover_unplanned(nodes: tuple[str, ...]) -> None:
    events = turns(0.01, *nodes)
    assert list(record.find_flapping(replace(healthy(), now=80.0, events=events))) == []
    assert not any("lost" in incident.text for incident in find_incidents(events))


def test_one_witness_of_silent_leaders_shows_unplanned_elections() -> None:
    (found,) = record.find_flapping(replace(healthy(), now=80.0, events=turns(1.5, "n2")))
    assert found.text == "at least 6 unplanned elections in the last hour"
    assert "the events of n1 and n3 are missing, and may show more" in found.evidence


def test_one_witness_of_killed_leaders_shows_unplanned_elections() -> None:
    """They were not silent for long, but their connections had ended. Only those of the last hour count."""
    lines = ["1 n2 1 leader.changed from=null to=n1"]
    for term in range(2, 8):
        at, (old, new) = term * 10, ("n3", "n1") if term % 2 else ("n1", "n3")
        lines += [
            f"{at} n2 {term - 1} peer.disconnected peer={old}",
            f"{at} n2 {term} leader.changed from={old} to=null silent_seconds=0.1",
            f"{at} n2 {term} leader.changed from=null to={new}",
            f"{at + 2} n2 {term} peer.connected peer={old}",
        ]
    for now, count in ((80.0, 6), (3635.0, 4)):
        (found,) = record.find_flapping(replace(healthy(), now=now, events=scripted_events("\n".join(lines))))
        assert found.text == f"at least {count} unplanned elections in the last hour"


def test_a_refusal_is_settled_by_a_later_start_of_the_member() -> None:
    """If the member has run all the time, a copy of it was refused."""
    refused = event("node.refused", 20.0, peer="n2", code="cluster", reason="this is another cluster")
    for ago, codes in ((10.0, []), (30.0, ["node.refused"])):
        facts = replace(healthy(), events=[refused, event("node.started", ago, "n2", after="first")])
        assert [finding.code for finding in record.find_refused_nodes(facts)] == codes


@pytest.mark.parametrize(
    ("name", "command"), [("n3", "tls renew n3 --install -f /p/c.toml"), ("n1", "deploy /p/c.toml")]
)
def test_a_deployment_renews_only_the_nodes_without_credentials(name: str, command: str) -> None:
    view = make_view(tls=wire.TlsStatus("required", "2020-01-01T00:00:00.000Z"))
    facts = replace(healthy(), view=view, setup=Deployed("/p/c.toml", frozenset({name})))
    assert [f.next for f in diagnose(facts) if f.code == "certificate.ended"] == [f"raftctl {command}"]


@pytest.mark.parametrize(("reported", "shown"), [("/etc/my app", "'/etc/my app'"), ("", "TLS_DIR")])
def test_a_new_certificate_of_an_embedded_node_goes_to_its_credentials(reported: str, shown: str) -> None:
    """A node of 0.2.0 does not report the directory."""
    view = make_view(machine=("Counters", 1, (7,)), tls=wire.TlsStatus("required", "2020-01-01T00:00:00.000Z"))
    facts = replace(healthy(), view=view, nodes={"n3": NodeReport(describe("n3", tls_dir=reported))})
    (finding,) = (f for f in diagnose(facts) if f.code == "certificate.ended")
    assert f" to {shown} on the machine of n3" in finding.evidence[0]
    assert ("replace TLS_DIR" in finding.evidence[-1]) == (not reported)


@pytest.mark.parametrize(
    ("key", "usual", "own", "severities"),
    [
        ("snapshot.keep", "5", "2", ["warning"]),
        ("log.level", '"info"', '"debug"', ["note"]),
        ("http.listen", '"127.0.0.1:1"', '""', ["note"]),
        ("http.listen", '"127.0.0.1:1"', '"127.0.0.1:2"', []),
        ("node.listen", '"127.0.0.1:1"', '""', []),
    ],
)
def test_settings_outside_raft_are_compared(key: str, usual: str, own: str, severities: list[str]) -> None:
    facts = healthy()
    nodes = {
        name: node._replace(details=describe(name, settings={**SETTINGS, key: own if name == "n2" else usual}))
        for name, node in facts.nodes.items()
    }
    found = [(each.code, each.subject, each.severity) for each in diagnose(replace(facts, nodes=nodes))]
    assert found == [("settings.differ", "n2", severity) for severity in severities]


@pytest.mark.parametrize("limit", [*PastLimit, "of a later version"])
def test_a_short_past_is_a_note_that_names_the_setting(limit: str) -> None:
    view = make_view(past_limit=limit, past_at=rfc3339(NOW - 60))
    found = [(f.severity, f.code, f.subject, limit.setting in f.text) for f in diagnose(replace(healthy(), view=view))]
    assert found == [("note", "past.short", "n3", True)] * isinstance(limit, PastLimit)


def test_the_past_does_not_make_a_disk_look_nearly_full() -> None:
    disk = {"disk_bytes": 10_000, "disk_free_bytes": 2000, "log_bytes": 3000, "snapshot_bytes": 0}
    assert [finding.code for finding in diagnose(with_n2(**disk))] == ["disk.nearly-full"]
    assert diagnose(with_n2(**disk, past_bytes=2500)) == []


def test_versions_are_listed_by_their_numbers() -> None:
    statuses = [member.status for member in make_view().members]
    versions = zip(statuses, ("0.10.0", "0.9.0", "0.9.0"), strict=True)
    view = build_view([msgspec.structs.replace(status, version=version) for status, version in versions])
    (mixed,) = [found for found in diagnose(Facts(0, view)) if found.code == "version.mixed"]
    assert mixed.text.endswith("0.9.0 on n2, n3; 0.10.0 on n1")


@pytest.mark.parametrize(("stopped", "asked"), [(1, 2), (3, 1)])
def test_a_member_that_has_just_stopped_here_is_no_network_problem(stopped: int, asked: int) -> None:
    """Its peers still follow it, or have heard from it a moment ago."""
    status = make_view().members[asked - 1].status
    status = msgspec.structs.replace(status, cannot_dial={stopped: "connection refused"})
    attempts = Attempts(refused={f"10.0.0.{stopped}:1"})
    assert "firewall" in str(build_view([status], attempts).reasons)
    view = build_view([status], attempts._replace(stopped={stopped}))
    assert "firewall" not in str(view.reasons)
    assert view.members[stopped - 1].state == "down"
