"""Which nodes and gateways get the remedies of `cluster up`."""

import fcntl
import os
from dataclasses import replace as replace_fields
from pathlib import Path

from raftctl.cluster.problems import Problem
from raftctl.diagnosis.remedies import Local, Manual, Step, Target, find_remedies
from raftctl.launcher.started_gateways import LocalGateway
from raftctl.local.cluster_files import load_cluster_file


def test_a_file_far_from_its_data_counts_once_cluster_up_has_used_it(tmp_path: Path) -> None:
    data_dir, path = tmp_path / "far/away/n1", tmp_path / "trial.toml"
    data_dir.mkdir(parents=True)
    node = 'id = 1\nname = "n1"\naddress = "127.0.0.1:1"\ndata_dir = "far/away/n1"\n'
    path.write_text(f'[cluster]\nname = "trial"\n[[node]]\n{node}')
    file = load_cluster_file(str(path))
    assert find_remedies(str(data_dir), is_embedded=False, cluster_file=file) == Manual()
    (data_dir / "raftnode.log").touch()
    assert find_remedies(str(data_dir), is_embedded=False, cluster_file=file) == Local(file)

    here = Target("n1", data_dir=str(data_dir))
    with (data_dir / "LOCK").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert Local(file).stop_removed(here).command == f"kill {os.getpid()}"
        remote = here._replace(on="n1")
        assert Local(file).stop_removed(remote) == Manual().stop_removed(remote)


def test_a_gateway_that_has_registered_from_another_host_is_not_the_local_one() -> None:
    gateway = LocalGateway("http://127.0.0.1:2379", "raftnode.log", None)
    urls = ["http://127.0.0.1:2400", "http://10.0.0.1:2379", "http://127.0.0.1", ""]
    assert [gateway.port_in(url) for url in urls] == [2400, None, None, None]


def local_commands(remedies, name, data_dir=""):
    node = Target(name, data_dir or f"demo/data/{name}")
    rejected = remedies.adapt(Problem("voter.rejected", name, "", "remove it", "by hand"))
    return [
        remedies.replace(name, "n9"),
        remedies.replace(name),
        remedies.replace_damaged(name),
        remedies.remove_unwanted(name),
        rejected.command,
        remedies.rebuild(node, "JOIN").command,
        remedies.stop_removed(node).command,
        remedies.rejoin_removed(node, ["by hand"]).instructions[0],
        *remedies.join(node, ["by hand"]),
    ]


def test_a_node_that_the_local_commands_take_gets_those_and_any_other_the_steps_by_hand(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert cli("cluster init demo").code == cli("cluster init other").code == 0
    local = Local(load_cluster_file("demo/cluster.toml"))
    replace, remove, add = "add demo --replace n2 --yes", "remove demo n2", "add demo n2"
    found = [text.partition("raftctl cluster ")[2] for text in local_commands(local, "n2", "demo/data/n2")]
    assert found == [replace, remove, replace, remove, replace, replace, remove, add, add]
    assert local.add_voter(Step("man")).command == "raftctl cluster add demo"
    learner = local.rebuild(Target("n2", "", kind="learner"), "JOIN")
    assert (learner.command, *learner.instructions) == (
        "raftctl cluster remove demo n2",
        "then add it again: raftctl cluster add demo n2 --learner",
    )

    assert local_commands(local, "n9") == local_commands(Manual(), "n9")
    assert local_commands(local, "n2", "elsewhere")[-4:] == local_commands(Manual(), "n2", "elsewhere")[-4:]
    os.replace("other/data/n2/identity.json", "demo/data/n2/identity.json")
    assert local_commands(local, "n2") == local_commands(Manual(), "n2")
    remote = Local(replace_fields(local.file, nodes=tuple(replace_fields(n, data_dir=None) for n in local.file.nodes)))
    assert local_commands(remote, "n1") == local_commands(Manual(), "n1")
    assert remote.add_voter(Step("man")) == Step("man")
