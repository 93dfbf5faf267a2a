"""The boot line on real processes: what a waiting node answers, what stops a node, and the first write."""

import json
import math
import re
import shutil
import socket
import subprocess
from itertools import pairwise

import pytest
import tomli_w
from msgspec.structs import replace

from raftctl.main import run as raftctl
from raftnode.client import NotDone
from raftnode.client.connections.guard import load_tls_config
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.tls_path import tls_dir_of
from raftnode.daemon.boot.decision import Survey, decide
from raftnode.daemon.boot.witness import Witness
from raftnode.storage.data_dir import DataDir, format_data_dir, read_identity
from raftnode.wire.client import MemberAction
from tests.daemon.boot.helpers import http_status, raftnode_line
from tests.support.certificates import authority
from tests.support.processes import READY_SECONDS, free_ports
from tests.support.waiting import wait_until


def test_a_waiting_node_answers_with_tls_over_http_and_to_systemd_and_writes_nothing(site, tmp_path, monkeypatch):
    (port,) = free_ports(1)
    (tmp_path / "node.toml").write_text(f'[http]\nlisten = "127.0.0.1:{port}"\n')
    own = authority().issue(tmp_path / "tls", "raft://prod/node/n1")
    trust = load_tls_config(authority().issue(tmp_path / "admin", "raft://prod/client/admin?role=admin"))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")
        systemd.settimeout(READY_SECONDS)
        monkeypatch.setenv("NOTIFY_SOCKET", "@" + systemd.getsockname()[1:].decode())
        site.start("n1", "--credentials", own, "--config", tmp_path / "node.toml")
        assert systemd.recv(4096).startswith(b"READY=1\nWATCHDOG=1\nSTATUS=waiting")
    (said,) = wait_until(lambda: [said for said in site.ask("n1", trust).waiting.values() if said.reason])
    assert all(site.addresses[name] in said.reason for name in ("n2", "n3"))
    plain = site.ask("n1")
    assert (plain.waiting, plain.denial.code) == ({}, "tls_required")
    assert [http_status(port, path) for path in ("/livez", "/readyz", "/leader")] == [200, 503, 503]
    wait_until(lambda: site.objections("n1", trust) == [""])
    assert site.stop("n1") == 0
    reasons = re.findall(r"event=node.waiting (.*)", site.log("n1"))
    assert (reasons != [], any(one == other for one, other in pairwise(reasons))) == (True, False)
    assert not (tmp_path / "n1").exists()


def test_a_waiting_node_reads_its_file_again_and_survives_an_invalid_one(site):
    site.write_file(id="exists")
    for name in site.addresses:
        site.start(name)
    wait_until(lambda: all("raftnode format" in site.log(name) for name in site.addresses))
    site.file.write_text("[cluster")
    wait_until(lambda: site.objections("n2") == ["cannot use its files"])
    site.write_file()
    wait_until(lambda: all(map(site.status, site.addresses)))
    with site.client() as client:
        client.put("greeting", "hello")
    assert set(site.kinds().values()) == {"voter"}
    assert read_identity(site.path / "n2").cluster_id in site.log("n1").partition("cluster.formed")[2].splitlines()[0]


def test_a_new_cluster_takes_no_write_until_each_voter_has_joined_or_left_the_file(site, tmp_path):
    """The founder's directory is that of a node which has crashed right after its decision."""
    file = ClusterFile.load_for_boot(site.file)
    answers = {node.address: Witness(node.name, "run", 0.0).answer(file, math.inf) for node in file.nodes}
    step = decide(file, answers[site.addresses["n1"]], Survey(waiting=answers), rejoin=False)
    identity = {"cluster_id": "new", "cluster_name": "prod", "node_id": 1, "node_name": "n1", "capacity": "voter"}
    format_data_dir(tmp_path / "n1", address=site.addresses["n1"], configuration=step.configuration, **identity)
    (port,) = free_ports(1)
    (tmp_path / "n1" / "node.toml").write_text(f'[http]\nlisten = "127.0.0.1:{port}"\n')
    site.start("n1")
    site.start("n2")
    wait_until(lambda: (status := site.status("n1")) and status.awaited_voters == ("n3",))
    with site.client(timeout=1) as client, pytest.raises(NotDone):
        client.put("greeting", "hello")
    assert http_status(port, "/readyz") == 503

    site.write_file(["n1", "n2"])
    with site.client() as client:
        client.put("greeting", "hello")
        site.write_file()
        for name in ("n1", "n2"):
            site.stop(name)
            site.start(name)
        wait_until(lambda: site.status("n1"))
        client.put("greeting", "again")


def test_only_the_names_and_the_id_in_the_file_stop_a_node_with_data(site, tmp_path):
    node = {"id": 1, "name": "n1", "address": site.addresses["n1"], "data_dir": "n1"}
    site.file.write_text(tomli_w.dumps({"cluster": {"name": "prod"}, "node": [node]}))
    subprocess.run(raftnode_line("format", "--cluster-file", str(site.file), "--name", "n1"), check=True)
    cluster_id = read_identity(tmp_path / "n1").cluster_id
    for name, cluster in (("n2", {}), ("n1", {"id": "other"}), ("n1", {"name": "test", "typo": 1})):
        site.write_file(**cluster)
        site.start(name, "--data-dir", tmp_path / "n1")
        assert (site.end(name), "E_DATA_DIR" in site.log(name)) == (8, True)

    site.write_file(["n2", "n3"], id=cluster_id)
    without_it = site.file.read_text()
    for text, is_unusable in ((without_it, False), (without_it + "\n[typo]\n", True), ("[cluster", True)):
        site.file.write_text(text)
        site.start("n1", "--data-dir", tmp_path / "n1")
        wait_until(lambda: site.status("n1"))
        assert (site.stop("n1"), "cluster.file_unusable" in site.log("n1")) == (0, is_unusable)


