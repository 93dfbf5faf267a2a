"""A command waits while a learner advances. Each refused promotion moves the clock by a fifth of the default limit."""

import time
from typing import Any

import pytest
from msgspec.structs import replace

from raftnode.client.deadline import Deadline
from raftnode.wire import client as wire
from raftnode.wire.codes import Refusal
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster, Reply

ADD = "member add n4 --address 127.0.0.1:8"
COMMIT = 1000
MIB = 1 << 20


def sent(*amounts: int, size: int = 100) -> list[dict[str, int]]:
    return [{"match_index": 0, "snapshot_sent": mib * MIB, "snapshot_bytes": size * MIB} for mib in amounts]


def lags(*entries: int) -> list[dict[str, int]]:
    return [{"match_index": COMMIT - lag} for lag in entries]


def writes(count: int, *, match: int, commit: int, bytes_gained: int | None = None) -> list[dict[str, int]]:
    """The learner gets 1 entry in each step, and the leader 10. Without `bytes_gained`, the leader reports no bytes."""
    reports = [{"match_index": match + step, "commit_index": commit + 10 * step} for step in range(count)]
    if bytes_gained is not None:
        for step, report in enumerate(reports):
            report["lag_bytes"] = MIB - step * bytes_gained
    return reports


NEARLY = [{"match_index": COMMIT - 1, "lag_bytes": 50}]
BURST = [{"match_index": COMMIT + 10 * step, "commit_index": 2 * COMMIT} for step in range(20)]
STEADY = sent(*range(1, 9)) + lags(*range(9, 1, -1))
STORIES = {
    "add": (ADD, STEADY, ""),
    "replace": ("member replace n3 n4 --address 127.0.0.1:8 --yes", STEADY, ""),
    "one restart": (ADD, lags(1) + sent(80) + STEADY, ""),
    "further than ever": (ADD, sent(2, 1, 2, 1, 2) + STEADY, ""),
    "never further": (ADD, sent(*[1, 2] * 15), "started a snapshot"),
    "slow load": (ADD, sent(*[99] * 9), ""),
    "explicit": (ADD + " --timeout 60s", STEADY, "still a learner after 60 s"),
    "stalled": (ADD, sent(*[5] * 20), "has not gained"),
    "constant lag": (ADD, lags(*[5, 6] * 10), "has not gained"),
    "large old entries": (ADD, writes(30, match=1, commit=COMMIT, bytes_gained=100), ""),
    "large old entries, older leader": (ADD, writes(30, match=1, commit=COMMIT), ""),
    "burst": (ADD, lags(1) + BURST, ""),
    "burst of large entries": (ADD, NEARLY + writes(30, match=COMMIT, commit=COMMIT + 50, bytes_gained=100), ""),
    "too slow": (ADD, writes(7, match=1, commit=COMMIT, bytes_gained=-100), "has not gained"),
    "too slow, older leader": (ADD, writes(10, match=COMMIT - 3, commit=COMMIT), "has not gained"),
    "endless bursts": (
        ADD,
        [{"match_index": COMMIT + step, "commit_index": COMMIT + 100 * (step // 3)} for step in range(25)],
        "has not gained",
    ),
    "ever larger snapshots": (ADD, [s for n in range(15) for s in sent(1, 50 + n, size=100 + n)], "started a snapshot"),
}


@pytest.mark.parametrize("story", STORIES)
def test_only_progress_extends_the_wait(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch, story: str
) -> None:
    command, reports, failure = STORIES[story]
    cluster.members = [*cluster.members, wire.MemberStatus(4, "n4", "127.0.0.1:8", "learner")]
    refusals = ticks = 0
    real_status, real_pause, real_clock = cluster.status, Deadline.pause, time.monotonic

    def status(node: int) -> wire.NodeStatus:
        found = real_status(node)
        if refusals == len(reports):
            return found
        report = dict(reports[refusals])
        commit_index = report.pop("commit_index", COMMIT)
        members = [replace(m, promotable=False, **report) if m.id == 4 else m for m in found.members]
        return replace(found, members=members, commit_index=commit_index)

    def refuse(node: int, request: Any) -> Reply | None:
        nonlocal refusals
        if not isinstance(request, wire.ChangeMembers) or refusals == len(reports):
            return None
        refusals += 1
        return wire.Failed(request.id, wire.ErrorCode.REFUSED, "behind", reason_code=Refusal.NOT_CAUGHT_UP.value)

    def pause(deadline: Deadline, seconds: float = 0.0) -> bool:
        nonlocal ticks
        ticks = refusals
        return real_pause(deadline, 0.0)

    monkeypatch.setattr(cluster, "status", status)
    monkeypatch.setattr(Deadline, "pause", pause)
    monkeypatch.setattr(time, "monotonic", lambda: real_clock() + 12 * ticks)
    cluster.interfere = refuse
    got = cli(command)
    assert got.code == (7 if failure else 0), got.err
    assert failure in got.err
