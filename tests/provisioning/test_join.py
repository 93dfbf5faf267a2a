"""`raftnode join` over TLS, against scripted nodes."""

import dataclasses
import hashlib
import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from raftnode import commands
from raftnode.cli_common.errors import ConflictError, NotAllowedError, RefusedError, UnknownOutcomeError, UsageError
from raftnode.client.dispatch.discovery import KnownNodes
from raftnode.config.access_file import AccessList, Token, render_revoked, render_token
from raftnode.provisioning.join import JoinRequest, access_warning, join
from raftnode.storage.data_dir import DataDir, format_data_dir, origin_of, read_identity, restored_index_of
from raftnode.storage.filesystem import NoSpaceError
from raftnode.wire import client as wire
from raftnode.wire.identity import Identity
from raftnode.wire.revocations import RevocationStatus, digest_of
from raftnode.wire.tls import Credentials
from tests.support.certificates import authority
from tests.support.fake_node import CLUSTER_ID, ONLY_IN_FILE, FakeCluster
from tests.support.permissions import deny
from tests.support.replacement import replaced
from tests.support.replicas import first_configuration


@pytest.fixture(params=["the caller", "another user"])
def user(request: pytest.FixtureRequest) -> int:
    """The owner of the node's files."""
    if request.param == "the caller":
        return os.geteuid()
    if os.geteuid() != 0:
        pytest.skip("only root can give files away")
    return 65534


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[FakeCluster]:
    with FakeCluster(
        credentials={i: authority().issue(tmp_path / f"{i}", f"raft://demo/node/n{i}") for i in (1, 2, 3)}
    ) as c:
        yield c


def request(cluster: FakeCluster, data_dir: Path, credentials: Path | None = None) -> JoinRequest:
    return JoinRequest(tuple(cluster.endpoints.split(",")), "n4", "127.0.0.1:1", data_dir, credentials=credentials)


def test_a_node_joins_with_its_own_certificate(cluster: FakeCluster, tmp_path: Path) -> None:
    """It is in the data directory before that is formatted. A second time there is nothing to do."""
    data_dir = tmp_path / "data"
    authority().issue(data_dir / "tls", "raft://demo/node/n4")
    assert join(request(cluster, data_dir))[:3] == (4, True, True)
    assert read_identity(data_dir).node_name == "n4"
    assert (data_dir / "tls" / "node.key").exists()
    assert join(request(cluster, data_dir))[:3] == (4, False, True)
    assert sum(node.refused for node in cluster.nodes.values()) == 0


def test_a_removed_node_joins_again_after_its_data_was_moved_away(
    cluster: FakeCluster, tmp_path: Path, user: int
) -> None:
    """What the error says can be pasted. The node keeps its certificate, its settings, and its user if root does it."""
    data_dir = tmp_path / "the data"
    authority().issue(data_dir / "tls", "raft://demo/node/n4")
    assert join(request(cluster, data_dir))[:3] == (4, True, True)
    (data_dir / "node.toml").write_text("# mine\n")
    for path in (data_dir, *data_dir.rglob("*")):
        os.chown(path, user, -1)
    cluster.members = [member for member in cluster.members if member.id != 4]
    with pytest.raises(RefusedError, match="n4 was removed from the cluster") as caught:
        join(request(cluster, data_dir))
    subprocess.run(caught.value.next_step.partition("this command: ")[2], shell=True, check=True)
    assert join(request(cluster, data_dir)).changed
    assert (data_dir / "node.toml").read_text() == "# mine\n"
    assert {path.stat().st_uid for path in (data_dir, *data_dir.rglob("*"))} == {user}


@pytest.mark.parametrize("former", [{"cluster_id": "former"}, {"node_name": "n3"}])
def test_data_of_another_member_can_be_moved_away(cluster: FakeCluster, tmp_path: Path, former: dict[str, str]) -> None:
    """As `raftctl cluster plan` promises. The printed command does it."""
    data_dir = tmp_path / "data"
    identity = {"cluster_id": CLUSTER_ID, "node_name": "n4"} | former
    format_data_dir(
        data_dir,
        cluster_name="demo",
        node_id=7,
        address="127.0.0.1:1",
        capacity="learner",
        configuration=first_configuration([1, 2, 3]),
        **identity,
    )
    authority().issue(data_dir / "tls", "raft://demo/node/n4")
    with pytest.raises(ConflictError, match="another") as caught:
        join(request(cluster, data_dir))
    subprocess.run(caught.value.next_step.partition("this command: ")[2], shell=True, check=True)
    assert join(request(cluster, data_dir)).changed


