"""The messages of raftctl lock are true when they are printed, and their commands work."""

import pytest
from hypothesis import given, settings

from raftctl.locks.advice import about_key
from raftctl.store.values import decode_key
from tests.raftctl.conftest import Cli
from tests.raftctl.locks.support import is_waiting, take
from tests.raftctl.scripted import fall_silent
from tests.raftctl.shell import KEYS, pasted
from tests.support.fake_node import FakeCluster


@settings(max_examples=30)
@given(KEYS.filter(lambda key: b"\0" not in key))
def test_the_command_that_shows_the_holder_has_the_same_key(key: bytes) -> None:
    """A command line cannot hold a zero byte, so no key of raftctl lock has one."""
    assert decode_key(pasted(about_key("lock", key))["key"], hex_=False) == key


@pytest.mark.long
def test_an_outage_during_the_wait_is_named(cli: Cli) -> None:
    """Nobody knows who has the lock now. The outage still counts as waiting."""
    with FakeCluster(level=2) as cluster:
        take(cluster, b"h2", b"k")
        fall_silent(cluster, is_waiting)
        got = cli(f"lock k -e {cluster.endpoints} --wait 0.3s -- true")
    assert (got.code, "no node answers" in got.err, "k is taken" in got.err) == (124, True, False)


def test_a_key_that_looks_like_a_time_stays_on_a_terminal(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("_pytest.capture.CaptureIO.isatty", lambda _: True, raising=False)
    key = "2026-01-02T03:04:05.000Z"
    with FakeCluster(level=2) as cluster:
        take(cluster, b"h2", key.encode())
        assert f"{key} is held by h2" in cli(f"lock {key} -e {cluster.endpoints}").out
