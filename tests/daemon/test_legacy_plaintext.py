"""A node that ran without TLS under 0.1.0 goes on so after the upgrade. No other node does."""

import asyncio
import io
import json
import shutil
from pathlib import Path

import pytest

from raftnode.cli_common.errors import CommandError
from raftnode.config.settings import NodeSettings
from raftnode.daemon.log import LogWriter
from raftnode.daemon.start_check import open_security
from raftnode.daemon.startup import keep_legacy_plaintext
from raftnode.daemon.tls.files import TlsFiles
from raftnode.daemon.tls.security import Security
from raftnode.storage.data_dir import DataDir
from raftnode.storage.legacy_plaintext import LegacyPlaintext
from raftnode.storage.wal import Wal
from tests.compatibility.stored import unpack
from tests.daemon.tls_helpers import Running
from tests.support.certificates import authority

NODE = "raft://demo/node/n1"


@pytest.fixture
def old(tmp_path: Path) -> Path:
    """A data directory that only 0.1.0 has used."""
    return unpack("0.1.0/data/n1", tmp_path / "n1")


def security(directory: Path, mode: str = "") -> Security:
    """Decide as at a start where every machine reaches the node."""
    return asyncio.run(open_security(TlsFiles(directory, "demo", "n1"), NodeSettings(tls_mode=mode), "0.0.0.0:7001"))


def log_to(stream: io.StringIO) -> LogWriter:
    return LogWriter("n1", format="json", wall_clock=lambda: 0.0, stream=stream)


def run_once(directory: Path) -> None:
    """Leave what a start leaves."""
    if security(directory).inherited:
        keep_legacy_plaintext(LegacyPlaintext(directory), "0.0.0.0:7001", log_to(io.StringIO()))
    data_dir = DataDir.open(directory)
    Wal.open(data_dir.wal_path).close()
    data_dir.close()


def test_it_goes_on_without_tls_at_every_start(old: Path) -> None:
    """Also when a log of this version is in its directory."""
    for _ in range(3):
        found = security(old)
        assert (found.mode, found.inherited) == ("off", True)
        run_once(old)
    assert not security(old, "off").inherited


def test_it_needs_certificates_once_it_has_used_some(old: Path) -> None:
    """A mount that failed must not open it to everybody."""
    run_once(old)
    authority().issue(old / "tls", NODE)
    node = Running(old)
    node.look()
    shutil.rmtree(old / "tls")
    with pytest.raises(CommandError) as refused:
        security(old)
    assert refused.value.code == "E_TLS_MISSING"


def test_certificates_before_the_first_start_count_too(old: Path) -> None:
    """It was never without them under this version."""
    authority().issue(old / "tls", NODE)
    run_once(old)
    shutil.rmtree(old / "tls")
    with pytest.raises(CommandError) as refused:
        security(old)
    assert refused.value.code == "E_TLS_MISSING"


def test_a_running_node_that_is_told_a_mode_inherits_none(old: Path) -> None:
    """SIGHUP after `mode = "off"` ends the warning."""
    node = Running(old, "off")
    node.reload("")
    assert node.security.inherited
    node.reload("off")
    assert not node.security.inherited


def test_the_log_says_why_and_what_to_do(old: Path) -> None:
    """And if the mark cannot be left, what the next start will need."""
    lines = io.StringIO()
    keep_legacy_plaintext(LegacyPlaintext(old), "0.0.0.0:7001", log_to(lines))
    keep_legacy_plaintext(LegacyPlaintext(old / "missing"), "0.0.0.0:7001", log_to(lines))
    first, _, last = map(json.loads, lines.getvalue().splitlines())
    assert (first["event"], first["level"], first["listen"]) == ("tls.missing", "warn", "0.0.0.0:7001")
    assert "MOVE A RUNNING CLUSTER TO TLS" in first["advice"]
    assert last["event"] == "tls.past_not_kept"
    assert "the next start needs that" in last["advice"]
