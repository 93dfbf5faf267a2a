"""raftctl snapshot rehearse beside a real node."""

import os
import tempfile
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from raftctl.commands.snapshot import rehearse
from raftctl.launcher.processes import Child
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import flip
from tests.support.processes import running_cluster


def test_a_backup_is_rehearsed_and_leaves_nothing(tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """Save, write on, rehearse; then with Ctrl-C while the new node starts, and with a damaged file."""
    scratch = tmp_path / "scratch"
    scratch.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(scratch))
    file = tmp_path / "backup.snap"
    with running_cluster(tmp_path, size=1) as cluster:
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", cluster.endpoints[0])
        for key in ("a", "b", "c"):
            assert cli(f"kv put {key} 1").code == 0
        assert "raftnode_backup_time_seconds" not in cli("metrics").out
        saved = cli(f"snapshot save {file} -o json").json
        (event,) = cli("events list --type snapshot.saved -o json").json["events"]
        assert event["data"]["index"] == saved["index"]
        (metric,) = (line for line in cli("metrics").out.splitlines() if line.startswith("raftnode_backup_time"))
        assert float(metric.split()[-1]) == datetime.fromisoformat(event["ts"]).timestamp()
        assert " has no newer entries; " in cli(f"snapshot rehearse {file}").out
        assert cli("kv put b 2").code == 0
        end = cli("status -o json").json["members"][0]["commit_index"]
        record = cli(f"snapshot rehearse {file} -o json").json
        assert (record["ok"], record["sha256"], record["keys"]["count"]) == (True, saved["sha256"], 3)
        assert (record["live"]["entries_behind"], record["live"]["keys_changed"]) == (end - saved["index"], 1)
        assert record["live"]["keys"]["sha256"] == cli("cluster verify -o json").json["keys"]["sha256"]
        assert list(scratch.iterdir()) == []
    assert cli(f"snapshot rehearse {file}").code == 4
    late = cli(f"snapshot rehearse {file} --no-compare --timeout 10ms")
    assert (late.code, "it was stopped, and its directory removed" in late.err) == (7, True)
    interrupt_the_start(cli, file, monkeypatch)
    flip(file, file.stat().st_size // 2)
    assert cli(f"snapshot rehearse {file} --no-compare").code == 3
    assert list(scratch.iterdir()) == []


def interrupt_the_start(cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Have Ctrl-C come when the new node runs: it must be gone afterwards."""
    started: list[int] = []

    def interrupt(_nodes: Any, _id: str, children: Sequence[Child], *_: Any) -> None:
        started.extend(child.pid for child in children)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(rehearse, "wait_for_answers", interrupt)
        assert cli(f"snapshot rehearse {file} --no-compare").code == 130
    (pid,) = started
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)
