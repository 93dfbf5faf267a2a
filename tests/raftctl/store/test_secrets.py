"""No message shows a stored value that the user did not ask to read, and no session keeps it."""

import json

import pytest

from raftnode.client import Client, LockTaken
from raftnode.wire import client as wire
from tests.raftctl.conftest import Cli
from tests.raftctl.locks.support import cluster as cluster
from tests.raftctl.locks.support import take

SECRET = "hunter2"


@pytest.mark.parametrize("output", ["table", "json", "name"])
@pytest.mark.parametrize("stored", ["", "--ttl 30s"])
@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("kv cas pw --absent new", 8),
        ("kv cas pw other new --dry-run", 8),
        ("kv put pw new --expected-revision 0", 8),
        ("kv delete pw --expected-revision 99", 8),
        ("kv put other x --locked", 8),
        ("kv incr pw", 2),
        ("lock pw", 0),
        (f"kv put pw {SECRET} --hex", 2),
        (f"kv cas pw --absent {SECRET} x", 2),
    ],
)
def test_a_message_has_no_stored_value(cluster, cli: Cli, monkeypatch, line, code, stored, output):
    monkeypatch.setenv("RAFT_LOCK_KEY", "pw")
    monkeypatch.setenv("RAFT_LOCK_TOKEN", "99")
    assert cli(f"kv put pw {SECRET} {stored}").code == 0
    got = cli(f"{line.replace('pw', '7077') if '--hex' in line else line} -o {output}")
    assert (got.code, SECRET in got.out + got.err) == (code, False)


def test_only_a_lock_names_its_holder(cluster, cli: Cli):
    cli(f"kv put pw {SECRET} --ttl 30s")
    take(cluster, b"h2", b"job")
    assert json.loads(cli("lock pw -o json").out)["holder"] is None
    assert "  held by the key written at revision 1\n" in cli("lock pw --wait 0 -- true").err
    assert "  held by h2\n" in cli("lock job --wait 0 -- true").err
    with Client(cluster.endpoints) as client:
        for key, message in (("pw", '^"pw" is taken$'), ("job", '^"job" is held by "h2"$')):
            with pytest.raises(LockTaken, match=message), client.lock(key, wait=0):
                pytest.fail("the key is taken")


@pytest.mark.parametrize(
    ("line", "count"),
    [
        ("kv cas pw --absent x", 1),
        ("kv txn get pw put other x", 1),
        ("kv txn get pw", 0),
        ("kv cas other a b", 0),
        ("kv put pw x", 0),
        ("kv get pw", 0),
    ],
)
def test_a_result_with_a_value_is_acknowledged(cluster, cli: Cli, line, count):
    cli(f"kv put pw {SECRET}")
    cli(line)
    assert cluster.count(wire.Acknowledge) == count
