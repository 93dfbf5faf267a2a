"""The comparison of fields that plugin.py makes, with a release and a version of few words."""

from collections import Counter
from types import SimpleNamespace
from typing import Any

import pytest

from tests.compatibility import plugin
from tests.compatibility.fields import changed, fields, gone, summary
from tests.compatibility.releases import INTERFACE
from tests.compatibility.tables import RECORDED


def seen(*printed: dict[str, Any]) -> Counter[tuple[str, str, str]]:
    return Counter((one["schema"], path, kind) for one in printed for path, kind in fields(one))


OLD = summary(
    seen(
        {"schema": "s", "id": 1, "lag": 2, "nodes": [{"name": "n1"}, {"name": "n2", "reason": "slow"}], "none": None},
        {"schema": "s", "id": 2, "lag": None, "nodes": []},
        {"schema": "event", "type": "t", "data": {"any": 1}},
    )
)


def test_a_release_is_recorded_with_the_types_of_each_field() -> None:
    """Those of an object's items stand under their list. What depends on the type of an event is no field."""
    assert OLD["s"] == {
        "id": ["number"],
        "lag": ["null", "number"],
        "nodes": ["array"],
        "nodes[]": ["object"],
        "nodes[].name": ["string"],
        "nodes[].reason": ["string", "absent"],
        "none": ["null", "absent"],
        "schema": ["string"],
    }
    assert OLD["event"].keys() == {"data", "schema", "type"}


def test_more_fields_are_no_difference() -> None:
    """Nor are those that need not be there, or have no value."""
    new = seen({"schema": "s", "id": None, "lag": 0.5, "nodes": [{"name": "n1", "more": 1}], "none": 3})
    assert list(changed(OLD, new)) == []


def test_a_difference_of_each_kind_is_found() -> None:
    """Another type, a field that only some objects still have, and one that none has."""
    new = seen({"schema": "s", "id": "1", "lag": 1, "nodes": [{"name": "n1"}, {"title": "n2"}]}, {"schema": "event"})
    assert sorted(changed(OLD, new)) == [
        "event data is missing",
        "event type is missing",
        "s id was number",
        "s nodes[].name is missing",
    ]
    assert list(gone(OLD, new)) == [
        "event data is gone",
        "event type is gone",
        "s nodes[].reason is gone",
        "s none is gone",
    ]


def test_a_run_fails_if_no_test_printed_a_field(monkeypatch) -> None:
    session = SimpleNamespace(exitstatus=0, config=SimpleNamespace(getoption=lambda name: name == "--require-fields"))
    printed = [
        (schema, path, kind)
        for schema, paths in INTERFACE["json"].items()
        for path, kinds in paths.items()
        for kind in kinds
    ]
    monkeypatch.setattr(plugin, "ALL", Counter(printed))
    monkeypatch.setattr(plugin, "ALL_TABLES", RECORDED)
    plugin.pytest_sessionfinish(session)
    monkeypatch.setattr(plugin, "ALL", Counter(field for field in printed if field[1] != "would_change"))
    with pytest.raises(pytest.exit.Exception, match="would_change is gone") as ended:
        plugin.pytest_sessionfinish(session)
    assert ended.value.returncode == 1
