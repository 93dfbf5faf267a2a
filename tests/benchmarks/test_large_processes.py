"""A small model of the benchmark of large clusters. It judges no speed."""

from tests.benchmarks import large


def test_every_task_succeeds_under_load(capsys):
    code = large.main(["--keys", "3000"])
    table, errors = capsys.readouterr()
    assert code == 0, table + errors
    failed_puts = [row.split("|")[3].strip() for row in table.splitlines()[2:]]
    assert failed_puts == ["no load"] * 2 + ["0"] * 11


def test_a_failed_task_fails_the_run_and_later_tasks_still_run(capsys, monkeypatch):
    monkeypatch.setitem(large.TASKS, "save", lambda operator: operator.measure("kv get", "missing"))
    assert large.main(["--keys", "10", "save", "export"]) == 1
    *_, failed, later = capsys.readouterr().out.splitlines()
    assert "exit code" in failed
    assert "kv export" in later
    assert "exit code" not in later