def test_a_node_that_joins_with_other_files_is_told_to_copy_its_own(
    cluster: FakeCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str], user: int
) -> None:
    """Without a certificate in its data directory it would run without TLS, and every other node would refuse it."""

    def said(credentials: Path, data_dir: Path) -> str:
        commands.join.function(cluster.endpoints, "n4", "127.0.0.1:1", data_dir, credentials=credentials)
        return capsys.readouterr().err

    os.chown(tmp_path, user, -1)
    own = authority().issue(tmp_path / "n4", "raft://demo/node/n4")
    first = said(own, tmp_path / "data")
    command = first.partition("copy its certificate: ")[2].splitlines()[0]
    subprocess.run(command, shell=True, check=True)
    assert Credentials(tmp_path / "data" / "tls").certificate == Credentials(own).certificate
    assert {path.stat().st_uid for path in (tmp_path / "data").rglob("*")} == {user}
    assert "certificate" not in said(own, tmp_path / "data")
    for number, other in enumerate(("client/olga?role=operator", "node/n1")):
        credentials = authority().issue(tmp_path / str(number), f"raft://demo/{other}")
        assert "raftctl tls node n4" in said(credentials, tmp_path / f"data {number}")


def test_a_node_without_a_certificate_is_told_so_at_once(cluster: FakeCluster, tmp_path: Path) -> None:
    """Not at the deadline, and nothing is formatted."""
    with pytest.raises(NotAllowedError) as caught:
        join(request(cluster, tmp_path / "data"))
    assert (caught.value.code, caught.value.exit_code) == ("E_TLS_REQUIRED", 9)
    with pytest.raises(UsageError) as unusable:
        join(request(cluster, tmp_path / "data", tmp_path))
    assert unusable.value.code == "E_TLS_FILES"
    assert not (tmp_path / "data").exists()


