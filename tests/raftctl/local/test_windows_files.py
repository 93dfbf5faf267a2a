"""Text files that an editor on Windows has saved: with a byte order mark, and lines that end with CR LF."""

import hashlib
from pathlib import Path

import pytest

from raftctl.local.contexts import load_contexts
from raftctl.local.credentials import load_credentials
from raftctl.pki.directory import Pki
from raftnode.cli_common.errors import UsageError
from raftnode.config.access_file import AccessList
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.settings import NodeSettings, SettingsError
from tests.raftctl.conftest import Cli
from tests.support.certificates import authority, trust

CLUSTER = '[cluster]\nname = "demo"\n[[node]]\nid = 1\nname = "n1"\naddress = "h1:7001"\n'


def save(path: Path, text: str, encoding: str = "utf-8-sig") -> Path:
    """Write a file as Notepad does."""
    path.write_text(text, encoding=encoding, newline="\r\n")
    return path


def test_settings_and_cluster_files_are_read(tmp_path: Path) -> None:
    """A mistake in one is still found in its line."""
    assert NodeSettings.load(save(tmp_path / "node.toml", '[log]\nlevel = "warn"\n')).log_level == "warn"
    assert ClusterFile.load(save(tmp_path / "cluster.toml", CLUSTER)).name == "demo"
    with pytest.raises(SettingsError) as caught:
        ClusterFile.load(save(tmp_path / "cluster.toml", CLUSTER.replace('"demo"', '"de mo"')))
    assert caught.value.line == 2


def test_contexts_are_read(tmp_path: Path) -> None:
    file = save(tmp_path / "contexts.toml", 'current = "demo"\n[contexts.demo]\nendpoints = ["h1:7001"]\n')
    assert load_contexts(str(file)).saved["demo"].endpoints == ("h1:7001",)


def test_tokens_are_read_and_found(tmp_path: Path) -> None:
    """The list may have the SHA-256 in capital letters, as PowerShell's Get-FileHash prints it."""
    trust(tmp_path, [authority()])
    save(tmp_path / "token", "s3cret\n").chmod(0o600)
    token = load_credentials(str(tmp_path)).token
    digest = hashlib.sha256(b"s3cret").hexdigest().upper()
    text = f'[[token]]\nname = "ci"\nsha256 = "{digest}"\nroles = ["reader"]\n'
    access = AccessList.load(save(tmp_path / "access.toml", text))
    caller = access.find(token, "demo")
    assert caller is not None
    assert access.has_token(caller)


def test_the_authoritys_list_can_be_continued(cli: Cli, tmp_path: Path) -> None:
    place = tmp_path / "pki"
    assert cli("tls init --name demo --pki", str(place)).code == 0
    assert cli("tls client anna --role reader --pki", str(place)).code == 0
    save(place / "access.toml", '[[revoked]]\nname = "bob"\n')
    assert cli("tls revoke anna --offline --pki", str(place)).code == 0
    assert Pki(str(place)).access.revoked_names == {"anna", "bob"}


@pytest.mark.parametrize("quoted", ["\u201cdemo\u201d", "`demo`", '"demo\u201d', "\u2018demo\u2019"])
def test_other_quotation_marks_are_refused_by_name(tmp_path: Path, quoted: str) -> None:
    """Word processors and chat programs write them. "Invalid value" would not say what is wrong with the line."""
    with pytest.raises(SettingsError, match=r"line 2 has the character .* in place of a plain quotation mark"):
        ClusterFile.load(save(tmp_path / "cluster.toml", CLUSTER.replace('"demo"', quoted)))


def test_a_huge_file_is_refused_before_it_fills_the_memory(cli: Cli, tmp_path: Path) -> None:
    """As when a disk image or a log is given by mistake. The limit is named."""
    huge = tmp_path / "huge"
    with huge.open("wb") as file:
        file.truncate(1 << 40)
    huge.chmod(0o600)
    (tmp_path / "contexts.toml").symlink_to(huge)
    (tmp_path / "ca.crt").symlink_to(huge)
    (tmp_path / "pki").mkdir()
    (tmp_path / "pki" / "ca.crt").symlink_to(huge)
    for line in (
        f"cluster list -f {huge}",
        "context list",
        f"status -e 127.0.0.1:1 --credentials {tmp_path}",
        f"tls node n1 --pki {tmp_path / 'pki'}",
        f"cluster bench --compare {huge} -e 127.0.0.1:1",
    ):
        got = cli(line)
        assert (got.code, "at most 16 MiB are read" in got.err) == (2, True), (line, got.err)


@pytest.mark.parametrize(("mark", "offset"), [(b"", 8), (b"\xef\xbb\xbf", 11)])
def test_the_offset_of_a_wrong_byte_counts_the_byte_order_mark(tmp_path: Path, mark: bytes, offset: int) -> None:
    (tmp_path / "node.toml").write_bytes(mark + b"[log]\r\n#\xe9")
    with pytest.raises(SettingsError, match=f"is not UTF-8 text at byte {offset}\\b"):
        NodeSettings.load(tmp_path / "node.toml")


def test_utf_16_is_refused_by_name(tmp_path: Path) -> None:
    """PowerShell writes it, and TOML is always UTF-8."""
    with pytest.raises(SettingsError, match="is UTF-16 text: save it as UTF-8"):
        NodeSettings.load(save(tmp_path / "node.toml", "[log]\n", "utf-16"))
    trust(tmp_path, [authority()])
    save(tmp_path / "token", "s3cret\n", "utf-16").chmod(0o600)
    with pytest.raises(UsageError) as caught:
        load_credentials(str(tmp_path))
    assert "is UTF-16 text" in caught.value.why
