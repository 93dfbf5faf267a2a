"""`doctor` reports a member that keeps crashing, although it is up now."""

from dataclasses import replace

import pytest

from raftctl.diagnosis.diagnose import diagnose
from raftctl.diagnosis.findings import Severity
from tests.raftctl.facts import event, healthy


def starts(*ages, node="n2", after="crash"):
    return [event("node.started", age, node, after=after) for age in ages]


CASES = {
    "four crashes": (starts(3600, 3000, 2000, 900), [Severity.WARNING]),
    "failures count": (starts(40, 30) + starts(20, 10, after="failure"), [Severity.WARNING]),
    "quiet for 15 minutes": (starts(3600, 3000, 2000, 901), [Severity.NOTE]),
    "one is too old": (starts(3601, 30, 20, 10), []),
    "clean restarts": (starts(60, 50, 40, 30, 20, 10, after="stop"), []),
    "two members": (starts(40, 30) + starts(20, 10, node="n3"), []),
}


@pytest.mark.parametrize(("events", "severities"), CASES.values(), ids=list(CASES))
def test_four_crashes_in_an_hour_are_a_loop(events, severities):
    found = diagnose(replace(healthy(), events=[*healthy().events, *events]))
    assert [(f.code, f.subject, f.severity) for f in found] == [("node.crashing", "n2", each) for each in severities]
