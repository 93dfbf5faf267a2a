"""Which errors end raftctl elect and raftctl lock while they wait, and which ones they wait out."""

from collections.abc import Iterator

import pytest

from raftnode.cli_common.errors import CommandError, Unreachable
from raftnode.wire import client as wire
from raftnode.wire.codes import Refusal
from tests.raftctl.conftest import Cli
from tests.raftctl.locks.support import DENIED, FULL, refuse_writes, take
from tests.support.fake_node import FakeCluster

BROKEN = wire.Failed(0, wire.ErrorCode.INTERNAL, "broken")
NO_SESSION = wire.Failed(0, wire.ErrorCode.SESSION_EXPIRED, "the session is not known")
NOT_UP = wire.Failed(0, wire.ErrorCode.REFUSED, "n3 has not been up: start it", reason_code=Refusal.UNKNOWN_MEMBER)
TOO_OLD = wire.Failed(0, wire.ErrorCode.REFUSED, "n3 is too old: upgrade it", reason_code=Refusal.OLD_MEMBER)


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    """Scripted nodes with locks, and commands that hardly rest after an error."""
    monkeypatch.setattr("raftctl.locks.acquiring.LOCK_RETRY_S", 0.01)
    with FakeCluster(level=2) as nodes:
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", nodes.endpoints)
        yield nodes


@pytest.mark.parametrize("refusal", [FULL, BROKEN, NO_SESSION, NOT_UP], ids=lambda refusal: refusal.code.value)
def test_a_candidate_waits_out_a_temporary_error(cluster: FakeCluster, cli: Cli, refusal: wire.Failed) -> None:
    """It says so once. Wrong credentials still end it, because the cluster has not accepted any request yet."""
    refuse_writes(cluster, *[refusal] * 4, DENIED)
    result = cli("elect k -- true")
    assert (result.code, result.err.count("waiting for k: ")) == (125, 1)
    assert "[E_DENIED, exit 125]" in result.err


@pytest.mark.parametrize(("command", "refusal"), [("elect", TOO_OLD), ("lock", FULL), ("lock", NOT_UP)])
def test_a_first_refusal_can_end_the_command(
    cluster: FakeCluster, cli: Cli, command: str, refusal: wire.Failed
) -> None:
    refuse_writes(cluster, refusal, DENIED)
    result = cli(f"{command} k -- true")
    assert (result.code, result.error) == (125, "E_NO_SPACE" if refusal is FULL else "E_REFUSED")


def test_wait_bounds_a_candidate_whose_cluster_has_a_full_disk(cluster: FakeCluster, cli: Cli) -> None:
    """--busy-exit must not hide that."""
    cluster.interfere = lambda _node, request: FULL if isinstance(request, wire.Write) else None
    result = cli("elect k --wait 0.1s --busy-exit 0 -- true")
    assert result.code == 125
    assert "[E_NO_SPACE, exit 125]" in result.err


def test_wait_bounds_a_candidate_without_a_cluster(cluster: FakeCluster, cli: Cli) -> None:
    for node in cluster.nodes:
        cluster.stop(node)
    result = cli("elect k --wait 0.1s -- true")
    assert result.code == 125
    assert "[E_UNREACHABLE, exit 125]" in result.err


def test_a_standby_reports_an_outage_and_its_end(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing that it waits for fails, so it has to check."""
    monkeypatch.setattr("raftctl.locks.acquiring.NOTE_S", 0.01)
    monkeypatch.setattr("raftctl.locks.acquiring.CHECK_S", 0.01)
    down = Unreachable("no node answers", "refused", "start them")
    results = [None, down, down, None, None]

    def outage(*_: object) -> CommandError | None:
        if not results:
            raise KeyboardInterrupt
        return results.pop(0)

    monkeypatch.setattr("raftctl.locks.acquiring.outage", outage)
    take(cluster, b"h2", b"k")
    assert cli("elect k -- true").err.splitlines() == [
        "waiting for k: no node answers  [E_UNREACHABLE]",
        "  refused",
        "  start them",
        "the cluster is available; this host waits for k, held by h2",
        "interrupted",
    ]
