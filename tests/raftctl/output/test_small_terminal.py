"""On a terminal of 80 columns and 24 lines, the main thing is visible, and no word is broken."""

import io
import shlex
import time

import pytest

from raftctl.cli.options import confirm
from raftctl.diagnosis.findings import Finding, Severity
from raftctl.output.output import Output, note
from raftctl.output.report import Column, Report
from raftctl.output.shell_commands import wrap_error
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import ConditionFalse
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord
from tests.raftctl.conftest import Cli, Outcome, use_terminal
from tests.raftctl.facts import find
from tests.support.fake_node import FakeCluster

PROSE = "if voters are permanently lost, do not restart the others until you have saved their data"

DOWN = Finding(Severity.CRITICAL, "voter.down", "n3", "n3 is down", "kill -CONT 7", evidence=("it is stopped",))
ELECTIONS = Finding(Severity.WARNING, "leader.flapping", "", "9 elections", evidence=("a leader was lost",) * 20)
NO_BACKUP = Finding(Severity.NOTE, "backup.none", "", "there is no backup")


@pytest.fixture
def terminal(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    use_terminal(monkeypatch)


def visible(done: Outcome) -> str:
    """Return the lines that stay above the shell's next prompt. All lines must fit."""
    lines = (done.out + done.err).splitlines()
    assert max(map(len, lines)) <= 80
    return "\n".join(lines[-23:])


def test_notes_are_folded_beside_a_critical_finding(cluster: FakeCluster, cli: Cli, monkeypatch) -> None:
    """A pipe, JSON and -o wide have all of them."""
    find(monkeypatch, [DOWN, NO_BACKUP, NO_BACKUP])
    piped = cli("doctor").out
    assert piped.count(NO_BACKUP.text) == 2
    use_terminal(monkeypatch)
    assert cli("doctor").out.splitlines() == [*piped.splitlines()[:-2], "  2 notes folded; -o wide shows all"]
    assert cli("doctor -o wide").out == piped
    assert len(cli("doctor -o json").json["findings"]) == 3


def test_notes_stay_beside_a_warning_if_they_fit(cluster: FakeCluster, cli: Cli, terminal, monkeypatch) -> None:
    find(monkeypatch, [ELECTIONS._replace(evidence=()), NO_BACKUP])
    assert NO_BACKUP.text in cli("doctor").out


@pytest.mark.parametrize("count", range(12, 22))
def test_old_elections_do_not_displace_the_first_finding(
    cluster: FakeCluster, cli: Cli, terminal, monkeypatch, count: int
) -> None:
    """At any length, also if the endpoints make the error longer. The warning keeps its sentence."""
    find(monkeypatch, [DOWN, ELECTIONS._replace(evidence=ELECTIONS.evidence[:count])])
    shown = visible(cli("doctor -e", cluster.endpoints))
    assert "\n".join(DOWN.lines(80)) in shown
    assert ELECTIONS.text in shown


def test_a_first_finding_that_scrolls_away_is_repeated(cluster: FakeCluster, cli: Cli, terminal, monkeypatch) -> None:
    """Critical findings keep their details, which may say what would lose data."""
    find(monkeypatch, [DOWN, ELECTIONS._replace(severity=Severity.CRITICAL)])
    done = cli("doctor")
    assert "n3 is down\n            next: kill -CONT 7" in visible(done)
    assert done.out.count("a leader was lost") == 20


def test_the_first_warning_keeps_its_details(cluster: FakeCluster, cli: Cli, terminal, monkeypatch) -> None:
    """The error says to follow its advice."""
    first = DOWN._replace(severity=Severity.WARNING)
    find(monkeypatch, [first, ELECTIONS])
    assert "\n".join(first.lines(80)) in visible(cli("doctor"))


def test_the_command_of_a_note_can_be_pasted(cluster: FakeCluster, cli: Cli, terminal, monkeypatch) -> None:
    """Also if nothing in its words shows that it is a command."""
    find(monkeypatch, [NO_BACKUP._replace(text=PROSE[:67], next="man raft-operations")])
    assert "man raft-operations\n" in cli("doctor").err


def test_status_breaks_its_reasons_between_words(cluster: FakeCluster, cli: Cli, monkeypatch) -> None:
    cluster.stop(2)
    cluster.stop(3)
    piped = cli("status").err
    assert max(map(len, piped.splitlines())) > 80
    use_terminal(monkeypatch)
    done = cli("status")
    assert visible(done).split()[-len(piped.split()) :] == piped.split()


@pytest.mark.parametrize(
    "command",
    [
        "raftnode join --cluster 10.0.0.1:7001,10.0.0.2:7001 --name n4 --address 10.0.0.4:7001 --data-dir 'a; b'",
        "export RAFTCTL_ENDPOINTS=10.0.0.1:7001,10.0.0.2:7001 RAFTCTL_CREDENTIALS=/etc/raftctl/pki/admin",
        "install -d -m 700 /var/lib/raftnode/tls && install -m 600 pki/n1/node.key /var/lib/raftnode/tls/",
        "kill 4711",
        "ss -ltnp 'sport = :7001'",
        "cd /var/lib/raftnode && ls",
    ],
)
@pytest.mark.parametrize("before", ["", "  ", f"{PROSE[:71]}: "])
def test_a_command_in_a_plain_message_can_be_pasted(terminal, capsys, before: str, command: str) -> None:
    """In a title too, as in `cluster plan`."""
    note(before + command)
    Output().emit(Report("x", {}, before + command))
    for text in capsys.readouterr():
        assert text.endswith(f"{command}\n")


@pytest.mark.parametrize(
    "command", ["systemctl restart raftnode", r"LC_ALL=C sed 's/\r$//' a.snap >b.snap", "'/srv/my backups/a b.snap'"]
)
def test_a_command_or_a_quoted_name_stays_whole_wherever_the_line_ends(terminal, capsys, command: str) -> None:
    for length in range(50, 80):
        note(f"{PROSE[:length]}: {command}")
        assert capsys.readouterr().err.endswith(f"{command}\n")


@pytest.mark.parametrize("key", ["k", "a long key " * 5])
def test_an_advised_command_in_a_message_is_wrapped_for_the_shell(terminal, capsys, key: str) -> None:
    note(advise(PROSE, "kv get --consistency local", key))
    text = capsys.readouterr().err
    assert max(map(len, text.splitlines())) <= 80
    pasted = text[text.index("raftctl") :].replace("\\\n", "")
    assert (shlex.split(pasted)[-1], pasted.count("\n")) == (key, 1)


def test_a_title_without_a_table_is_wrapped(terminal, capsys) -> None:
    """Between its fields if possible. A labeled value continues in its column."""
    counts = "5/5 voters up, quorum 3, tolerates 2 more failures"
    Output().emit(Report("x", {}, f"cluster payments-production  HEALTHY  {counts}\n  advice  {PROSE}"))
    assert capsys.readouterr().out.splitlines() == [
        "cluster payments-production  HEALTHY",
        f"  {counts}",
        "  advice  if voters are permanently lost, do not restart the others until you",
        "          have saved their data",
    ]


def test_an_error_keeps_its_code_whole_and_wraps_plain_advice() -> None:
    error = ConditionFalse("the check did not pass: 1 critical finding, 1 warning", "", PROSE)
    lines = list(wrap_error(error, 80))
    assert lines[1] == "  [E_CONDITION, exit 3]"
    assert max(map(len, lines)) <= 80


def test_a_question_is_wrapped(terminal, capsys, monkeypatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    confirm(f"{PROSE}?")
    assert capsys.readouterr().err.endswith("\n  their data? [y/N] ")


def test_a_row_that_is_too_wide_continues_below_itself(terminal, capsys) -> None:
    """As in `snapshot list`, where the first column does not identify a row."""
    files = [f"snapshot-{index:020}-{1:020}.snap" for index in (9, 5)]
    columns = [Column(name) for name in ("NODE", "INDEX", "CREATED", "FILE")]
    Output().emit(Report("x", {}, "", columns, [["n1", "9", "2026-11-23 03:10:12", file] for file in [*files, None]]))
    row = "n1    9      2026-11-23 03:10:12"
    assert capsys.readouterr().out.splitlines() == [
        "NODE  INDEX  CREATED",
        *(row, f"  FILE: {files[0]}"),
        *(row, f"  FILE: {files[1]}"),
        row,
    ]


def test_an_empty_cell_does_not_hide_the_others_below_a_row(terminal, capsys) -> None:
    file = f"snapshot-{9:020}-{1:020}.snap"
    columns = [Column(name) for name in ("NODE", "INDEX", "CREATED", "FILE", "ERROR")]
    Output().emit(Report("x", {}, "", columns, [["n1", "9", "2026-11-23 03:10:12", file, None]]))
    assert f"FILE: {file}" in capsys.readouterr().out


def test_a_long_key_in_a_list_is_broken_after_a_separator(cluster: FakeCluster, cli: Cli, terminal) -> None:
    cli("kv put services/production/eu-west-1/payments/instances/7f3c9a52/address", PROSE[:60])
    lines = visible(cli("kv list")).splitlines()
    assert [line.split()[0] for line in lines[1:]] == [
        "services/production/eu-west-1/",
        "payments/instances/7f3c9a52/",
        "address",
    ]


@pytest.mark.parametrize(
    ("stopped", "end"),
    [((3,), "the cluster has a leader and a quorum now, but n3 is down"), ((2, 3), "this may still be ongoing")],
)
def test_an_open_incident_says_what_the_nodes_answer(
    cluster: FakeCluster, cli: Cli, monkeypatch, stopped: tuple[int, ...], end: str
) -> None:
    """Without a quorum, the doubt remains. A pipe and JSON have only what the events show."""
    report = {"member": "n3", "state": "down", "reason": "n3 does not answer"}
    cluster.events = [EventRecord("1:1", rfc3339(time.time() - 9), "n1", "member.impaired", 1, report)]
    for node in stopped:
        cluster.stop(node)
    assert cli("events explain").out.endswith("; this may still be ongoing\n")
    use_terminal(monkeypatch)
    assert " ".join(cli("events explain").out.split()).endswith(f"n3 does not answer; {end}")
    assert cli("events explain -o jsonl").json["text"].endswith("; this may still be ongoing")


def test_a_bundle_says_nothing_about_the_present(cluster: FakeCluster, cli: Cli, monkeypatch, tmp_path) -> None:
    report = {"member": "n3", "state": "down", "reason": "n3 does not answer"}
    cluster.events = [EventRecord("1:1", rfc3339(time.time() - 9), "n1", "member.impaired", 1, report)]
    cluster.stop(3)
    cli("bundle create", str(tmp_path / "old.zip"))
    use_terminal(monkeypatch)
    shown = cli("events explain --bundle", str(tmp_path / "old.zip")).out
    assert " ".join(shown.split()).endswith("this may still be ongoing")


def test_the_words_of_the_completion_scripts_are_not_offered(cli: Cli) -> None:
    """Not by the help, an error, or completion itself."""
    for command in ("completion --help", "completion tcsh", "completion offer -- zsh raftctl completion ''"):
        done = cli(command)
        text = (done.out + done.err).lower()
        assert ("fish" in text, "offer" in text, "words" in text) == (True, False, False)
