"""The client works in a Python that lacks the names which only Linux has, as the one of macOS does."""

import textwrap
from pathlib import Path

import pytest

from tests.support.certificates import authority
from tests.support.fake_node import FakeCluster
from tests.support.old_python import WITHOUT_LINUX
from tests.support.programs import run_program

PROGRAM = """
    import asyncio, os
    from raftctl.main import run
    from raftnode.client import AsyncClient, Client

    endpoints = os.environ["ENDPOINTS"].replace("127.0.0.1", "localhost")

    with Client(endpoints, credentials=CREDENTIALS) as client, client.lock("lock") as lock:
        with client.mirror("k") as mirror, client.watch("k") as watch:
            written = client.put("k", "blocking", locked=lock)
            mirror.wait(written.revision)
            print(next(watch).value, mirror["k"], len(client.status()))

    async def story():
        async with AsyncClient(endpoints, credentials=CREDENTIALS) as client, client.lock("lock") as lock:
            async with client.mirror("k") as mirror, client.watch("k") as watch:
                written = await client.put("k", "asyncio", locked=lock)
                await mirror.wait(written.revision)
                print((await anext(watch)).value, mirror["k"], len(await client.status()))

    asyncio.run(story())

    os.environ.update(RAFTCTL_CONFIG=CONFIG)
    for words in ("kv put k raftctl -o name", "kv get k", "kv list -o name", "member list -o name"):
        assert run([*words.split(), "--endpoint", endpoints, "--credentials", CREDENTIALS]) == 0
"""


@pytest.mark.long
def test_both_clients_and_raftctl_work_with_host_names_and_tls(tmp_path: Path) -> None:
    node = authority().issue(tmp_path / "n1", "raft://demo/node/n1")
    admin = authority().issue(tmp_path / "admin", "raft://demo/client/admin?role=admin")
    paths = f"CREDENTIALS, CONFIG = {str(admin)!r}, {str(tmp_path / 'config.toml')!r}\n"
    with FakeCluster(1, credentials={1: node}, level=2) as nodes:
        printed = run_program(nodes, WITHOUT_LINUX + paths + textwrap.dedent(PROGRAM))
    assert printed == ["b'blocking' b'blocking' 1", "b'asyncio' b'asyncio' 1", "k", "raftctl", "k", "n1"]
