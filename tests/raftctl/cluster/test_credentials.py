"""raftctl over TLS: every command that asks nodes, where the credentials come from, and what a refusal looks like."""

import hashlib
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from unittest.mock import Mock

import msgspec
import pytest

from raftctl.cli import registry
from raftctl.cli.context import CommandContext
from raftnode.cli_common.advice import raftctl
from raftnode.cli_common.errors import EXIT_NOT_RUN
from raftnode.wire import client as wire
from raftnode.wire.hello import (
    REJECT_DENIED,
    REJECT_TLS_EXPIRED,
    REJECT_TLS_NAME,
    REJECT_TLS_NOT_YET,
    REJECT_TLS_REQUIRED,
    Rejected,
)
from raftnode.wire.identity import CLIENT, Identity
from raftnode.wire.tls import Credentials
from tests.raftctl.command_lines import arguments_for
from tests.raftctl.conftest import Cli
from tests.support import irregular
from tests.support.certificates import DAY, Authority, authority, trust
from tests.support.fake_node import FakeCluster, FakeNode, make_status

MODEST: Final = (
    "bundle create",
    "doctor",
    "member can-stop",
    "tls client",
    "tls gateway",
    "tls init",
    "tls node",
    "tls renew",
    "tls token",
)
"""These say what they could not see, and go on."""


@pytest.fixture
def alice(tmp_path: Path) -> Path:
    return authority().issue(tmp_path / "alice", "raft://demo/client/alice?role=operator&role=reader")


@pytest.fixture(scope="module")
def node_credentials(tmp_path_factory: pytest.TempPathFactory) -> dict[int, Credentials]:
    """Loaded once, because that takes longer than most commands."""
    folder = tmp_path_factory.mktemp("nodes")
    return {i: Credentials(authority().issue(folder / f"n{i}", f"raft://demo/node/n{i}")) for i in (1, 2, 3)}


