"""A node or a gateway that serves imports nothing more."""

import os
import shlex
import signal
import urllib.request
from dataclasses import replace
from pathlib import Path

import pytest

from raftctl.main import run
from raftnode.client.connections.guard import load_tls_config
from raftnode.client.deadline import Deadline
from raftnode.provisioning.join import JoinRequest, join
from raftnode.storage.data_dir import read_identity
from tests.compatibility.gateway import call, tls_of
from tests.daemon.boot.conftest import site  # noqa: F401
from tests.support.certificates import authority
from tests.support.processes import READY_SECONDS, free_ports, neighboring_ports, running_cluster
from tests.support.waiting import wait_until

SPY = """
import os, sys

class Spy:
    def find_spec(self, name, path=None, target=None):
        os.write(record, f"{name}\\n".encode())
        if os.path.exists(f"{folder}/upgraded"):
            raise SyntaxError(f"{name} is of another release")

def plant_bug(cls, name):
    real = getattr(cls, name)
    setattr(cls, name, lambda self, *more: self.été if os.path.exists(f"{folder}/bug") else real(self, *more))

folder = os.path.dirname(__file__)
if {"run", "gateway"} & set(sys.orig_argv):
    record = os.open(f"{folder}/imports", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    sys.meta_path.insert(0, Spy())
if "run" in sys.orig_argv:
    from raftnode.machine.kv.machine import KvMachine
    plant_bug(KvMachine, "query")
if "gateway" in sys.orig_argv:
    from raftnode.gateway.server import Server
    plant_bug(Server, "_serve_protocol")
"""
"""A sitecustomize.py that records each search for a module. The files `bug` and `upgraded` make the process fail."""


@pytest.fixture(autouse=True)
def spy(tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(SPY)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("RAFTCTL_CONFIG", str(tmp_path / "contexts.toml"))
    monkeypatch.chdir(tmp_path)


def imports():
    """Return the modules that were imported since the last call."""
    found = Path("imports").read_text().split()
    os.truncate("imports", 0)
    return found


def raftctl(*lines):
    for line in lines:
        assert run([*shlex.split(line), "--timeout", "60s"]) == 0, line


def logged(log, text):
    deadline = Deadline(READY_SECONDS)
    while text not in Path(log).read_text():
        assert deadline.pause(), Path(log).read_text()


def reload(data_dir, settings):
    Path(data_dir, "node.toml").write_text(settings)
    os.kill(int(Path(data_dir, "LOCK").read_text()), signal.SIGHUP)


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
def test_nothing_is_imported_after_the_start(has_tls, monkeypatch):
    base, gateway_port, http_port = neighboring_ports(2), neighboring_ports(2), free_ports(1)[0]
    gateway = f"127.0.0.1:{gateway_port}"
    assert run(f"cluster init demo --nodes 2 --base-port {base} --{'tls' if has_tls else 'no-tls'}".split()) == 0
    Path("demo/data/n1/node.toml").write_text(f'[http]\nlisten = "127.0.0.1:{http_port}"\n')
    Path("demo/data/n2/node.toml").unlink(missing_ok=True)
    tls = tls_of("demo/pki/admin") if has_tls else None
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", f"127.0.0.1:{base},127.0.0.1:{base + 1}")
    if has_tls:
        monkeypatch.setenv("RAFTCTL_CREDENTIALS", "demo/pki/admin")
    try:
        raftctl(f"cluster up demo --gateway --gateway-port {gateway_port}")
        for name in ("n1", "n2"):
            logged(f"demo/gateways/{name}/raftnode.log", "gateway.serving")
        assert {"raftnode.daemon.preload", "typer", "pydantic", "rich"} & set(imports()) == {"raftnode.daemon.preload"}

        call(gateway, "kv/put", tls, key=b"color", value=b"blue")
        call(gateway, "lease/grant", tls, TTL=600)
        raftctl("lock job -- true", "kv put name é --ttl 1h", "snapshot trigger", "snapshot save backup.snap")
        raftctl("member transfer n1", "member transfer n2", "cluster verify", "clients", "events list", "log range 1 3")
        raftctl("member add watcher --address localhost:1 --observer --no-wait", "member remove watcher --yes")
        for url in (f"http://127.0.0.1:{http_port}", f"http{'s' * has_tls}://{gateway}"):
            with urllib.request.urlopen(f"{url}/metrics", context=tls) as answer:
                assert b"# HELP raftnode" in answer.read()
        reload("demo/data/n2", '[log]\nlevle = "debug"\n')
        logged("demo/data/n2/raftnode.log", "did you mean")
        reload("demo/data/n2", '\ufeff[log]\nlevel = "debug"\n[raft]\npriority = 0.5\n')
        logged("demo/data/n2/raftnode.log", "level=debug")
        if has_tls:
            assert run(["tls", "client", "intern", "--role", "reader", "-f", "demo"]) == 0
            raftctl("tls revoke intern -f demo")

        Path("bug").touch()
        with pytest.raises(OSError):
            call(gateway, "kv/range", tls, key=b"color")
        logged("demo/gateways/n1/raftnode.log", "AttributeError")
        assert run(["kv", "get", "color", "--timeout", "1s"]) != 0
        logged("demo/data/n2/raftnode.log", "AttributeError")
    finally:
        assert run(["cluster", "down", "demo"]) == 0
    assert imports() == []


def test_a_node_of_the_boot_line_asks_for_its_vote_with_tls_and_imports_nothing(site, tmp_path):  # noqa: F811
    """It has joined before this start, so it has not used a client yet."""
    own = {name: authority().issue(tmp_path / f"tls-{name}", f"raft://prod/node/{name}") for name in site.addresses}
    trust = load_tls_config(own["n3"])
    site.write_file(["n1", "n2"])
    for name in ("n1", "n2"):
        site.start(name, "--credentials", own[name])
    wait_until(lambda: site.ask("n1", trust).answers and site.ask("n2", trust).answers)
    request = JoinRequest((site.addresses["n1"],), "n3", site.addresses["n3"], tmp_path / "n3", timeout=READY_SECONDS)
    join(replace(request, credentials=own["n3"], wants_vote=True))
    site.start("n3", "--credentials", own["n3"], "--data-dir", tmp_path / "n3")
    wait_until(lambda: site.ask("n3", trust).answers)
    assert "raftnode.daemon.preload" in imports()

    site.write_file()
    wait_until(lambda: not read_identity("n3").wants_vote)
    assert imports() == []


def test_a_node_goes_on_if_a_reload_cannot_load_the_http_server(tmp_path):
    (port,) = free_ports(1)
    settings = f'[http]\nlisten = "127.0.0.1:{port}"\n'
    with running_cluster(tmp_path, 1) as cluster:
        Path("upgraded").touch()
        reload(cluster.data_dir("n1"), settings)
        found = cluster.wait_for("a failed reload", lambda statuses: statuses["n1"].reload_failures)
        assert "cannot load the libraries for HTTP" in found["n1"].reload_failures[0]
        cluster.raftctl("kv", "put", "color", "blue")
        Path("upgraded").unlink()
        reload(cluster.data_dir("n1"), settings)
        logged(cluster.log_file("n1"), "http.listening")
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as answer:
            assert b"# HELP raftnode" in answer.read()
