"""A short check of each release's data directory. test_data_processes.py reads all data, and runs nodes on it."""

import json

import pytest

from raftctl.main import run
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
