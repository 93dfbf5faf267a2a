"""On a terminal, `doctor` shows a finding that several members share once, and each command once."""

from dataclasses import replace
from typing import Any

import pytest

from raftctl.cluster.fetch import NodeReport
from raftctl.cluster.health import build_view
from raftctl.cluster.member_state import Attempts
from raftctl.diagnosis.diagnose import diagnose
from raftctl.diagnosis.findings import Finding, Severity, find_large_files, fold_findings
from raftctl.diagnosis.node_directory import NodeProcess
from raftctl.diagnosis.shared import merge_shared
from raftnode.cli_common.advice import Advice, advise
from raftnode.wire.client import MemberState, MemberStatus, TlsStatus
from tests.raftctl.conftest import Cli, use_terminal
from tests.raftctl.facts import describe, find, healthy, make_view
from tests.support.fake_node import FakeCluster, make_status

DU = find_large_files("/var/lib/raftnode")


def found_with(**nodes: dict[str, Any]) -> list[Finding]:
    """Return the findings of a healthy cluster, except for these details of its nodes."""
    facts = healthy()
    changed = {name: NodeReport(describe(name, **fields)) for name, fields in nodes.items()}
    return diagnose(replace(facts, nodes={**facts.nodes, **changed}))


def shown(*findings: Finding) -> list[str]:
    return [" ".join(line.split()) for finding in merge_shared(findings) for line in finding.lines()]


def full(name: str, command: str = DU, on: str = "") -> Finding:
    text = f"{name} takes no entries: no space is left on its disk"
    return Finding(Severity.CRITICAL, "voter.full", name, text, command, on).shared("{} take no entries", "")


NO_QUORUM = Finding(Severity.CRITICAL, "quorum.lost", "", "0 voters are up and 2 are needed", DU, "n1")


def test_full_disks_are_one_finding_with_one_command(cluster: FakeCluster, cli: Cli, monkeypatch) -> None:
    """The count is that of the findings shown. A pipe, JSON and -o wide have one finding for each member."""
    find(monkeypatch, [*(full(name, on=name) for name in ("n1", "n2", "n3")), NO_QUORUM])
    piped = cli("doctor")
    assert (piped.out.count("du -axh"), "4 critical findings" in piped.err) == (4, True)
    use_terminal(monkeypatch)
    done = cli("doctor")
    assert (done.out.count("du -axh"), "2 critical findings" in done.err, done.code) == (1, True, piped.code)
    assert "n1, n2 and n3 take no entries" in done.out
    assert "on the machines of n1, n2 and n3 in turn" in done.out
    assert "next, on the machine of n1: as in the first finding" in done.out
    assert cli("doctor -o wide").out.count("du -axh") == len(cli("doctor -o json").json["findings"]) == 4


def test_figures_stay_with_their_members_even_if_details_are_folded() -> None:
    low = found_with(n1={"disk_free_bytes": 1 << 20}, n2={"disk_free_bytes": 2 << 20}, n3={"disk_free_bytes": 1 << 20})
    assert shown(*low)[:3] == [
        "warning the disks of n1, n2 and n3 are nearly full",
        "- n1 and n3: 1.0 MiB of 100.0 GiB left",
        "- n2: 2.0 MiB of 100.0 GiB left",
    ]
    (_, folded), after = fold_findings(merge_shared([NO_QUORUM, *low]), 80, 8)
    assert len(folded.lines(80)) == 3
    assert "the details of 1 warning folded" in after[0]


def test_different_commands_say_whose_they_are() -> None:
    waiting = {"waiting_settings": {"log.level": '"debug"'}}
    first, *steps = shown(*found_with(n1=waiting | {"process": 11}, n2=waiting | {"process": 12}, n3=waiting))
    assert first.startswith("warning n1, n2 and n3 are running with settings that differ from their files: log.")
    assert steps[-3:-1] == ["next, on the machine of n1: kill -HUP 11", "next, on the machine of n2: kill -HUP 12"]
    later = NO_QUORUM._replace(next="b", on="")
    assert shown(full("n1", "a"), full("n2", "b", "n3"), full("n4", ""), later)[1:] == [
        "next for n1: a",
        "next for n2, on the machine of n3: b",
        f"critical {later.text}",
        "next: as for n2 in the first finding",
    ]
    assert shown(full("n1", "a"), full("n2", "a", "n2"))[1] == "next, here and on the machine of n2 in turn: a"


