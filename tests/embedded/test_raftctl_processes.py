"""raftctl on a cluster of programs with embedded nodes. Most tests share one cluster."""

import json
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftctl.recovery.dated_id import dated_id
from raftnode.cli_common.errors import EXIT_CONFLICT
from raftnode.client.connections.tls import TlsConfig
from tests.embedded.nodes import address
from tests.embedded.programs import Programs, running_programs
from tests.support.certificates import authority
from tests.support.processes import PATIENT, python_module


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Programs]:
    with running_programs(tmp_path_factory.mktemp("embedded"), settings=PATIENT) as cluster:
        cluster.call("n1", "incr", "visits", 2)
        yield cluster


def record(cluster: Programs, *words: str) -> Any:
    done = cluster.raftctl(*words, "-o", "json", check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def test_status_top_and_doctor_find_a_healthy_cluster(cluster: Programs) -> None:
    cluster.wait_caught_up()
    assert record(cluster, "status")["health"] == "healthy"
    assert cluster.wait_leader() in cluster.raftctl("top", "--count", "1", "-o", "table").stdout
    codes = {finding["code"] for finding in record(cluster, "doctor")["findings"]}
    assert not {code for code in codes if code.startswith(("voter.", "settings.", "node."))}


def test_log_tail_shows_the_commands_and_events_show_the_election(cluster: Programs) -> None:
    assert 'incr "visits" 2' in cluster.raftctl("log", "tail", "-o", "table").stdout
    assert "leader." in cluster.raftctl("events", "list").stdout


def test_cluster_verify_compares_the_machines(cluster: Programs) -> None:
    done = cluster.raftctl("cluster", "verify", check=False)
    assert done.returncode == 0, done
    assert "3 of 3 members are checked and equal" in done.stdout


@pytest.mark.parametrize("words", ["put k v", "get k", "list"])
def test_kv_is_refused(cluster: Programs, words: str) -> None:
    done = cluster.raftctl("kv", *words.split(), check=False)
    assert done.returncode != 0
    assert "the machine Registers" in done.stderr


def test_a_saved_snapshot_is_restored_for_the_program_only(cluster: Programs, tmp_path: Path) -> None:
    cluster.raftctl("snapshot", "save", str(tmp_path / "backup.snap"))
    restored = Programs(tmp_path, size=1)
    restored.data_dir("n1").rename(tmp_path / "unused")
    new_id = f'[cluster]\nid = "{dated_id(time.time())}"'
    restored.cluster_file.write_text(restored.cluster_file.read_text().replace("[cluster]", new_id))
    restore = ["snapshot", "restore", str(tmp_path / "backup.snap"), "-f", str(restored.cluster_file), "--name=n1"]
    assert "start the program of Registers" in cluster.raftctl(*restore).stderr
    run = python_module("raftnode", "run", "--data-dir", str(restored.data_dir("n1")))
    done = subprocess.run(run, capture_output=True, text=True, timeout=60)
    assert done.returncode == EXIT_CONFLICT
    assert "the machine Registers version 1, and this program has the key-value store" in done.stderr
    try:
        restored.start()
        assert restored.call("n1", "incr", "visits") == 3
        assert restored.stop("n1") == 0
    finally:
        restored.kill()


def test_the_advice_for_a_node_that_is_down_names_the_program(cluster: Programs) -> None:
    down = next(name for name in cluster.names if name != cluster.wait_leader())
    cluster.stop(down)
    for words in (["doctor"], ["doctor", "--data-dir", str(cluster.data_dir(down))]):
        found = json.dumps(record(cluster, *words))
        assert ("raftnode run" in found, "the program that embeds the node" in found) == (False, True), found
    cluster.start(down)
    cluster.wait_follows(down)
    said = cluster.raftctl("member", "replace", down, "late", "--address", address(), "--no-wait", "--yes").stderr
    assert ("raftnode run" in said, 'Node(..., name="late", join="' in said) == (False, True), said
    cluster.raftctl("member", "remove", "late", "--yes")


def test_members_are_added_and_replaced(cluster: Programs) -> None:
    cluster.start_joining("n4")
    cluster.raftctl("member", "add", "n4", "--address", cluster.addresses["n4"])
    # `raftnode join` makes a directory for a program, too.
    cluster.join("n5")
    cluster.start("n5")
    cluster.raftctl("member", "replace", "n4", "n5", "--address", cluster.addresses["n5"], "--yes")
    assert cluster.stop("n4") == 0
    del cluster.addresses["n4"]
    members = cluster.statuses()[cluster.wait_leader()].members
    assert {member.name: member.kind for member in members} == dict.fromkeys(("n1", "n2", "n3", "n5"), "voter")
    assert cluster.call("n5", "read", "visits") == "2"


def test_cluster_verify_finds_machines_that_differ_or_cannot_be_saved(tmp_path: Path) -> None:
    with running_programs(tmp_path, size=2) as cluster:
        cluster.call("n1", "diverge")
        done = cluster.raftctl("cluster", "verify", check=False)
        assert ("E_DIFFERENT" in done.stderr, "may not be deterministic" in done.stderr) == (True, True), done
        cluster.call("n1", "spoil")
        said = cluster.raftctl("cluster", "verify", check=False).stderr
        assert ("E_UNCHECKED" in said, "the field values" in said, "has stored" in said) == (True, True, False), said
        assert "storage.damaged" not in cluster.raftctl("events", "list").stdout


def test_with_credentials_a_follower_forwards_calls_and_raftctl_needs_a_certificate(tmp_path: Path) -> None:
    cluster = Programs(tmp_path, size=2)
    admin = authority().issue(tmp_path / "admin", "raft://test/client/admin?role=admin")
    cluster.trust = TlsConfig(admin)

    def credentials(name: str) -> list[str]:
        return ["--credentials", str(authority().issue(tmp_path / f"tls-{name}", f"raft://test/node/{name}"))]

    try:
        for name in cluster.names:
            cluster.start(name, program=credentials(name))
        assert [cluster.call(name, "incr", "x") for name in cluster.names] == [1, 2]
        cluster.start("n3", program=[*credentials("n3"), "--join", cluster.endpoints[0], "--address", address()])
        assert cluster.call("n3", "read", "x") == "2"
        assert cluster.raftctl("status", check=False).returncode != 0
        assert 'incr "x"' in cluster.raftctl("log", "tail", "-o", "table", "--credentials", str(admin)).stdout
    finally:
        cluster.kill()
