"""Which files a node needs for TLS, and when it must not start without them."""

import shutil
from pathlib import Path

import pytest

from raftnode.cli_common.errors import CommandError
from raftnode.config.settings import NodeSettings
from raftnode.daemon.start_check import open_security
from raftnode.daemon.tls.files import TlsFiles
from raftnode.daemon.tls.security import Security
from tests.support import irregular
from tests.support.certificates import DAY, Authority, authority, trust

NODE = "raft://demo/node/n1"


@pytest.fixture
def files(tmp_path: Path) -> TlsFiles:
    """A data directory without certificates."""
    return TlsFiles(tmp_path, "demo", "n1")


def opened(files: TlsFiles, mode: str = "", listen: str = "127.0.0.1:7001") -> Security:
    import asyncio

    return asyncio.run(open_security(files, NodeSettings(tls_mode=mode), listen))


def refusal(files: TlsFiles, mode: str = "", listen: str = "127.0.0.1:7001") -> CommandError:
    with pytest.raises(CommandError) as caught:
        opened(files, mode, listen)
    return caught.value


@pytest.mark.parametrize(
    "listen", ["127.0.0.1:7001", "127.8.0.1:0", "[::1]:7001", "localhost:7001", "[::ffff:127.0.0.1]:7001"]
)
def test_a_node_that_only_its_machine_reaches_needs_no_tls(files: TlsFiles, listen: str) -> None:
    """For trying things out."""
    assert opened(files, "", listen).mode == "off"


@pytest.mark.parametrize(
    "listen", ["0.0.0.0:7001", "[::]:7001", "10.0.0.1:7001", "[::ffff:10.0.0.1]:7001", "192.168.1:0"]
)
def test_a_node_that_others_reach_does_not_start_without_tls(files: TlsFiles, listen: str) -> None:
    """Unless an operator has written that it may."""
    problem = refusal(files, "", listen)
    assert (problem.code, problem.exit_code) == ("E_TLS_MISSING", 2)
    assert "raftctl tls node n1" in problem.next_step
    assert "tls init" not in problem.next_step, "the cluster of a restored node has an authority"
    assert 'mode = "off"' in problem.next_step
    assert str(files.directory.parent / "node.toml") in problem.next_step
    assert opened(files, "off", listen).mode == "off"


def test_a_node_with_a_certificate_wants_tls(files: TlsFiles) -> None:
    """On loopback too."""
    authority().issue(files.directory, NODE)
    security = opened(files)
    assert security.mode == "required"
    assert security.credentials is not None
    assert security.until.startswith("20")


def test_a_node_starts_with_a_certificate_that_has_ended(files: TlsFiles) -> None:
    """The others still let it in for a while, and it takes up a new one without another start."""
    authority().issue(files.directory, NODE, begins_s=-90 * DAY, ends_s=-DAY)
    assert opened(files).mode == "required"


@pytest.mark.parametrize("mode", ["required", "optional"])
def test_a_mode_with_tls_needs_certificates(files: TlsFiles, mode: str) -> None:
    """A node that began without would let in anybody, or nobody."""
    problem = refusal(files, mode)
    assert (problem.code, problem.exit_code) == ("E_TLS_FILES", 2)
    assert "there is no" in problem.why


def test_a_certificate_that_is_gone_is_no_reason_to_go_without(files: TlsFiles) -> None:
    """Its key is still there."""
    authority().issue(files.directory, NODE)
    (files.directory / "node.crt").unlink()
    assert refusal(files).code == "E_TLS_FILES"


def test_files_that_cannot_be_used_are_named(files: TlsFiles, tmp_path: Path) -> None:
    """Exit 2, whatever is wrong with them: the node has not started."""
    good = authority().issue(tmp_path / "good", NODE)
    other = authority().issue(tmp_path / "other", "raft://demo/node/n2")

    def problem(name: str, *, source: Path | None = None, mode: int | None = None) -> str:
        shutil.rmtree(files.directory, ignore_errors=True)
        shutil.copytree(good, files.directory)
        if source is not None:
            shutil.copy(source, files.directory / name)
        if mode is not None:
            (files.directory / name).chmod(mode)
        found = refusal(files)
        assert (found.code, found.exit_code) == ("E_TLS_FILES", 2)
        return found.why

    assert "chmod 600" in problem("node.key", mode=0o644)
    both = problem("node.key", source=other / "node.key")
    assert all(name in both for name in ("node.key", "node.crt"))
    empty = tmp_path / "empty"
    empty.touch()
    for name in ("ca.crt", "node.crt", "node.key"):
        assert name in problem(name, source=empty)
    trust(tmp_path / "strange", [Authority.create("other CA")])
    assert "was issued by demo CA, which" in problem("ca.crt", source=tmp_path / "strange" / "ca.crt")
    assert "node.crt holds no complete certificate" in problem("node.crt", source=good / "node.key")
    assert "node.key holds no complete private key" in problem("node.key", source=good / "node.crt", mode=0o600)
    (tmp_path / "access").write_text("[[tokn]]")
    assert "did you mean 'token'?" in problem("access.toml", source=tmp_path / "access")


@pytest.mark.parametrize("kind", irregular.KINDS)
@pytest.mark.parametrize("name", ["ca.crt", "node.crt", "node.key", "access.toml"])
def test_what_is_no_regular_file_is_refused_by_name(files: TlsFiles, name: str, kind: str) -> None:
    """The start does not wait until somebody writes into a pipe."""
    authority().issue(files.directory, NODE)
    irregular.put(kind, files.directory / name)
    problem = refusal(files)
    assert (problem.code, problem.exit_code) == ("E_TLS_FILES", 2)
    assert f"{files.directory / name}" in problem.why
    assert irregular.REASON in problem.why


@pytest.mark.parametrize(
    ("there", "missing"),
    [
        (["ca.crt"], "node.crt"),
        (["node.key"], "node.crt"),
        (["node.crt"], "ca.crt"),
        (["ca.crt", "node.crt"], "node.key"),
    ],
)
def test_a_part_of_a_set_is_no_reason_to_go_without(files: TlsFiles, there: list[str], missing: str) -> None:
    """A file that is missing is named, and not one that only a client has."""
    authority().issue(files.directory, NODE)
    for name in {"ca.crt", "node.crt", "node.key"} - set(there):
        (files.directory / name).unlink()
    assert missing in refusal(files).why


def test_a_certificate_of_another_node_is_refused(files: TlsFiles) -> None:
    """All other nodes would refuse it, one after the other."""
    authority().issue(files.directory, "raft://demo/node/n2")
    assert "belongs to node n2 of cluster demo; this is node n1 of cluster demo" in refusal(files).why
