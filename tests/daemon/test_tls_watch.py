"""What a running node does when its certificates change, and as their end comes near."""

import asyncio
import errno
import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftnode.config import access_file
from raftnode.config.settings import NodeSettings
from raftnode.daemon.tls import watch
from raftnode.daemon.tls.watch import LOOKS_PER_CHECK
from raftnode.wire.revocations import by_serial
from raftnode.wire.tls import Certificate, Credentials, TlsError
from tests.daemon.tls_helpers import NODE, Running
from tests.support import irregular
from tests.support.certificates import DAY, Authority, authority


def certificate_of(name: str, node: Running) -> Certificate:
    """Return the certificate of another node."""
    return Certificate((f"raft://demo/node/{name}",), "demo CA", "7EAC", node.now - DAY, node.now + DAY)


def test_a_new_certificate_is_taken_up_without_a_signal(node: Running) -> None:
    """Once copying is over, and once."""
    before = node.serial
    authority().issue(node.files.directory, NODE)
    assert node.look(1) == []
    ((type, data),) = node.look(1)
    assert type == "tls.reloaded"
    assert data["until"] == node.security.until
    assert node.serial != before
    assert node.checks == 1
    assert node.look() == []


def test_a_bad_set_leaves_the_old_one_in_force(node: Running, tmp_path: Path) -> None:
    """The same reason is told once; a good set ends it."""
    before = node.serial
    other = authority().issue(tmp_path / "new", NODE)
    shutil.copy(other / "node.crt", node.files.directory)
    ((type, data),) = node.look()
    assert type == "tls.reload_failed"
    assert all(name in str(data["reason"]) for name in ("node.key", "node.crt"))
    (node.files.directory / "node.crt").touch()
    assert node.look() == []
    assert node.serial == before
    assert node.watch.failures == [
        f"{data['reason']}; copy its files there again; "
        "to see how, run on the machine that has the CA: raftctl tls node n1"
    ]
    shutil.copy(other / "node.key", node.files.directory)
    assert [type for type, _ in node.look()] == ["tls.reloaded"]
    assert node.watch.failures == []


@pytest.mark.parametrize("name", ["ca.crt", "node.crt", "node.key"])
def test_a_file_that_disappears_changes_nothing(node: Running, name: str) -> None:
    """Nor does the mode change when the settings are read again."""
    (node.files.directory / name).unlink()
    assert [type for type, _ in node.look()] == ["tls.reload_failed"]
    assert [type for type, _ in node.reload()] == ["tls.reload_failed"]
    assert node.security.mode == "required"
    assert node.security.credentials is not None


def test_a_certificate_that_is_not_valid_now_is_not_taken_up(node: Running) -> None:
    """All others would refuse it. When its time has come, it is."""
    authority().issue(node.files.directory, NODE, begins_s=DAY, ends_s=2 * DAY)
    ((type, data),) = node.look()
    assert type == "tls.reload_failed"
    assert "is valid from" in str(data["reason"])
    node.now += 60
    assert node.look() == []
    node.now += DAY
    assert "tls.reloaded" in [type for type, _ in node.look()]


@pytest.mark.parametrize("source", ["shared", "new file", "vanished file"])
def test_a_revoked_certificate_is_not_taken_up(node: Running, tmp_path: Path, source: str) -> None:
    """The other members would refuse the node. The revocations that come with it are in force all the same."""
    before, new, file = node.serial, authority().issue(tmp_path / "new", NODE), node.files.directory / "access.toml"
    serial = Credentials(new).certificate.serial
    if source == "shared":
        node.security.shared = frozenset({by_serial(serial)})
    else:
        file.write_text(access_file.render_revocations([by_serial(serial)]))
    if source == "vanished file":
        node.look()
        file.unlink()
    shutil.copytree(new, node.files.directory, dirs_exist_ok=True)
    reasons = [data["reason"] for type, data in node.look(4) if type == "tls.reload_failed"]
    reason = f"the new certificate {serial} is revoked, so {before} stays in use"
    assert (node.serial, reasons.count(reason)) == (before, 1)
    assert f"{reason}; replace it before the next restart: raftctl tls renew n1" in node.watch.failures
    assert source == "shared" or by_serial(serial) in node.security.access.revocations
    assert any(reason in each for each in watch.reload_failures(node.security, node.files, NodeSettings()))
    authority().issue(node.files.directory, NODE)
    node.look()
    assert node.serial not in (before, serial)


def test_files_that_could_not_be_read_for_a_while_are_taken_up(node: Running, monkeypatch: pytest.MonkeyPatch) -> None:
    """The node may have had no descriptors left when it looked: a revocation must not be lost by that."""
    (node.files.directory / "access.toml").write_text('[[revoked]]\nname = "billing"\n')
    with monkeypatch.context() as patch:
        patch.setattr(access_file, "open_regular", Mock(side_effect=OSError(errno.EMFILE, "Too many open files")))
        assert [type for type, _ in node.look(3)] == ["tls.reload_failed"]
    assert [type for type, _ in node.look(1)] == ["tls.reloaded"]
    assert node.security.access.revoked_names == {"billing"}


@pytest.mark.long
@pytest.mark.parametrize("kind", irregular.KINDS)
@pytest.mark.parametrize("name", ["ca.crt", "node.crt", "node.key", "access.toml"])
def test_a_running_node_does_not_wait_for_what_is_no_regular_file(node: Running, name: str, kind: str) -> None:
    """All its work would stand still meanwhile."""
    irregular.put(kind, node.files.directory / name)
    ((type, data),) = node.look()
    assert type == "tls.reload_failed"
    assert f"{name}" in str(data["reason"])
    assert irregular.REASON in str(data["reason"])


