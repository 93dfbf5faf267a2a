"""Which nodes and gateways get the remedies of `cluster up`."""

import fcntl
import os
from pathlib import Path

from raftctl.diagnosis.local_gateways import LocalGateway
from raftctl.diagnosis.remedies import Local, Manual, Target, find_remedies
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
