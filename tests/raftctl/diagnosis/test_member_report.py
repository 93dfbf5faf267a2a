"""raftctl status MEMBER: the screen from the doctor's facts, and the command on scripted nodes."""

import re
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import NodeReport, fetch_view
from raftctl.cluster.gateway_health import Gateway
from raftctl.diagnosis.diagnose import diagnose
from raftctl.diagnosis.event_reader import EventReader
from raftctl.diagnosis.findings import Facts, Finding, Severity
from raftctl.diagnosis.member_report import member_report
from raftctl.output.report import Report
from raftctl.output.shell_commands import screen_lines
from raftnode import __version__
from raftnode.client.deadline import Deadline
from raftnode.wire import client as wire
from raftnode.wire.details import Durations
from tests.raftctl.conftest import Cli
from tests.raftctl.facts import CASES, describe, event, fsyncs, healthy, make_view, with_n2
from tests.raftctl.scripted import record
from tests.support.fake_node import FakeCluster, FakeNode

PROMPT_AND_REST = {"width": 80, "height": 23}


def report(facts: Facts, name: str = "n2", findings: list[Finding] | None = None, **layout) -> Report:
    return member_report(facts, facts.member(name), diagnose(facts) if findings is None else findings, **layout)


def rows(text: str) -> dict[str, str]:
    return dict(re.findall(r"^  ([a-z]+(?: [a-z]+)?)  +(.*)", text.partition("\ndoctor")[0], re.MULTILINE))


def busy(facts: Facts) -> Facts:
    """Add what takes the most lines: a gateway for each member, and many events."""
    gateways = facts.gateways or [Gateway(m.id, m.name, "https://10.0.0.1:2379", "healthy") for m in facts.view.members]
    events = [event("storage.recovered", 30.0 - n, m.name) for m in facts.view.members for n in range(20)]
    return replace(facts, gateways=gateways, events=[*facts.events, *events])


def test_a_member_that_answers_describes_itself() -> None:
    details = describe(
        "n3",
        memory_bytes=40 << 20,
        log_bytes=2 << 20,
        snapshot_bytes=1 << 20,
        snapshot_at="2027-01-15T07:00:00.000Z",
        sync=fsyncs(900),
        recent_sync=fsyncs(1, 3),
        round_trip_us={1: 250},
    )
    facts = replace(busy(healthy()), view=make_view(snapshot_index=4, first_log_index=2, applied_index=7))
    shown = report(replace(facts, nodes={**facts.nodes, "n3": NodeReport(details)}), "n3")
    assert shown.title.splitlines()[1].startswith("member n3  HEALTHY  voter, id 3, term ")
    assert shown.title.splitlines()[1].endswith(", follows n1")
    assert rows(shown.title) == {
        "address": "10.0.0.3:1, host host-n3",
        "process": f"version {__version__}, up 1m0s, memory 40.0 MiB",
        "data": "/var/lib/raftnode, log 2.0 MiB, snapshots 1.0 MiB",
        "certificate": "expires 2099-01-01T00:00:00.000Z",
        "gateway": "https://10.0.0.1:2379, healthy",
        "log": "entries 2 to 9, commit 9, applied 7, lag 2",
        "snapshot": "index 4, taken 2027-01-15T07:00:00.000Z",
        "disk": "50.0 GiB of 100.0 GiB free, mean fsync 2.00ms lately",
        "round trips": "n1 0.25ms, n2 idle",
    }
    member = shown.data["member"]
    assert (member["fsync_ms"], member["round_trip_ms"]) == (2.0, {"n1": 0.25, "n2": None})
    assert (member["answered"], member["data_dir"], member["gateway"]["member"]) == (True, "/var/lib/raftnode", "n3")


def test_an_idle_disk_has_the_mean_since_the_start() -> None:
    facts = with_n2(sync=fsyncs(4), recent_sync=Durations.none())
    assert rows(report(facts).title)["disk"].endswith("mean fsync 4.00ms since the start")


def test_a_broken_connection_hides_its_last_round_trip() -> None:
    facts = replace(healthy(), view=make_view(cannot_dial={2: "connection refused"}))
    nodes = {**facts.nodes, "n3": NodeReport(describe("n3", round_trip_us={1: 500, 2: 500}))}
    assert rows(report(replace(facts, nodes=nodes), "n3").title)["round trips"] == "n1 0.50ms, n2 not reached"