def test_each_members_steps_keep_their_order_and_their_commands() -> None:
    own = [full(name, "")._replace(evidence=("save", advise("then", "tls node", name), "start")) for name in "ab"]
    (merged,) = merge_shared(own)
    assert merged.evidence == ("save", "a: then: raftctl tls node a", "b: then: raftctl tls node b", "start")
    assert isinstance(merged.evidence[1], Advice)


@pytest.mark.parametrize(
    "other",
    [
        full("n2")._replace(severity=Severity.WARNING),
        full("n2")._replace(code="learner.full"),
        full("n2").shared("{} have another problem"),
        full("n2").shared(""),
        full("n1"),
    ],
)
def test_only_the_same_finding_of_another_member_is_shared(other: Finding) -> None:
    assert [finding.text for finding in merge_shared([full("n1"), other])] == [full("n1").text, other.text]


def test_notes_alone_are_shared_too(cluster: FakeCluster, cli: Cli, monkeypatch) -> None:
    notes = [Finding(Severity.NOTE, "member.drained", n, f"{n} is drained", f"undrain {n}") for n in ("n1", "n2")]
    find(monkeypatch, [note.shared("{} are drained", "") for note in notes])
    assert cli("doctor").err == "note: n1 is drained: undrain n1\nnote: n2 is drained: undrain n2\n"
    use_terminal(monkeypatch)
    said = " ".join(cli("doctor").err.split())
    assert said.startswith("note: n1 and n2 are drained next for n1: undrain n1 next for n2: undrain n2")


def voter(node: int, state: MemberState | None = None, reason: str = "") -> MemberStatus:
    return MemberStatus(node, f"n{node}", f"10.0.0.{node}:1", "voter", state=state, reason=reason)


def test_three_full_disks_are_one_finding_whoever_reports_them() -> None:
    """The leader has not heard of the disk of n3, so only n3 reports it, in other words."""
    reasons = {node: f"n{node} takes no entries: no space is left on its disk" for node in (1, 2)}
    members = [*(voter(node, MemberState.FULL, reason) for node, reason in reasons.items()), voter(3, MemberState.DOWN)]
    statuses = [
        make_status(node, members, role=role, leader_id=1, storage_state="full", uptime_ms=60_000)
        for node, role in enumerate(("leader", "follower", "follower"), 1)
    ]
    found = merge_shared(diagnose(replace(healthy(), view=build_view(statuses))))
    assert [finding.code for finding in found] == ["voter.full", "quorum.lost", "tls.plain"]
    assert found[0].per_member == (*reasons.values(), "n3 is out of disk space")


def test_a_headline_is_true_of_all_its_members() -> None:
    members = [voter(node) for node in (1, 2, 3, 4)]
    first, second, third = (member.address for member in members[1:])
    failures = {first: "no route", second: "timeout", third: "refused"}
    attempts = Attempts(refused=[third], unreached=[first, second], failures=failures)
    view = build_view([make_status(1, members, role="follower", leader_id=None)], attempts)
    found = merge_shared(diagnose(replace(healthy(), view=view, failures=failures)))
    assert [(f.text, f.per_member) for f in found[:2]] == [
        ("n2 and n3 are down or partitioned", ("n2: no route", "n3: timeout")),
        ("n4 is down or listening on another address: refused", ()),
    ]


@pytest.mark.parametrize(
    ("pid", "is_stopped", "state"),
    [(7, False, "running, but do not answer: timeout"), (7, True, "down"), (None, False, "down: they are not running")],
)
def test_the_headline_of_local_members_has_the_state_of_their_processes(pid, is_stopped, state) -> None:
    members = [voter(node) for node in (1, 2, 3)]
    failures = {member.address: "timeout" for member in members[1:]}
    view = build_view([make_status(1, members, role="follower", leader_id=None)], Attempts(failures=failures))
    processes = {m.name: NodeProcess(m.name, m.id, "c", m.address, pid, is_stopped) for m in members[1:]}
    found = merge_shared(diagnose(replace(healthy(), view=view, failures=failures, processes=processes)))
    assert found[0].text == f"n2 and n3 are {state}"


def test_the_headline_of_an_ended_certificate_says_so() -> None:
    found = diagnose(replace(healthy(), view=make_view(tls=TlsStatus("required", "2020-01-01T00:00:00.000Z"))))
    assert found[0].headline.endswith("have expired")


def test_a_member_without_a_detail_keeps_its_whole_text() -> None:
    details = {"n1": None, "n2": "{a}", "n3": ""}
    (merged,) = merge_shared([full(name).shared("{} are full", detail) for name, detail in details.items()])
    assert (merged.text, merged.per_member) == ("n1, n2 and n3 are full", (full("n1").text, "n2: {a}"))
