"""A short check of each release's data directory. test_data_processes.py reads all data, and runs nodes on it."""

import json
from datetime import UTC, datetime

import pytest
import tomli_w

from raftctl.main import run
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.revocation_file import read_revocations
from tests.compatibility.releases import HERE
from tests.compatibility.stored import find, unpack


@pytest.mark.parametrize("name", find("*/data"))
def test_a_directory_is_intact_and_has_the_entries_that_its_release_exported(name, tmp_path, capsys):
    old = unpack(name, tmp_path)
    head, *entries = map(json.loads, (old / "export.jsonl").read_text().splitlines())
    assert run(["log", "export", str(head["first"]), str(head["last"]), "--data-dir", str(old / "n1")]) == 0
    _, *found = map(json.loads, capsys.readouterr().out.splitlines())
    assert entries
    for now, then in zip(found, entries, strict=True):
        assert now.items() >= then.items()
    assert run(["log", "verify", "--data-dir", str(old / "n1")]) == 0


REVOCATIONS = HERE / "revocations"
N3, N3_GATEWAY = "6728D11439FBA098A23D31CBFE8FC03963B12E17", "53B1DC08F94ACF71A69A7AE5198D7B7C9699AFE6"


def test_the_first_format_of_the_shared_revocations_is_read():
    found = read_revocations(RealFilesystem(), str(REVOCATIONS))
    assert found.revocations == ("name:billing", "name:spare", f"serial:{N3_GATEWAY}", f"serial:{N3}")
    assert [each.name for each in found.certificates] == ["n1", "n2", "n3"]
    assert (found.certificates[2].node, found.certificates[2].gateway) == ((N3,), (N3_GATEWAY,))


def test_the_first_backup_with_revocations_is_restored_with_them(tmp_path, capsys):
    file, cluster_id = tmp_path / "cluster.toml", f"old@{datetime.now(UTC):%Y%m%dT%H%M%SZ}"
    node = {"id": 1, "name": "n1", "address": "127.0.0.1:1", "data_dir": "n1"}
    file.write_text(tomli_w.dumps({"cluster": {"name": "old", "id": cluster_id}, "node": [node]}))
    assert run(["snapshot", "restore", str(REVOCATIONS / "backup.snap"), "-f", str(file), "--name", "n1"]) == 0
    assert "a node without TLS admits everyone" in capsys.readouterr().err
    found = read_revocations(RealFilesystem(), str(tmp_path / "n1"))
    assert found.revocations == ("name:billing", f"serial:{N3_GATEWAY}", f"serial:{N3}")
