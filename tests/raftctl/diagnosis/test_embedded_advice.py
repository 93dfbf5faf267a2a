"""Advice for embedded nodes has no commands of the daemon, and keeps the user's names and paths."""

import pytest
from msgspec.structs import replace

from raftctl.cluster.view import View
from raftctl.diagnosis.diagnose import diagnose
from raftctl.diagnosis.findings import Facts, Finding, Severity
from raftctl.diagnosis.remedies import Embedded, Manual, Target
from raftnode.wire.client import MemberState
from tests.raftctl.diagnosis.cases import N2, answers, leader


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


@pytest.mark.parametrize(("awaited", "advice"), [([], "member replace n3"), (["n3"], "n3 may have the only copy")])
def test_an_awaited_founder_is_not_to_be_replaced(awaited: list[str], advice: str) -> None:
    status = replace(leader(state=MemberState.DOWN), awaited_voters=awaited, machine=("Counter", 1, (1,)))
    (down,) = (finding for finding in answers(status, N2) if finding.subject == "n3")
    assert [advice in line for line in down.evidence if "permanently lost" in line] == [True]
