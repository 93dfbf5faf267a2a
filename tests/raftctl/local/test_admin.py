"""Which admin of pki/ the local `cluster` commands use."""

import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.local.admin import admin_in
from raftctl.pki.directory import Pki
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.revocation_file import write_revocations
from raftnode.wire.identity import CLIENT, Identity


@pytest.fixture
def pki(tmp_path):
    pki = Pki(str(tmp_path / "pki"))
    with pki.changing():
        pki.create("demo")
    return pki


def issue(pki, name, role="admin", days=90):
    pki.issue(Identity("demo", CLIENT, name, (role,)), days, pki.signer)


@pytest.mark.parametrize("fault", ["none", "revoked in the file", "revoked at a node", "expired", "narrowed"])
@pytest.mark.parametrize("other", ["admin2", "boss"])
def test_any_valid_admin_takes_the_place_of_admin(pki, tmp_path, monkeypatch, fault, other):
    issue(pki, "admin", "reader" if fault == "narrowed" else "admin", 1 if fault == "expired" else 90)
    for name, role in (("a", "writer"), ("b", "admin"), (other, "admin"), ("zebra", "admin")):
        issue(pki, name, role)
    pki.add_revocations(["name:b"] + ["name:admin"] * (fault == "revoked in the file"))
    write_revocations(RealFilesystem(), str(tmp_path), ["name:admin"] * (fault == "revoked at a node"))
    monkeypatch.setattr("raftctl.local.admin.time", SimpleNamespace(time=lambda: time.time() + 2 * 86400))
    assert Path(admin_in(pki.directory, [tmp_path])).name == ("admin" if fault == "none" else other)


def test_without_a_valid_admin_the_nodes_give_the_reason(pki):
    issue(pki, "a", "writer")
    assert admin_in(pki.directory) == ""
    issue(pki, "admin")
    pki.add_revocations(["name:admin"])
    assert admin_in(pki.directory) == str(pki.directory / "admin")
