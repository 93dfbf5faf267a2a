"""What a client says about itself."""

import asyncio
import pickle
import sys
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftnode import __version__
from raftnode.client import AsyncClient, Client
from raftnode.client.connections.guard import ClusterGuard
from tests.support.fake_node import FakeCluster


class Unreadable:
    def __getattr__(self, name):
        raise RuntimeError(name)


def script(path):
    return SimpleNamespace(__file__=path)


def write(client):
    async def write_async():
        async with client:
            await client.put("a", "1")

    if isinstance(client, AsyncClient):
        asyncio.run(write_async())
        return
    with client:
        client.put("a", "1")


def introductions(cluster):
    return {(hello.version, hello.program) for hello in cluster.nodes[1].hellos}


@pytest.mark.parametrize(
    ("main", "program"),
    [
        (script("/srv/billing/worker.py"), b"worker.py"),
        (script(Path("/srv/billing/worker.py")), b"worker.py"),
        (script(b"worker.py"), b"worker.py"),
        (SimpleNamespace(__loader__=SourceFileLoader("__main__", "/srv/ended.py")), b"ended.py"),
        (script("/usr/lib/python3/billing/__main__.py"), b"billing"),
        (script("/srv/billing/./__main__.py"), b"billing"),
        (script("caf\udce9.py"), b"caf?.py"),
        (script("x" * 5000), b"x" * 256),
        *((script(path), b"python") for path in ("", "<stdin>", "__main__.py", None, 7)),
        *((main, b"python") for main in (SimpleNamespace(), None)),
        pytest.param(Unreadable, b"python", id="unreadable"),
    ],
)
def test_a_client_names_its_version_and_its_main_module(monkeypatch, main, program):
    with FakeCluster(1) as cluster:
        with monkeypatch.context() as patch:
            patch.setitem(sys.modules, "__main__", Unreadable() if main is Unreadable else main)
            client = Client(cluster.endpoints)
        write(client)
    assert introductions(cluster) == {(__version__, program)}


@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize("argv", [["db://app:secret@host"], [Path("job.py")], [], None])
def test_the_arguments_play_no_part(monkeypatch, kind, argv):
    monkeypatch.setitem(sys.modules, "__main__", script("worker.py"))
    monkeypatch.setattr("sys.argv", argv)
    with FakeCluster(1) as cluster:
        write(kind(cluster.endpoints))
    assert introductions(cluster) == {(__version__, b"worker.py")}


@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize(("chosen", "program"), [("billing", b"billing"), ("", b"main.py"), (None, b"main.py")])
def test_a_program_can_choose_its_name_and_a_pickle_keeps_it(monkeypatch, kind, chosen, program):
    monkeypatch.setitem(sys.modules, "__main__", script("main.py"))
    with FakeCluster(1) as cluster:
        client = kind(cluster.endpoints, program=chosen)
        write(client)
        write(pickle.loads(pickle.dumps(client)))
    assert introductions(cluster) == {(__version__, program)}


@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize("chosen", [b"billing", b"", Path("billing"), 0])
def test_a_chosen_name_must_be_text(kind, chosen):
    with pytest.raises(TypeError, match="program must be a str"):
        kind("127.0.0.1:1", program=chosen)


def test_a_chosen_program_also_applies_to_other_clusters():
    assert ClusterGuard(program="chosen").for_any_cluster().hello().program == b"chosen"
