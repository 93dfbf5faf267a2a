"""Errors about a name that does not exist ask whether one that does was meant."""

from pathlib import Path

import pytest

from raftnode.cli_common.text import misspelled, nearest
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import put
from tests.support.certificates import authority
from tests.support.fake_node import FakeCluster


@pytest.mark.parametrize(
    ("line", "code", "meant"),
    [
        ("member undrain n22 --dry-run", 3, "n2"),
        ("member promote n22", 3, "n2"),
        ("member remove n22 --yes", 3, None),
        ("member replace n22 n4 --address 127.0.0.1:1 --yes", 3, None),
        ("member demote n22", 3, None),
        ("member drain n22", 3, None),
        ("member can-stop n22", 3, None),
        ("member update n22 --address 127.0.0.1:1", 3, None),
        ("member forget-gateway n22", 3, None),
        ("log range 1 2 --node n33", 3, "n3"),
        ("status --context prdo", 3, "prod"),
        ("context use PROD", 3, "prod"),
        ("events list --type member", 2, "member.*"),
        ("events list --type snapshot.takn", 2, "snapshot.taken"),
        ("events tail --type 'leaders.*'", 2, "leader.*"),
        ("cluster up -f cluster.toml --node noed", 3, "node"),
        ("cluster down -f cluster.toml --node node4", 3, None),
        ("member undrain zzz --dry-run", 3, None),
        ("kv get usr/42", 3, "user/4"),
        ("kv get --hex 757365722f34ff", 3, "user/4"),
        ("kv delete User/4", 3, "user/4"),
        ("kv list usr", 0, "user"),
        ("kv get nothing/like/it", 3, None),
    ],
)
def test_the_nearest_name_is_suggested(
    cluster: FakeCluster,
    cli: Cli,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    line: str,
    code: int,
    meant: str | None,
) -> None:
    """A member, context, node, type of event or key, if one is much like it. Never a node to take out of service."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    Path("cluster.toml").write_text(
        '[cluster]\nname = "demo"\n[[node]]\nid = 1\nname = "node"\naddress = "h:1"\ndata_dir = "d"\n'
    )
    put(cluster, "app/1", "user/4", *(f"users/{number}" for number in range(200)))
    cli("context set prod -e", cluster.endpoints)
    done = cli(line)
    assert done.code == code
    assert ("did you mean" in done.err) == (meant is not None), done.err
    assert f"did you mean '{meant}'?" in done.err or meant is None


def test_no_certificate_is_suggested_for_revocation(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert cli("tls init --name demo").code == 0
    assert cli("tls node node1").code == 0
    done = cli("tls revoke node4 --offline")
    assert (done.error, "node1" in done.err) == ("E_NOT_FOUND", False)


def test_scripts_do_not_wait_for_a_suggested_key(cluster: FakeCluster, cli: Cli) -> None:
    """They often ask for keys that may not exist."""
    put(cluster, "user/4")
    assert "did you mean" not in cli("kv get user/5").err
    assert cluster.count(wire.Read) == 1


def test_no_key_is_suggested_that_the_caller_may_not_read(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """To ask for others would be denied, and recorded."""
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    uri = "raft://demo/client/alice?role=reader&prefix=app/"
    alice = authority().issue(tmp_path / "alice", uri)
    with FakeCluster(1, credentials={1: authority().issue(tmp_path / "n1", "raft://demo/node/n1")}) as secured:
        secured.caller = wire.CallerResult(0, uri)
        put(secured, "app/one", "apple")
        line = f"kv get -e {secured.endpoints} --credentials {alice}"
        assert "did you mean 'app/one'?" in cli(line, "app/oen").err
        assert "did you mean" not in cli(line, "app/le").err
        asked = [kv.decode_query(r.query) for r in secured.nodes[1].requests if isinstance(r, wire.Read)]
        assert all(query.prefix.startswith(b"app/") for query in asked if isinstance(query, kv.List))


def test_nearest() -> None:
    """The case of letters is no difference; a name that is quite another is not suggested."""
    assert nearest("N1", ["n1", "n2"]) == "n1"
    assert nearest("n4", ["n1", "n2"]) is None
    assert nearest("", ["n1"]) is None
    assert nearest("n1", []) is None


@pytest.mark.parametrize(
    ("word", "meant"),
    [
        ("stauts", "status"),
        ("Statu", "status"),
        ("statuss", "status"),
        ("stetus", "status"),
        ("restart", None),
        ("leader", None),
        ("stop", None),
        ("to", None),
        ("lok", None),
        ("", None),
    ],
)
def test_a_typo_is_one_slip_from_exactly_one_name(word: str, meant: str | None) -> None:
    assert misspelled(word, ["status", "lease", "top", "log", "lock"]) == meant


@pytest.mark.parametrize("line", ["a.b", "kv a.b"])
def test_an_unknown_command_is_named_as_it_was_typed(cli: Cli, line: str) -> None:
    assert f"no such command '{line}'" in cli(line).err
