"""A cluster with keys and names that are hard to complete."""

import msgspec
import pytest

from tests.raftctl.conftest import Cli
from tests.raftctl.keys import put
from tests.support.fake_node import FakeCluster

KEYS = ("user:4", "it's [1] $(touch oops) `touch oops`", 'say "hi"\\there!', "-*dash", "Ünï 漢字 😀", "esc\x1b[2J\n")
"""Keys as the shells like them least. The last can be given only with --hex."""


def fill(cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give a cluster KEYS, a member "with space", a context, and all the time that a busy machine needs."""
    monkeypatch.setenv("RAFTCTL_COMPLETION_TIMEOUT", "20s")
    put(cluster, *KEYS)
    cluster.members[2] = msgspec.structs.replace(cluster.members[2], name="with space")
    cli("context set", "prod [eu]", "-e", cluster.endpoints)