@pytest.mark.long
@pytest.mark.parametrize("case", CASES)
def test_every_finding_fits_on_one_screen_with_its_next_step_and_the_newest_event(case: str) -> None:
    facts = busy(CASES[case][0]())
    for member in facts.view.members:
        shown = report(facts, member.name, **PROMPT_AND_REST)
        lines = shown.title.splitlines()
        assert screen_lines(lines, 80) <= 23, shown.title
        assert lines[-1].endswith("has free disk space again"), shown.title
        if shown.data["findings"] and shown.data["findings"][0]["next"]:
            assert re.search(r"^ +next[:,]", shown.title, re.MULTILINE), shown.title


def test_it_has_its_own_findings_and_the_clusters_problems_and_counts_those_of_others() -> None:
    findings = [
        Finding(Severity.CRITICAL, "cluster", "", "a"),
        Finding(Severity.CRITICAL, "other", "n3", "b"),
        Finding(Severity.CRITICAL, "own", "n2", "c"),
        Finding(Severity.NOTE, "own note", "n2", "d"),
        Finding(Severity.NOTE, "cluster's note", "", "e"),
        Finding(Severity.NOTE, "other's note", "n1", "f"),
    ]
    shown = report(healthy(), findings=findings)
    assert [finding["code"] for finding in shown.data["findings"]] == ["own", "cluster", "own note"]
    assert shown.title.endswith("\n  not shown: 1 critical finding about n3")
    assert report(healthy(), findings=[]).title.endswith("\ndoctor: no finding about this member")


@pytest.mark.parametrize(("height", "whole", "named"), [(0, 3, 3), (26, 3, 3), (25, 1, 3), (20, 0, 3), (17, 0, 2)])
def test_evidence_goes_before_a_finding_does_and_the_screen_says_so(height: int, whole: int, named: int) -> None:
    findings = [Finding(Severity.WARNING, "c", "n2", f"fact {n}", "step", evidence=("why",) * 3) for n in range(3)]
    shown = report(healthy(), findings=findings, width=80, height=height)
    assert (shown.title.count("- why"), shown.title.count("next: step")) == (3 * whole, named)
    assert ("-o wide shows all" in shown.title) == (whole < 3)
    assert len(shown.data["findings"]) == 3


def test_on_a_small_screen_the_figures_yield_to_the_next_step() -> None:
    finding = Finding(Severity.WARNING, "c", "n2", "fact", "step")
    lines = report(healthy(), findings=[finding], width=80, height=8).title.splitlines()
    assert [line.split()[0] for line in lines[2:]] == ["address", "process", "doctor", "warning", "next:", "shortened:"]


def test_a_command_in_a_nodes_own_words_is_not_broken() -> None:
    command = "raftnode config reload --data-dir /var/lib/raftnode"
    view = make_view(reload_failures=[f"node.toml has an unknown key; correct it, then reload: {command}"])
    assert report(replace(healthy(), view=view), "n3", width=80).title.count(command) == 2


def test_an_empty_name_gets_no_finding_as_its_reason(cli: Cli, cluster: FakeCluster) -> None:
    cluster.members.pop()
    n1, n2 = (member.address for member in cluster.members)
    assert f"the cluster has: n1 at {n1}, n2 at {n2}\n" in cli("status", "").err


def test_the_events_are_its_own_and_those_about_it() -> None:
    events = [
        event("node.started", 9, "n2"),
        event("node.started", 8, "n3"),
        event("member.impaired", 7, "n1", member="n2", state="down"),
        event("member.impaired", 6, "n1", member="n3", state="down"),
        event("peer.connected", 5, "n3", peer="n2"),
    ]

    def shown(**layout) -> list[tuple[str, str]]:
        return [(e["node"], e["type"]) for e in report(replace(healthy(), events=events), **layout).data["events"]]

    assert shown() == [("n2", "node.started"), ("n1", "member.impaired")]
    assert shown(wide=True) == [*shown(), ("n3", "peer.connected")]


def test_text_from_a_node_cannot_control_the_terminal() -> None:
    title = report(with_n2(host="a\x1b[2Jb\nc", data_dir="/d\x07"), **PROMPT_AND_REST).title
    assert all(line.isprintable() for line in title.split("\n"))
    assert rows(title)["address"].endswith("c")


