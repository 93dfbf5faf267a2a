"""Programs that run through a restore notice it, even if most of their endpoints are gone."""

import asyncio
import shutil
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftctl.recovery.dated_id import dated_id
from raftnode.client import AsyncClient, Client, NotTrusted, WrongCluster
from raftnode.client.connections.tls import TlsConfig
from tests.raftctl.conftest import Cli
from tests.support.certificates import authority
from tests.support.processes import READY_SECONDS, ProcessCluster, free_ports, python_module


def start_with_tls(cluster: ProcessCluster) -> None:
    authority().issue(cluster.data_dir("n1") / "tls", "raft://test/node/n1")
    (cluster.data_dir("n1") / "node.toml").write_text('[tls]\nmode = "required"\n')
    cluster.start()
    cluster.wait_leader()


def test_clients_with_few_rights_kv_watch_and_elect_report_a_restore(tmp_path: Path, cli: Cli) -> None:
    admin = authority().issue(tmp_path / "admin", "raft://test/client/admin?role=admin")
    limited = authority().issue(tmp_path / "limited", "raft://test/client/limited?role=writer&prefix=k")
    cluster = ProcessCluster(tmp_path, 1)
    cluster.trust = TlsConfig(admin)
    endpoints = ",".join([*cluster.endpoints, *(f"127.0.0.1:{port}" for port in free_ports(2))])
    target, backup = ["-e", endpoints, "--credentials", str(admin)], tmp_path / "backup.snap"
    with ExitStack() as stack:
        stack.callback(cluster.kill)
        start_with_tls(cluster)
        runner = stack.enter_context(asyncio.Runner())
        blocking = stack.enter_context(Client(endpoints, credentials=limited))
        in_loop = AsyncClient(endpoints, credentials=limited)
        stack.callback(lambda: runner.run(in_loop.close()))
        runner.run(in_loop.put("k", "v"))
        blocking.get("k")
        words = python_module("raftctl", "kv", "watch", "k", "--after", "0", *target)
        watch = stack.enter_context(subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True))
        stack.callback(watch.kill)
        assert watch.stdout.readline()
        words = python_module("raftctl", "elect", "leader", "--ttl", "6s", *target, "--", "sh", "-c", "echo ran")
        elect = stack.enter_context(subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True))
        stack.callback(elect.kill)
        assert elect.stdout.readline() == "ran\n"
        assert cli(f"snapshot save {backup}", *target).code == 0
        cluster.kill()
        shutil.rmtree(cluster.data_dir("n1"))
        file, new_id = cluster.cluster_file, dated_id(time.time())
        file.write_text(file.read_text().replace("[cluster]", f'[cluster]\nid = "{new_id}"'))
        assert cli(f"snapshot restore {backup} -f {file} --name n1").code == 0
        start_with_tls(cluster)

        for call in (lambda: blocking.get("k"), lambda: runner.run(in_loop.get("k"))):
            with pytest.raises(WrongCluster) as raised:
                call()
            assert raised.value.found == {("test", new_id): cluster.endpoints}
        assert f"--cluster-id {new_id}" in watch.communicate(timeout=READY_SECONDS)[1]
        assert watch.returncode == 2
        assert "was restored: start this command again" in elect.communicate(timeout=READY_SECONDS)[1]
        assert elect.returncode == 125
        with Client(endpoints, cluster_id=cluster.cluster_id) as stranger, pytest.raises(NotTrusted) as refused:
            stranger.get("k")
        assert new_id not in str(refused.value)