@pytest.fixture
def secured(node_credentials: dict[int, Credentials], monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    """Three scripted nodes that speak TLS only, which RAFTCTL_ENDPOINTS names."""
    with FakeCluster(credentials=node_credentials) as nodes:
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", nodes.endpoints)
        yield nodes


def refusing(credentials: Path | Credentials | None, rejects: Rejected | str = "") -> FakeNode:
    return FakeNode(lambda _: wire.StatusResult(0, make_status(1, [])), credentials=credentials, rejects=rejects)


@pytest.mark.long
@pytest.mark.parametrize("path", sorted(path for path in registry.COMMANDS if registry.load(path).connects))
def test_a_command_asks_nodes_over_tls_only(
    secured: FakeCluster, cli: Cli, alice: Path, tmp_path: Path, path: str
) -> None:
    """Not one of its connections is plain: the nodes would have refused it, which is exit code 9."""
    follows = any(p.name == "follow" for p in registry.load(path).params) or path == "kv watch"
    secured.interfere = lambda _node, request: (
        wire.Failed(0, wire.ErrorCode.DENIED, "enough seen") if follows and _is_awaited(request) else None
    )
    option = ["--follow"] if follows and path != "kv watch" else []
    got = cli(path, *arguments_for(path, tmp_path, secured), *option, "--credentials", str(alice), "--timeout", "2s")
    assert "E_TLS" not in got.err
    assert sum(len(node.hellos) for node in secured.nodes.values()) > 0
    assert sum(node.refused for node in secured.nodes.values()) == 0


@pytest.mark.long
@pytest.mark.parametrize("path", sorted(path for path in registry.COMMANDS if registry.load(path).connects))
def test_a_command_that_is_denied_something_ends_with_exit_9(
    secured: FakeCluster, cli: Cli, alice: Path, tmp_path: Path, path: str
) -> None:
    """It neither goes on asking nor says that nodes are down, unless it makes do with what it may see."""
    asked: list[object] = []

    def deny(_node: int, request: object) -> wire.Failed | None:
        if isinstance(request, wire.GetStatus):
            return None
        asked.append(request)
        return wire.Failed(0, wire.ErrorCode.DENIED, "alice may not")

    secured.interfere = deny
    got = cli(path, *arguments_for(path, tmp_path, secured), "--credentials", str(alice), "--timeout", "2s")
    code = EXIT_NOT_RUN if path in ("lock", "elect") else 9
    assert asked == [] or path in MODEST or (got.code, "alice may not" in got.err) == (code, True)


def test_can_stop_warns_if_it_may_not_read_the_settings(secured: FakeCluster, cli: Cli, alice: Path) -> None:
    """Scripts with such a role still get the verdict on the quorum."""
    denial = wire.Failed(0, wire.ErrorCode.DENIED, "alice may not")
    secured.interfere = lambda _node, request: denial if isinstance(request, wire.GetDetails) else None
    got = cli("member can-stop n2", "--credentials", str(alice))
    assert (got.code, got.err) == (0, "warning: the settings of n2 were not checked: that needs the role monitor\n")


def test_the_deadline_begins_when_the_credentials_are_loaded(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine, loading ssl may take longer than --timeout, and then no node would be asked."""
    loaded: list[float] = []
    monkeypatch.setattr("raftctl.cli.context.load_credentials", lambda *_: loaded.append(time.monotonic()) or Mock())
    status = registry.load("status")
    with CommandContext(status, status.bind({"credentials": "pki/admin"})).cluster() as cluster:
        assert cluster.deadline.elapsed <= time.monotonic() - loaded[0]


def test_messages_name_the_cluster_in_every_command_that_asks_it(tmp_path: Path) -> None:
    """And in no other, except that config explain takes the same options."""
    status = registry.load("status")
    (tmp_path / "ca.key").touch()
    ctx = CommandContext(status, status.bind({"credentials": str(tmp_path / "admin")}))
    assert ctx.target.credentials
    found = {path for path in registry.COMMANDS if "--credentials" in ctx.render(raftctl(path))}
    # These need no node, and the credentials in use may have ended.
    issuing = {"tls client", "tls gateway", "tls init", "tls node", "tls renew", "tls token"}
    assert found - {"config explain"} == {path for path in registry.COMMANDS if registry.load(path).connects} - issuing


def _is_awaited(request: object) -> bool:
    return isinstance(request, wire.Watch) or getattr(request, "wait_ms", 0) > 0


def test_credentials_come_from_flag_environment_and_context(
    secured: FakeCluster, cli: Cli, alice: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """In this order, as endpoints do; a context saves absolute paths, and its credentials go with its endpoints."""
    assert cli("kv get k").code == 9
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", str(alice))
    assert cli("member list").code == 0
    assert cli("member list", "--credentials", str(tmp_path / "missing")).code == 2
    monkeypatch.delenv("RAFTCTL_CREDENTIALS")
    monkeypatch.chdir(tmp_path)
    assert cli("context set prod --credentials alice -e", secured.endpoints).code == 0
    assert cli("context show -o json").json["credentials"] == str(alice)
    assert str(alice) in cli("context list").out
    assert cli("member list --context prod").code == 0
    monkeypatch.delenv("RAFTCTL_ENDPOINTS")
    assert cli("member list").code == 0
    assert cli("member list -e", secured.endpoints.split(",")[0]).code == 0, "it is an address of the current context"
    shown = cli("config explain -o json").json
    assert (shown["credentials"], "context prod" in shown["credentials_source"]) == (str(alice), True)
    assert f"credentials: {alice}, from context prod" in cli("config explain").out


@pytest.mark.parametrize("typed", ["pki/amdin", "pik/admin", "pki/admin/ca.crt"])
def test_a_misspelled_directory_is_the_cause(
    secured: FakeCluster, cli: Cli, alice: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, typed: str
) -> None:
    """The nearest one is named, not a context: that may be a job's with fewer rights."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "pki").mkdir()
    alice.rename(tmp_path / "pki" / "admin")
    assert cli("context set nightly --credentials pki/admin -e", secured.endpoints).code == 0
    got = cli("status --credentials", typed, "-e", secured.endpoints)
    assert (got.code, "E_TLS_FILES" in got.err, "context" in got.err) == (2, True, False)
    assert typed in got.err
    assert "did you mean pki/admin?" in got.err or typed.endswith("ca.crt")


def test_a_token_is_read_from_a_file_that_only_its_owner_can_read(
    secured: FakeCluster, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """From the file that is named, else beside ca.crt; never shown, and never an argument."""
    trust(tmp_path / "ci", [authority()])
    assert "there is no token" in cli("member list --credentials", str(tmp_path / "ci")).err
    for file in (tmp_path / "ci" / "token", tmp_path / "elsewhere"):
        file.write_text("s3cret\n")
        file.chmod(0o644)
        monkeypatch.setenv("RAFTCTL_TOKEN_FILE", str(file))
        got = cli("member list --credentials", str(tmp_path / "ci"))
        assert (got.code, "E_TLS_FILES" in got.err, "chmod 600" in got.err) == (2, True, True)
        file.chmod(0o600)
        assert cli("member list --credentials", str(tmp_path / "ci")).code == 0
    for text in ("\n", "sécret"):
        file.write_text(text)
        assert cli("member list --credentials", str(tmp_path / "ci")).error == "E_TLS_FILES"
    monkeypatch.delenv("RAFTCTL_TOKEN_FILE")
    assert cli("context set ci --credentials ci --token-file", str(tmp_path / "elsewhere"), "-e", "h:1").code == 0
    assert "s3cret" not in cli("config explain --context ci -o json").out + (tmp_path / "contexts.toml").read_text()
    assert {hello.token for node in secured.nodes.values() for hello in node.hellos} == {"s3cret"}


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file to root")
def test_a_token_that_root_owns_may_be_readable_by_its_group(
    secured: FakeCluster, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    trust(tmp_path / "ci", [authority()])
    file = tmp_path / "token"
    file.write_text("s3cret\n")
    file.chmod(0o440)
    monkeypatch.setenv("RAFTCTL_TOKEN_FILE", str(file))
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert cli("member list --credentials", str(tmp_path / "ci")).code == 0


@pytest.mark.parametrize("kind", irregular.KINDS)
@pytest.mark.parametrize("name", ["ca.crt", "client.crt", "client.key", "token"])
def test_a_command_does_not_wait_for_credentials(cli: Cli, alice: Path, name: str, kind: str) -> None:
    """What is no regular file is refused with its name."""
    if name == "token":
        (alice / "client.crt").unlink()
        (alice / "client.key").unlink()
    irregular.put(kind, alice / name)
    got = cli("kv get k -e 127.0.0.1:1 --credentials", str(alice))
    assert (got.code, got.error) == (2, "E_TLS_FILES")
    assert all(part in got.err for part in (str(alice / name), irregular.REASON))


@pytest.mark.parametrize(
    ("code", "error", "says"),
    [
        (REJECT_TLS_EXPIRED, "E_TLS_EXPIRED", "raftctl tls renew alice"),
        (REJECT_TLS_NOT_YET, "E_TLS_NOT_YET", "date -u"),
        (REJECT_TLS_NAME, "E_TLS_NAME", "config explain"),
        (REJECT_TLS_REQUIRED, "E_TLS_REQUIRED", "--credentials DIR"),
        (REJECT_DENIED, "E_DENIED", "raftctl tls client NAME"),
    ],
)
def test_a_node_that_refuses_is_exit_9(
    cli: Cli, alice: Path, node_credentials: dict[int, Credentials], code: str, error: str, says: str
) -> None:
    """The error says who refuses whom, the node's reason, and the command that helps."""
    with refusing(node_credentials[1], Rejected(code, "the reason in words")) as node:
        got = cli("kv get k --credentials", str(alice), "-e", node.address)
    assert got.code == 9
    head, why, advice = got.err.splitlines()
    assert head.startswith(f"error: {node.address} ")
    assert f"[{error}, exit 9]" in head
    assert why.strip() == "the reason in words"
    assert says in advice


def test_a_node_that_is_refused_is_exit_9(cli: Cli, tmp_path: Path, alice: Path) -> None:
    """With the node's name, its dates or its authority."""
    expired = authority().issue(tmp_path / "old", "raft://demo/node/n1", begins_s=-30 * DAY, ends_s=-15 * DAY)
    with refusing(expired) as node:
        got = cli("kv get k --credentials", str(alice), "-e", node.address)
    assert (got.code, f"the certificate of n1 at {node.address} has expired  [E_TLS_EXPIRED" in got.err) == (9, True)
    assert "raftctl tls renew n1" in got.err
    with refusing(Authority.create("evil CA").issue(tmp_path / "evil", "raft://demo/node/n1")) as node:
        got = cli("kv get k --credentials", str(alice), "-e", node.address)
    assert (got.code, "E_TLS_CA" in got.err, "demo CA" in got.err) == (9, True, True)
    with refusing(None) as node:
        got = cli("kv get k --credentials", str(alice), "-e", node.address)
    assert (got.code, "E_TLS_PLAIN" in got.err) == (9, True)


def test_an_expired_node_in_its_grace_is_a_warning(cli: Cli, tmp_path: Path, alice: Path) -> None:
    """On standard error, once; the command succeeds."""
    late = authority().issue(tmp_path / "late", "raft://demo/node/n1", begins_s=-30 * DAY, ends_s=-DAY)
    with FakeCluster(1, credentials={1: late}) as nodes:
        got = cli("member list --credentials", str(alice), "-e", nodes.endpoints)
    assert got.code == 0
    assert got.err.count("the certificate of n1") == 1


def test_a_command_warns_before_its_own_certificate_ends(secured: FakeCluster, cli: Cli, tmp_path: Path) -> None:
    """On standard error, which cron sends by mail; once, although it connects to several nodes."""
    backup, uri = tmp_path / "backup", "raft://demo/client/backup?role=backup"
    authority().issue(backup, uri, ends_s=9 * DAY)
    assert cli("member list --credentials", str(backup)).err == ""
    authority().issue(backup, uri, begins_s=-80 * DAY, ends_s=9 * DAY)
    got = cli("member list --credentials", str(backup))
    assert got.code == 0
    (warning,) = got.err.splitlines()
    assert warning.startswith(f"the certificate of backup in {backup} expires on 20")
    assert warning.endswith(" in 9 days; renew it: raftctl tls renew backup")
    (tmp_path / "ca.key").touch()
    assert f"raftctl tls renew backup --pki {tmp_path}" in cli("status --credentials", str(backup)).err


def test_a_printed_command_keeps_the_credentials(secured: FakeCluster, cli: Cli, alice: Path) -> None:
    """It can be pasted."""
    denied = wire.Failed(0, wire.ErrorCode.DENIED, "alice may not write")
    secured.interfere = lambda _node, request: denied if isinstance(request, wire.OpenSession) else None
    got = cli("kv put k v --credentials", str(alice))
    assert (got.code, "alice may not write" in got.err) == (9, True)
    assert f"raftctl --credentials {alice} whoami" in got.err


def test_a_printed_command_finds_the_authority(cli: Cli, alice: Path, node_credentials: dict[int, Credentials]) -> None:
    """Where the credentials in use lie beside its key, as `cluster init --tls` leaves them."""
    (alice.parent / "ca.key").touch()
    with refusing(node_credentials[1], Rejected(REJECT_TLS_EXPIRED, "late")) as node:
        got = cli("kv get k --credentials", str(alice), "-e", node.address)
    assert got.err.endswith(f"raftctl tls renew alice --pki {alice.parent}\n")


@pytest.mark.parametrize("words", ["tls status", "status", "doctor"])
def test_revocations_that_were_not_copied_are_not_taken_for_true(
    secured: FakeCluster, cli: Cli, alice: Path, words: str
) -> None:
    """All nodes have the same access.toml, and the authority's, beside the credentials in use, says more."""
    (alice.parent / "ca.key").touch()
    file = alice.parent / "access.toml"
    file.write_text('[[revoked]]\nname = "bob"\n')
    tls = wire.TlsStatus("required", access=hashlib.sha256(file.read_bytes()).hexdigest())
    secured.interfere = lambda node, request: (
        wire.StatusResult(0, msgspec.structs.replace(secured.status(node), tls=tls))
        if isinstance(request, wire.GetStatus)
        else None
    )
    command = f"{words} --credentials {alice}"
    got = cli(command)
    assert "access.toml" not in got.out + got.err
    file.write_text('[[revoked]]\nname = "carol"\n')
    got = cli(command)
    assert "n1, n2, n3 have not loaded the CA's current access.toml" in " ".join((got.out + got.err).split())
    assert "a node loads a new copy within 10 s" in " ".join((got.out + got.err).split())


def test_a_command_for_the_authoritys_machine_has_no_path_of_this_one(
    secured: FakeCluster, cli: Cli, alice: Path, tmp_path: Path
) -> None:
    """A member may be added on a node's machine, with that node's certificate."""
    own = shutil.copytree(alice, tmp_path / "data" / "tls")
    got = cli(f"member add n4 --address 127.0.0.1:1 --timeout 300ms --credentials {own}")
    assert "on the machine that has the CA: raftctl tls node n4\n" in got.err


def test_only_the_certificates_of_members_are_renewed_together(
    secured: FakeCluster, cli: Cli, alice: Path, tmp_path: Path
) -> None:
    """A machine that is gone needs no new certificate."""
    pki = f"--pki {tmp_path / 'pki'}"
    cli(f"tls init --name demo {pki}")
    cli(f"tls node n1 n9 {pki}")
    got = cli(f"tls renew --all -o name {pki} -e {secured.endpoints} --credentials {alice}")
    assert (got.code, got.out) == (0, "n1\n")
    got = cli(f"tls renew --all {pki} -e {secured.endpoints} --credentials {alice}")
    assert "left out, because no member has that name: n9" in got.err
    assert f"tls revoke n9 {pki}\n" in got.err
    for verb in ("renew", "node"):
        got = cli(f"tls {verb} n1 n9 {pki} -e {secured.endpoints} --credentials {alice}")
        assert "warning: not a member: n9; " in got.err


def test_whoami_says_who_how_until_when_and_what(secured: FakeCluster, cli: Cli, alice: Path) -> None:
    secured.caller = wire.CallerResult(
        0,
        "raft://prod/client/alice?role=operator&role=reader&prefix=a/",
        "certificate",
        "2999-02-23T10:00:00Z",
        "7EAC01",
    )
    got = cli("whoami --credentials", str(alice)).out
    assert got.startswith("alice of prod, by certificate 007EAC01 until 2999-02-23 (")
    assert got.endswith(" days), may: status, read, operate; only keys that begin with a/\n")
    record = cli("whoami -o json --credentials", str(alice)).json
    assert (record["name"], record["rights"]) == ("alice", ["status", "read", "operate"])


def test_whoami_lists_both_kinds_of_prefix(secured, cli, alice):
    identity = Identity("prod", CLIENT, "alice", ("writer",), prefixes=(b"svc/",), read_prefixes=(b"config/",))
    secured.caller = wire.CallerResult(0, identity.uri, "certificate", serial="7EAC01", read_uri=identity.read_uri)
    record = cli("whoami -o json --credentials", str(alice)).json
    assert (record["prefixes"], record["read_prefixes"]) == (["svc/"], ["config/"])


def test_whoami_at_a_plain_cluster_says_so(cluster: FakeCluster, cli: Cli) -> None:
    assert "does not use TLS" in cli("whoami").out
    assert cli("whoami -o json").json["name"] is None


@pytest.mark.long
@pytest.mark.parametrize(("options", "loads"), [([], False), (["--credentials"], True)])
def test_only_credentials_load_ssl(secured: FakeCluster, alice: Path, options: list[str], *, loads: bool) -> None:
    """A plain command does not pay for it."""
    program = "import sys; from raftctl.main import run; run(sys.argv[1:]); print('ssl' in sys.modules)"
    words = ["kv", "list", *(word for option in options for word in (option, str(alice)))]
    done = subprocess.run([sys.executable, "-c", program, *words], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines()[-1] == str(loads)
