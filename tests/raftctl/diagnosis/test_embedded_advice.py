"""Advice for embedded nodes has no commands of the daemon, and keeps the user's names and paths."""

from raftctl.cluster.view import View
from raftctl.diagnosis.diagnose import diagnose
from raftctl.diagnosis.findings import Facts, Finding, Severity
from raftctl.diagnosis.remedies import Embedded, Manual, Target


class EmbeddedView(View):
    is_embedded = True


def test_a_path_that_looks_like_a_command_is_not_altered() -> None:
    facts = Facts(0.0, EmbeddedView("id", "demo", "healthy", None, (), 3, 3, 2, False, 0, ()))
    path = "/srv/systemctl stop raftnode"
    found = Finding(Severity.WARNING, "disk.nearly-full", "n1", "it is nearly full", f"du '{path}'", evidence=(path,))
    assert diagnose(facts, [lambda _: iter([found])]) == [found]


def test_a_step_for_an_embedded_node_is_an_instruction() -> None:
    found = Finding(Severity.WARNING, "process.none", "n1", "n1 is not running")
    assert found.with_step(Manual().start(Target("n1", "my dir"))).next == "raftnode run --data-dir 'my dir'"
    stop = found.with_step(Embedded().stop_removed(Target("n1", "", "n1")))
    assert (stop.next, stop.on, stop.evidence) == ("", "n1", ("stop the program that embeds the node",))
