"""Real nodes of the boot line that join a running cluster, and what the probes and commands say about them."""

import os
import shutil
import subprocess

from raftctl.main import run as raftctl
from tests.daemon.boot.helpers import http_status
from tests.support.processes import READY_SECONDS, free_ports, python_module
from tests.support.waiting import wait_until


def ask(site, *words):
    return raftctl([*words, "-e", ",".join(site.addresses.values())])


def join_state(site, name):
    status = site.status(name)
    return status and status.joining and status.joining.state


def test_a_node_without_its_vote_is_not_ready_and_asks_only_while_its_file_gives_it_one(site, tmp_path, capsys):
    site.form()
    with site.client() as client:
        for key in "abc":
            client.put(key, os.urandom(1 << 20))
    site.stop("n3")
    shutil.rmtree(tmp_path / "n3")
    (port,) = free_ports(1)
    config = tmp_path / "node.toml"
    config.write_text(f'[http]\nlisten = "127.0.0.1:{port}"\n[limits]\nquota_bytes = "2MiB"\n')
    line = ("n3", "--rejoin", "--config", config, "--data-dir", tmp_path / "n3")
    site.start(*line)
    wait_until(lambda: join_state(site, "n3") == "refused")
    assert (http_status(port, "/readyz"), ask(site, "cluster", "health")) == (503, 3)
    assert raftctl(["doctor", "--data-dir", str(tmp_path / "n3")]) == 3
    assert "its quota is" in capsys.readouterr().out
    wait_until(lambda: "its quota is" in site.log("n3"))

    site.write_file(["n1", "n2"])
    wait_until(lambda: join_state(site, "n3") == "unlisted")
    site.file.write_text("[cluster")
    site.stop("n3")
    config.write_text(f'[http]\nlisten = "127.0.0.1:{port}"\n')
    site.start(*line)
    wait_until(lambda: join_state(site, "n3") == "unlisted")
    assert str(site.file) in site.status("n3").joining.reason

    site.write_file(learner="n3")
    wait_until(lambda: http_status(port, "/readyz") == 200)
    assert site.kinds()["n3"] == "learner"
    site.write_file()
    wait_until(lambda: site.kinds()["n3"] == "voter" and http_status(port, "/readyz") == 200)
    assert ask(site, "wait", "--health", "healthy", "--timeout", str(READY_SECONDS)) == 0


def test_member_replace_gives_the_vote_of_a_dead_machine_to_a_node_of_the_boot_line(site):
    site.form()
    site.stop("n3")
    site.addresses["n4"] = f"127.0.0.1:{free_ports(1)[0]}"
    words = ["member", "replace", "n3", "n4", "--address", site.addresses["n4"], "--yes", "-e", site.addresses["n1"]]
    site.processes["command"] = subprocess.Popen(python_module("raftctl", *words, "--timeout", str(READY_SECONDS)))
    wait_until(lambda: "n4" in site.kinds())
    site.write_file(["n1", "n2", "n4"])
    site.start("n4")
    assert (site.end("command"), site.kinds()) == (0, dict.fromkeys(["n1", "n2", "n4"], "voter"))

    assert ask(site, "member", "can-stop", "n4") == 0
    site.write_file(["n1", "n2"])
    assert ask(site, "member", "can-stop", "n4") == 6, "its line takes the data directory from the file"