@pytest.mark.parametrize("damage", ["identity.json", "boots.json", "wal", "link"])
def test_a_damaged_directory_is_not_taken_for_an_empty_one(site, tmp_path, damage):
    if damage == "link":
        (tmp_path / "n1").symlink_to(tmp_path / "unmounted")
    else:
        (tmp_path / "n1").mkdir()
        (tmp_path / "n1" / damage).write_text("damaged")
    site.start("n1", "--rejoin")
    assert (site.end("n1") in (1, 8), "E_DATA_DIR" in site.log("n1")) == (True, True)


def test_credentials_without_files_are_refused(site, tmp_path):
    """A node at a loopback address would otherwise run without TLS."""
    site.start("n1", "--credentials", tmp_path / "missing")
    assert (site.end("n1"), "E_TLS_FILES" in site.log("n1")) == (2, True)


def test_a_waiting_node_keeps_tls_when_its_credentials_vanish(site, tmp_path):
    """At a loopback address, it would otherwise form or join a cluster without TLS."""
    own = authority().issue(tmp_path / "tls", "raft://prod/node/n1")
    trust = load_tls_config(authority().issue(tmp_path / "admin", "raft://prod/client/admin?role=admin"))
    site.start("n1", "--credentials", own)
    wait_until(lambda: site.objections("n1", trust))
    own.rename(tmp_path / "unmounted")
    wait_until(lambda: site.objections("n1") or site.objections("n1", trust) == ["cannot use its files"])
    assert site.objections("n1") == []
    (tmp_path / "unmounted").rename(own)
    wait_until(lambda: site.objections("n1", trust) == [""])


def test_a_start_without_the_credentials_of_the_last_one_keeps_tls(site, tmp_path):
    """doctor advises such a start, and the node's address is a loopback address."""
    for name in site.addresses:
        site.start(name, "--credentials", authority().issue(tmp_path / f"tls-{name}", f"raft://prod/node/{name}"))
    wait_until(lambda: tls_dir_of(tmp_path / "n1") == tmp_path / "tls-n1")
    site.stop("n1")
    site.processes["n1"] = subprocess.Popen(raftnode_line("run", "--data-dir", str(tmp_path / "n1")))
    wait_until(lambda: site.ask("n1").denial or site.status("n1"))
    assert site.ask("n1").denial.code == "tls_required"


def test_doctor_and_reload_find_a_waiting_node_by_its_directory(site, tmp_path, capsys):
    (tmp_path / "n1").mkdir()
    site.start("n1")
    wait_until(lambda: "node.waiting" in site.log("n1"))
    reload = raftnode_line("config", "reload", "--data-dir", str(tmp_path / "n1"))
    wait_until(lambda: subprocess.run(reload).returncode == 0)
    assert raftctl(["doctor", "--data-dir", str(tmp_path / "n1"), "-o", "json"]) == 3
    (finding,) = json.loads(capsys.readouterr().out)["findings"]
    assert (finding["code"], site.addresses["n2"] in finding["text"]) == ("node.waiting", True)


def test_a_member_runs_when_its_volume_is_mounted_late(site, tmp_path):
    site.form()
    before = read_identity(tmp_path / "n3").node_id
    site.stop("n3")
    (tmp_path / "n3").rename(tmp_path / "volume")
    site.start("n3")
    wait_until(lambda: "mount its volume" in site.log("n3"))
    (tmp_path / "volume").rename(tmp_path / "n3")
    assert wait_until(lambda: site.status("n3")).node_id == before


def test_a_node_remembers_a_member_that_has_only_dialed_it(site, tmp_path):
    """Its outdated file lists no node with data, so no survey shows the cluster."""
    site.form()
    site.stop("n2")
    site.stop("n3")
    (tmp_path / "n3").rename(tmp_path / "volume")
    site.write_file(["n2", "n3"])
    site.start("n3")
    wait_until(lambda: "is being dialed" in "".join(site.objections("n3")))
    site.stop("n1")
    wait_until(lambda: "until it is restarted" in "".join(site.objections("n3")))


def test_a_demoted_member_stays_a_learner_even_if_it_has_not_recorded_its_vote(site, tmp_path):
    site.form()
    site.stop("n3")
    data_dir = DataDir.open(tmp_path / "n3")
    data_dir._rewrite(replace(data_dir.identity, wants_vote=True))
    data_dir.close()
    site.change(MemberAction.DEMOTE, "n3")
    site.start("n3")
    wait_until(lambda: not read_identity(tmp_path / "n3").wants_vote)
    assert site.kinds()["n3"] == "learner"


def test_a_removed_member_exits_and_keeps_its_data_also_with_rejoin(site, tmp_path):
    site.form()
    identity = read_identity(tmp_path / "n3")
    site.change(MemberAction.REMOVE, "n3")
    assert site.end("n3") == 6
    site.start("n3", "--rejoin")
    assert (site.end("n3"), "E_MEMBER_REMOVED" in site.log("n3"), "node.starting" in site.log("n3")) == (6, True, False)
    assert (read_identity(tmp_path / "n3").instance_id, sorted(site.kinds())) == (identity.instance_id, ["n1", "n2"])
    shutil.rmtree(tmp_path / "n3")
    site.start("n3")
    wait_until(lambda: site.kinds().get("n3") == "voter")
