"""A revision belongs to one cluster, so a stream never silently continues with it in another."""

import pytest
from msgspec.structs import replace

from raftctl.store.watch_state import StateFile
from raftnode.cli_common.errors import ConflictError
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.client.errors import WrongCluster
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import apply


@pytest.mark.parametrize("options", ["", "--once", "--state state"])
def test_a_revision_that_the_leader_has_not_reached_is_refused(cluster, cli: Cli, tmp_path, monkeypatch, options):
    monkeypatch.chdir(tmp_path)
    apply(cluster, kv.Put(b"k", b"1"))
    got = cli(f"kv watch --after 2 {options}")
    assert (got.code, "no revision 2 yet" in got.err, "the newest is 1" in got.err) == (2, True, True)
    assert not (tmp_path / "state").exists()


def test_a_lagging_follower_is_no_proof(cluster, cli: Cli):
    apply(cluster, kv.Put(b"k", b"1"), kv.Put(b"k", b"2"))
    behind = wire.ReadResult(0, 0, kv.encode(kv.ListResult([], False, 0)))
    cluster.interfere = lambda _, asked: (
        behind if getattr(asked, "consistency", None) is wire.Consistency.LOCAL else None
    )
    assert [line["value"] for line in cli("kv watch --after 1 --once").lines] == ["2"]


@pytest.mark.parametrize(
    ("line", "position", "resume"),
    [
        ("kv watch", 2, "kv watch --after 2 --cluster-id new"),
        ("log tail -f --from 3", 3, "log tail --follow --from 3 --cluster-id new"),
    ],
)
@pytest.mark.parametrize("restored", ["never", "there", "above", "above, beside another"])
def test_a_stream_resumes_only_in_a_cluster_that_reports_the_gap(
    cluster, cli: Cli, monkeypatch, line, position, resume, restored
):
    apply(cluster, kv.Put(b"k", b"1"), kv.Put(b"k", b"2"))
    index = {"never": 0, "there": position}.get(restored, position + 1)
    statuses = [replace(cluster.status(1), cluster_id="new", restored_index=index)]
    if "another" in restored:
        statuses.append(replace(cluster.status(2), cluster_id="other"))
    attempt = Dispatcher._attempt

    def call(self, address, request, *arguments):
        if getattr(request, "wait_ms", 0):
            found = {("demo", status.cluster_id): [status.address] for status in statuses}
            raise WrongCluster("c0ffee", found, "another cluster", statuses)
        return attempt(self, address, request, *arguments)

    monkeypatch.setattr(Dispatcher, "_attempt", call)
    got = cli(line)
    assert (got.code, got.advice) == (2, [resume] if restored == "above" else ["config explain"])


@pytest.mark.parametrize(("restored", "lost_before"), [(5, 9), (9, 5)])
def test_the_state_of_a_former_cluster_needs_a_gap_after_its_revision(tmp_path, restored, lost_before):
    path = str(tmp_path / "state")
    StateFile(path, "old", b"").save(4)
    assert StateFile(path, "new", b"", restored).load(9, lost_before) == 4
    StateFile(path, "old", b"").save(5)
    with pytest.raises(ConflictError):
        StateFile(path, "new", b"", restored).load(9, lost_before)