def test_a_member_that_is_down_has_what_the_others_know_and_their_names(cli: Cli, cluster: FakeCluster) -> None:
    cluster.append(b"", "")
    cluster.details = {node: describe(f"n{node}", clock_ms=0, peer_data_dirs={2: "/srv/n2"}) for node in (1, 3)}
    cluster.stop(2)
    cluster.members[1] = msgspec.structs.replace(cluster.members[1], state=wire.MemberState.DOWN)
    got = cli("status n2")
    assert (got.code, got.err) == (0, "")
    assert got.out.splitlines()[1] == "member n2  DOWN  voter, id 2, as the other members know it"
    assert rows(got.out) == {
        "reason": "n2 is down or listening on another address",
        "address": f"{cluster.nodes[2].address}, according to n1",
        "data": "/srv/n2, according to n1 and n3",
        "last seen": "0.1s ago, according to n1",
        "log": "entries up to 1, of 1 that are committed, according to n1",
        "connections": "n1 cannot reach it",
    }
    data, doctor = cli("status n2 -o json").json, cli("doctor -o json").json
    assert [(f["code"], f["next"]) for f in data["findings"]] == [
        (f["code"], f["next"]) for f in doctor["findings"][:1]
    ]
    assert (data["member"]["answered"], data["member"]["last_log_index"]) == (False, None)


def test_a_waiting_member_gives_its_reason(cli: Cli, cluster: FakeCluster) -> None:
    cluster.nodes[2].wait_for_data("n2", "its volume is empty", "mount it")
    cluster.members[1] = msgspec.structs.replace(cluster.members[1], state=wire.MemberState.DOWN)
    got = cli("status n2")
    assert got.out.splitlines()[1].startswith("member n2  WAITING")
    assert rows(got.out)["reason"] == "n2 is waiting without data: its volume is empty"
    assert rows(got.out).keys().isdisjoint({"process", "connections"})


def test_a_waiting_node_that_is_no_member_is_explained(cli: Cli, cluster: FakeCluster) -> None:
    with FakeNode(lambda _: None) as node:
        node.wait_for_data("n4", "the leader has refused it", "add it")
        got = cli(f"status n4 -e {cluster.endpoints},{node.address}")
    assert (got.error, "the leader has refused it" in got.err) == ("E_NOT_FOUND", True)


def test_a_removed_node_that_still_runs_is_explained(cli: Cli, cluster: FakeCluster) -> None:
    """Its details have no data directory."""
    cluster.members.pop()
    got = cli("status n3")
    assert (got.error, got.advice, "was removed" in got.err) == ("E_NOT_FOUND", ["doctor"], True)


def test_a_member_is_named_in_three_ways_and_a_wrong_name_is_corrected(cli: Cli, cluster: FakeCluster) -> None:
    for which in ("n2", "2", cluster.nodes[2].address):
        assert cli(f"status {which} -o name").out == "n2\n"
    assert cli("status n22").error == "E_NOT_FOUND"
    assert cli("status n22 --watch").error == "E_NOT_FOUND"


def test_a_duration_after_watch_is_still_a_usage_error(cli: Cli) -> None:
    got = cli("status --watch 5s")
    assert (got.code, got.advice) == (2, ["status --watch=5s"])


def test_what_the_caller_may_not_read_is_left_out(cli: Cli, cluster: FakeCluster) -> None:
    denial = wire.Failed(0, wire.ErrorCode.DENIED, "not for this role")
    cluster.interfere = lambda _, request: denial if isinstance(request, wire.GetDetails | wire.GetEvents) else None
    got = cli("status n2")
    assert (got.code, list(rows(got.out))) == (0, ["address", "process", "log", "snapshot"])
    assert "were not checked: not for this role" in got.out
    assert "no finding" not in got.out


def test_the_next_step_reaches_the_same_cluster(cli: Cli, cluster: FakeCluster) -> None:
    cluster.members[1] = msgspec.structs.replace(cluster.members[1], drained=True)
    (finding,) = cli(f"status n2 -e {cluster.endpoints} -o json").json["findings"]
    assert finding["next"] == f"raftctl -e {cluster.endpoints} member undrain n2"


def test_a_bundle_gives_the_same_screen(cli: Cli, cluster: FakeCluster, tmp_path: Path) -> None:
    cluster.details = {2: describe("n2", clock_ms=0)}
    record(cluster, 2, "node.started", 5.0)
    assert cli(f"bundle create {tmp_path}/b.zip").code == 0
    assert cli(f"status n2 --bundle {tmp_path}/b.zip").out == cli("status n2").out


def test_a_second_reading_asks_only_for_new_events(cluster: FakeCluster) -> None:
    reader, events = EventReader(), [record(cluster, 2, "node.started", 5.0)]
    with Cluster(cluster.endpoints.split(","), Deadline(30)) as connection:
        view = fetch_view(connection)
        assert reader.read(connection, view) == [[], events, []]
        cluster.nodes[2].requests.clear()
        events.append(record(cluster, 2, "node.stopped", 1.0))
        assert reader.read(connection, view) == [[], events, []]
    assert cluster.nodes[2].requests[0].cursor == events[0].cursor