def test_a_bug_does_not_end_the_watch(node: Running, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is told once, and the node goes on to look at its files."""
    ended = asyncio.CancelledError()
    monkeypatch.setattr(watch, "FILE_CHECK_SECONDS", 0.0)
    monkeypatch.setattr(node.watch, "look", Mock(side_effect=[ValueError("odd"), ValueError("odd"), None, ended]))
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(node.watch.run())
    ((type, data),) = node.events
    assert (type, data["reason"]) == ("tls.reload_failed", "this program has a bug: ValueError('odd')")


def test_revocations_are_taken_up_whatever_the_certificates_are(node: Running) -> None:
    """And a list that was lost revokes what it revoked."""
    access = node.files.directory / "access.toml"
    access.write_text('[[revoked]]\nname = "billing"\n')
    (node.files.directory / "node.crt").write_text("half a certific")
    assert [type for type, _ in node.look()] == ["tls.reload_failed", "tls.reloaded"]
    assert node.security.access.revoked_names == {"billing"}
    assert node.checks == 1
    access.unlink()
    ((type, data),) = node.look()
    assert type == "tls.reload_failed"
    assert "access.toml is missing" in str(data["reason"])
    assert node.security.access.revoked_names == {"billing"}


def test_when_an_authority_is_no_longer_trusted_connections_are_opened_anew(node: Running) -> None:
    """One more is no reason for it."""
    assert node.security.credentials is not None
    caller = node.security.identify(node.security.credentials.certificate, "")
    new = Authority.create("new CA")
    new.issue(node.files.directory, NODE, trusted=[authority(), new])
    node.look()
    node.security.check(caller)
    new.issue(node.files.directory, NODE)
    node.look()
    assert node.checks == 2
    with pytest.raises(TlsError, match="connect again"):
        node.security.check(caller)


def test_the_mode_changes_with_the_settings(tmp_path: Path) -> None:
    """From plain to TLS and back: each by an operator's word only, and only with a certificate."""
    node = Running(tmp_path, "off")
    assert [type for type, _ in node.reload("optional")] == ["tls.reload_failed"] * 1
    assert node.security.mode == "off"
    authority().issue(node.files.directory, NODE)
    assert [type for type, _ in node.look()] == ["tls.reloaded"]
    assert node.security.mode == "optional"
    node.reload("required")
    assert node.security.mode == "required"
    assert node.reload("off") == [("tls.reloaded", {"mode": "off"})]
    assert (node.security.mode, node.security.until) == ("off", "")
    assert node.checks == 3


def test_without_tls_a_reload_does_not_open_a_node_to_strangers(tmp_path: Path) -> None:
    """Who removes `mode = "off"` is told what is missing."""
    node = Running(tmp_path, "off")
    ((type, data),) = node.reload()
    assert type == "tls.reload_failed"
    assert "refusing to listen on 10.0.0.1 without TLS" in str(data["reason"])


def test_the_end_of_a_certificate_is_told_at_each_of_its_last_stages(tmp_path: Path) -> None:
    """Each once, however often the node looks."""
    authority().issue(tmp_path / "tls", NODE, ends_s=40 * DAY)
    node = Running(tmp_path)
    days = []
    for _ in range(100):
        node.now += DAY / 2
        days += [data["days"] for type, data in node.look() if type == "tls.expiring"]
    assert days == [29, 13, 6, 2, 0, -1]


def test_a_clock_that_was_ahead_silences_no_later_warning(tmp_path: Path) -> None:
    authority().issue(tmp_path / "tls", NODE, ends_s=40 * DAY)
    node = Running(tmp_path)
    for jump in (365 * DAY, -365 * DAY):
        node.now += jump
        node.security.expired_peers["n2"] = node.now
        node.look()
    node.wait(11 * DAY)
    node.security.expired_peers["n2"] = node.now
    assert [type for type, _ in node.look()] == ["tls.expiring", "tls.expired_peer"]


def test_who_is_let_in_with_little_is_told_once_an_hour(node: Running) -> None:
    """A node with an expired certificate, and a client without TLS while that is optional."""
    node.reload("optional")

    def hour() -> list[str]:
        node.security.expired_peers["n2"] = node.now
        node.security.note_plain_client("10.0.0.9:40112")
        node.security.note_plain_client("10.0.0.9:40113")
        return [type for type, _ in node.look()]

    assert hour() == ["tls.expired_peer", "client.plain"]
    assert hour() == []
    node.wait(3601)
    assert hour() == ["tls.expired_peer", "client.plain"]
    assert node.security.last_plain.endswith("Z 10.0.0.9:40113")


def test_a_revocation_that_fits_nobody_is_told_once(node: Running) -> None:
    """A name that no client can have, and a node's: that one is revoked by serial number."""
    file = node.files.directory / "access.toml"
    file.write_text('[[revoked]]\nname = "bill ing"\n[[revoked]]\nname = "N2"\n')

    def told() -> list[object]:
        node.security.identify(certificate_of("n2", node), "")
        return [data["name"] for type, data in node.look() if type == "tls.useless_revocation"]

    assert told() == ["bill ing"]
    assert told() == ["n2"]
    assert told() == []
    file.write_text('[[revoked]]\nname = "node/n2"\n')
    assert told() == ["node/n2"]


def test_open_connections_are_checked_from_time_to_time(node: Running) -> None:
    """Certificates and tokens end while they are in use."""
    node.look(LOOKS_PER_CHECK)
    assert node.checks == 1
