"""A watch leaves a node that is frozen."""

import socket

import pytest

from raftnode.client import Change, Client
from tests.support.fake_node import FakeCluster


@pytest.mark.long
def test_a_watch_still_finds_a_node_after_connecting_to_a_frozen_one() -> None:
    """The kernel accepts the connection, and the wait for the Welcome takes longer than the client's timeout."""
    with (
        FakeCluster() as nodes,
        socket.create_server(("127.0.0.1", 0)) as frozen,
        Client(nodes.endpoints, timeout=1.0) as client,
        Client(nodes.endpoints) as writer,
    ):
        revision = writer.put("k", "v").revision
        client._store.dispatcher.start_at(f"127.0.0.1:{frozen.getsockname()[1]}")
        with client.watch("k", after=revision - 1) as watch:
            assert next(watch) == Change(revision, b"k", b"v")