def test_a_node_that_joins_without_the_others_access_toml_is_warned(
    cluster: FakeCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """It would let in the clients that the others refuse. Repeating the command shows whether it has the file now."""
    file = authority().issue(tmp_path / "data" / "tls", "raft://demo/node/n4") / "access.toml"
    revoked = b'[[revoked]]\nname = "dev"\n'
    tls = wire.TlsStatus("required", access=hashlib.sha256(revoked).hexdigest(), revocations=ONLY_IN_FILE)
    cluster.interfere = lambda node, request: (
        wire.StatusResult(0, msgspec.structs.replace(cluster.status(node), tls=tls))
        if isinstance(request, wire.GetStatus)
        else None
    )
    for content, warned in ((None, True), (b"", True), (revoked, False)):
        if content is not None:
            file.write_bytes(content)
        commands.join.function(cluster.endpoints, "n4", "127.0.0.1:1", tmp_path / "data")
        assert ("revoked clients may be able to connect to it" in capsys.readouterr().err) == warned


@pytest.mark.parametrize(
    ("own", "unshared", "effect"),
    [
        ("", 0, None),
        ("", 1, "revoked clients may be able to connect to it"),
        (render_revoked("name", "dev"), 1, None),
        (render_token(Token(Identity("", "client", "ci"), "0" * 64)), 0, "it accepts other tokens"),
    ],
)
def test_another_access_toml_matters_only_for_tokens_and_unshared_revocations(own, unshared, effect) -> None:
    enforced = digest_of(["name:dev"])
    known = RevocationStatus("", enforced, AccessList().tokens_digest, 1 - unshared, unshared)
    leaders = wire.TlsStatus("required", access="another", revocations=known)
    warning = access_warning("n4", AccessList.parse(Path("access.toml"), own.encode()), leaders)
    assert (warning and warning[0].partition(": ")[2]) == effect


def test_a_removed_member_is_refused_through_a_follower(cluster: FakeCluster, tmp_path: Path) -> None:
    authority().issue(tmp_path / "data/tls", "raft://demo/node/n4")
    asked = dataclasses.replace(request(cluster, tmp_path / "data"), endpoints=(cluster.endpoints.split(",")[1],))
    join(asked)
    assert join(asked).is_member
    cluster.members = [member for member in cluster.members if member.id != 4]
    with pytest.raises(RefusedError, match="n4 was removed"):
        join(asked)


def test_a_member_keeps_its_directory_at_another_address(cluster: FakeCluster, tmp_path: Path) -> None:
    """It has not run yet, so only the leader knows of the move."""
    authority().issue(tmp_path / "data/tls", "raft://demo/node/n4")
    first = request(cluster, tmp_path / "data")
    join(first)
    moved = dataclasses.replace(first, address="[::1]:2")
    with pytest.raises(ConflictError, match="another node"):
        join(moved)
    cluster.members = [msgspec.structs.replace(m, address="[0::1]:2") if m.id == 4 else m for m in cluster.members]
    for asked in (moved, dataclasses.replace(first, address="localhost:1")):
        assert join(asked)[:3] == (4, False, True)


def test_another_address_in_the_boot_line_does_not_move_a_member(
    cluster: FakeCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    authority().issue(tmp_path / "data" / "tls", "raft://demo/node/n4")
    commands.join.function(cluster.endpoints, "n4", "127.0.0.1:1", tmp_path / "data")
    with closing(DataDir.open(tmp_path / "data")) as data_dir:
        data_dir.next_boot()
    commands.join.function(cluster.endpoints, "n4", "localhost:1", tmp_path / "data")
    assert "member update" not in "".join(capsys.readouterr())
    commands.join.function(cluster.endpoints, "n4", "127.0.0.1:2", tmp_path / "data")
    assert "raftctl member update n4 --address 127.0.0.1:2 -e" in "".join(capsys.readouterr())


@pytest.mark.parametrize("fault", ["foreign file", "no permission", "link to nowhere", "file above"])
def test_an_unusable_directory_adds_no_member(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    data_dir, credentials = tmp_path / "top" / "data", authority().issue(tmp_path / "n4", "raft://demo/node/n4")
    if fault == "link to nowhere":
        data_dir.parent.symlink_to(tmp_path / "unmounted")
    elif fault == "file above":
        data_dir.parent.touch()
    elif fault == "foreign file":
        data_dir.mkdir(parents=True)
        (data_dir / ".bashrc").touch()
    else:
        data_dir.parent.mkdir()
        deny(monkeypatch, data_dir.parent, ["os.open", "os.mkdir"])
    with pytest.raises(ConflictError) as caught:
        join(request(cluster, data_dir, credentials))
    assert (caught.value.code, len(cluster.members)) == ("E_DATA_DIR", 3)


def test_a_directory_that_fails_after_the_addition_gives_an_unknown_outcome(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The exit codes 6, 8 and 9 promise that nothing was changed."""
    asked = request(cluster, tmp_path / "data", authority().issue(tmp_path / "n4", "raft://demo/node/n4"))
    with monkeypatch.context() as patch:
        patch.setattr("raftnode.provisioning.join.format_data_dir", Mock(side_effect=NoSpaceError("the disk is full")))
        with pytest.raises(UnknownOutcomeError, match="n4 is a member now"):
            join(asked)
    assert join(asked)[:2] == (4, True)


@pytest.mark.parametrize("witness", [1, 3])
def test_an_id_is_not_used_again_if_any_member_knows_its_directory(
    cluster: FakeCluster, tmp_path: Path, witness: int
) -> None:
    """After an election, the leader's match_index of a wiped learner is 0."""
    credentials = authority().issue(tmp_path / "n4", "raft://demo/node/n4")
    join(request(cluster, tmp_path / "first", credentials))

    def remember(node: int, asked: wire.AnyRequest) -> wire.StatusResult | None:
        if not isinstance(asked, wire.GetStatus):
            return None
        status = cluster.status(node)
        met = "first" if node == witness else ""
        members = [msgspec.structs.replace(m, instance_id=met, match_index=0) for m in status.members]
        return wire.StatusResult(0, msgspec.structs.replace(status, members=members))

    cluster.interfere = remember
    with pytest.raises(RefusedError) as caught:
        join(request(cluster, tmp_path / "second", credentials))
    assert (caught.value.code, (tmp_path / "second").exists()) == ("E_MEMBER_WIPED", False)


@pytest.mark.parametrize(("restored_index", "origin"), [(0, ""), (15, "15")])
def test_a_new_node_takes_the_index_of_the_restore_as_its_origin(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, restored_index: int, origin: str
) -> None:
    """A later index would hide the gateways that have registered since the restore."""
    later = {"first_log_index": 21, "applied_index": 40, "commit_index": 41, "last_log_index": 42}
    with FakeCluster() as cluster:
        plain = cluster.status
        monkeypatch.setattr(
            cluster, "status", lambda node: msgspec.structs.replace(plain(node), restored_index=restored_index, **later)
        )
        join(request(cluster, tmp_path / "data"))
    identity = read_identity(tmp_path / "data")
    assert (origin_of(identity.instance_id), restored_index_of(identity, [])) == (origin, restored_index)


def test_a_node_that_waits_for_a_leader_joins_no_other_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    survey = KnownNodes.survey

    async def replace_afterward(self, *arguments, **options):
        found = await survey(self, *arguments, **options)
        if not cluster.stopped:
            stack.enter_context(replaced(cluster))
        return found

    monkeypatch.setattr(KnownNodes, "survey", replace_afterward)
    with FakeCluster(leader=0) as cluster, ExitStack() as stack, pytest.raises(UsageError, match=CLUSTER_ID):
        join(request(cluster, tmp_path / "data"))
