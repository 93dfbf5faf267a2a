"""A small model of the benchmark of whole commands. It judges no speed."""

import re
import subprocess

import pytest

from tests.benchmarks import terminal

ONCE = ["--runs", "1", "--starts", "1"]


def test_each_command_runs_against_the_benchmarks_own_cluster(capsys, monkeypatch):
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", "production/pki/admin")
    terminal.main([*ONCE, "--no-etcd"])
    names = re.findall(r"^\| (.+) \| [\d,]+ ms \| - \| - \|$", capsys.readouterr().out, re.MULTILINE)
    assert names == ["from nothing to the first write", *(f"`{name}`" for name in terminal.COMMANDS)]


def test_a_failed_command_gives_no_figure(capsys, monkeypatch):
    monkeypatch.setattr(terminal, "COMMANDS", {"kv get": ("kv get missing", "get missing")})
    with pytest.raises(subprocess.CalledProcessError):
        terminal.main([*ONCE, "--no-etcd"])
    table, errors = capsys.readouterr()
    assert "kv get" not in table
    assert "missing" in errors


def test_a_row_has_the_medians_and_their_ratio(capsys):
    terminal.print_row("`status`", [(1500, 20), (9000, 30), (100, 500)])
    assert capsys.readouterr().out == "| `status` | 1,500 ms | 30 ms | 50.0 |\n"


@pytest.mark.parametrize(("arguments", "cause"), [([], "no etcd"), (["--runs", "0", "--no-etcd"], "at least 1")])
def test_a_run_that_cannot_measure_is_refused(capsys, monkeypatch, tmp_path, arguments, cause):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(SystemExit):
        terminal.main(arguments)
    assert cause in capsys.readouterr().err
