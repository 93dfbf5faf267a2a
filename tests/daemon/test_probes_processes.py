"""What real nodes tell load balancers, schedulers and Prometheus."""

import signal
import socket
import urllib.error
import urllib.request
from pathlib import Path

import pytest
import tomli_w
from prometheus_client.parser import text_string_to_metric_families

from raftnode.client.deadline import Deadline
from tests.support.processes import READY_SECONDS, ProcessCluster, free_ports


def get(port: int, target: str) -> tuple[int, str]:
    """Return the status and the text; 0 and "": nobody answers."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{target}", timeout=10) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()
    except urllib.error.URLError, ConnectionResetError:
        # The second: the port was closed before the call was accepted.
        return 0, ""


def test_probes_follow_the_leader_and_metrics_name_every_figure(tmp_path: Path) -> None:
    cluster = ProcessCluster(tmp_path, 3)
    ports = dict(zip(cluster.names, free_ports(3), strict=True))
    for name, port in ports.items():
        settings = {"http": {"listen": f"127.0.0.1:{port}"}}
        (cluster.data_dir(name) / "node.toml").write_text(tomli_w.dumps(settings))
    try:
        cluster.start()
        leader = cluster.wait_leader()
        cluster.raftctl("kv", "put", "a", "1")
        cluster.wait_caught_up()
        follower, other = (name for name in cluster.names if name != leader)
        assert {name: get(port, "/leader")[0] for name, port in ports.items()} == {
            leader: 200,
            follower: 503,
            other: 503,
        }
        assert get(ports[follower], "/leader")[1] == f"{leader} leads\n"
        assert [get(port, "/readyz?lag=0")[0] for port in ports.values()] == [200] * 3
        assert [get(ports[leader], target)[0] for target in ("/livez", "/readyz?lag=x", "/readyz?a=1", "/", "//[")] == [
            200,
            400,
            400,
            404,
            400,
        ]
        found = {family.name: family for family in text_string_to_metric_families(get(ports[leader], "/metrics")[1])}
        assert all(family.samples for family in found.values())
        assert {sample.labels["node"] for family in found.values() for sample in family.samples} == {leader}
        assert found["raftnode_elections_won"].samples[0].value == 1
        assert {sample.labels["member"] for sample in found["raftnode_member_lag_entries"].samples} == {follower, other}

        cluster.kill(leader)
        deadline = Deadline(3.0)
        while not any(get(ports[name], "/leader")[0] == 200 for name in (follower, other)):
            assert deadline.pause(), "no /leader answers 200 within 3 s"
        cluster.kill(other)
        deadline = Deadline(10.0)
        while get(ports[follower], "/readyz") != (503, "the node knows no leader\n"):
            assert deadline.pause(), "a node without a majority is ready"
        assert get(ports[follower], "/livez")[0] == 200
    finally:
        cluster.kill()


def test_a_reload_moves_the_port_and_changes_the_snapshots_and_systemd_is_told(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(READY_SECONDS)
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))

        def told(first: str) -> str:
            """Return the next message that begins so."""
            while not (message := systemd.recv(4096).decode()).startswith(first):
                pass
            return message

        old, new = free_ports(2)
        cluster = ProcessCluster(tmp_path, 1, {"http": {"listen": f"127.0.0.1:{old}"}})
        settings = cluster.data_dir("n1") / "node.toml"
        try:
            cluster.start()
            assert "WATCHDOG=1\nSTATUS=" in told("READY=1")
            cluster.wait_leader()
            assert get(old, "/livez")[0] == 200

            settings.write_text(f'[http]\nlisten = "127.0.0.1:{new}"\n[snapshot]\nentries = 5\n')
            cluster.signal("n1", signal.SIGHUP)
            assert "MONOTONIC_USEC=" in told("RELOADING=1")
            told("READY=1")
            cluster.wait_for(
                "it answers at the new port only", lambda _: (get(old, "/")[0], get(new, "/")[0]) == (0, 404)
            )
            cluster.raftctl("kv", "put", "a", "1")
            cluster.raftctl("kv", "put", "b", "1")
            cluster.wait_for("a snapshot after 5 entries", lambda found: found["n1"].snapshot_index == 5)

            settings.write_text('[http]\nlisten = "192.0.2.1:80"\n')
            cluster.signal("n1", signal.SIGHUP)
            cluster.wait_for("it says why", lambda _: "event=http.refused" in cluster.log_text("n1"))
            assert "set http.listen" in cluster.statuses()["n1"].reload_failures[0]
            assert get(new, "/livez")[0] == 200
            assert cluster.stop("n1") == 0
            told("STOPPING=1")
        finally:
            cluster.kill()
