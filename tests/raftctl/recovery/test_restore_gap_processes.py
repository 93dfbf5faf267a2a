"""After a restore, every revision of the former cluster counts as compacted."""

import shutil
import time
from contextlib import ExitStack, closing
from itertools import islice
from pathlib import Path

import pytest

from raftctl.recovery.dated_id import dated_id
from raftnode.client import Client, Compacted, Gap, WrongCluster
from raftnode.wire import kv
from tests.raftctl.conftest import Cli
from tests.support.processes import running_cluster


@pytest.mark.parametrize(("is_dated", "ttl"), [(True, None), (False, 600)])
def test_a_watch_from_the_former_cluster_reports_one_gap(
    tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch, is_dated: bool, ttl: int | None
) -> None:
    """It went on as if nothing had happened, so its caller kept keys that the restore had removed."""
    backup, resume = tmp_path / "backup.snap", f"kv watch k --once --state {tmp_path}/state"
    with running_cluster(tmp_path, 1) as cluster, ExitStack() as stack:
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", cluster.endpoints[0])
        former = stack.enter_context(Client(cluster.endpoints))
        former.put("kept", "v", ttl=ttl)
        assert cli(f"snapshot save {backup}").code == 0
        seen = former.put("k/lost", "v").revision
        running = stack.enter_context(former.watch("k", after=seen))
        mirror = stack.enter_context(former.mirror("k"))
        assert cli(resume).code == 0
        cluster.kill()
        shutil.rmtree(cluster.data_dir("n1"))
        file = cluster.cluster_file
        cluster_id, skip = (dated_id(time.time()), 0) if is_dated else ("undated", 2**40)
        file.write_text(file.read_text().replace("[cluster]", f'[cluster]\nid = "{cluster_id}"'))
        record = cli(f"snapshot restore {backup} -f {file} --name n1 --skip-indexes {skip} -o json").json
        restored = record["first_log_index"] - 1
        gap = [(seen + 1, restored)]

        def gaps(command: str) -> list[tuple[int, int]]:
            outcome = cli(command)
            assert outcome.code == 0
            return [(line["from"], line["to"]) for line in outcome.lines]

        # The second start is from a snapshot that the new cluster took before its first write.
        for _ in range(2):
            cluster.kill()
            cluster.start()
            cluster.wait_leader()
            assert gaps(f"kv watch k --once --after {seen}") == gap
            assert gaps(f"kv watch k --once --after {restored}") == []
            assert cli("snapshot trigger").code == 0
        with pytest.raises(WrongCluster):
            next(running)
        cluster.wait_for("the mirror fails", lambda _: isinstance(mirror.failure, WrongCluster))
        cluster.add_voter("n2")
        cluster.raftctl("member", "transfer", "n2")
        assert [gaps(resume), gaps(resume)] == [gap, []]

        with Client(cluster.endpoints) as client, closing(client.watch("k", after=seen)) as watch:
            written = client.put("k/new", "v").revision
            assert list(islice(watch, 2)) == [Gap(seen, restored), kv.Change(written, b"k/new", b"v")]
            assert [item.key for item in client.list("k", revision=restored)] == [b"kept"]
            with pytest.raises(Compacted):
                list(client.list("k", revision=seen))
