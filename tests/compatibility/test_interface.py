"""What programs could use of the last release is still there."""

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.compatibility.interface import documented, names
from tests.compatibility.record import interface_of
from tests.compatibility.releases import BREAKS, HERE, INTERFACE, LAST
from tests.support.documents import CHANGELOG

Parameters = list[list[str | None]]


@pytest.mark.long
def test_programs_for_the_last_release_find_what_they_use() -> None:
    """Each difference is in breaks.toml, and nothing else is. A recorded name counts even if no document has it now."""
    now = interface_of(Path(sys.executable), HERE.parents[1], INTERFACE["names"])
    assert sorted(differences(INTERFACE, now)) == sorted(BREAKS["interface"])


@pytest.mark.parametrize("table", BREAKS)
def test_the_changelog_has_an_upgrade_step_for_each_difference(table: str) -> None:
    """Word for word."""
    unreleased = CHANGELOG.partition(f"\n## {LAST} ")[0]
    steps = unreleased.partition("\n### Before you upgrade\n")[2].partition("\n### ")[0]
    text = " ".join(steps.split())
    assert [words for words in BREAKS[table].values() if words not in text] == []


def test_the_changelog_gives_the_commit_of_the_last_release() -> None:
    """Releases have no tags, so a user needs the commit to get a checkout."""
    [section] = [each for each in CHANGELOG.split("\n## ") if each.startswith(f"{LAST} ")]
    assert f"`{INTERFACE['commit'][:8]}`" in section


def test_the_names_to_record_are_taken_from_documents() -> None:
    """From imports and from sentences, and from the help of the modules that they name."""
    found = documented(
        [
            "from raftnode.wire.frame import (\n    HELLO_BYTES_MAX,\n)\nfrom raftctl.output.text import escape_key",
            'See `raftnode.embedded.Node` and "raftnode.testing.pytest". raftnode.log has the schema raftctl.bundle.',
        ]
    )
    imported = {"raftnode.wire.frame.HELLO_BYTES_MAX", "raftctl.output.text.escape_key"}
    assert {*imported, "raftnode.embedded.Machine", "raftnode.testing.cluster.running_cluster"} <= found
    assert "raftnode.wire.frame.FrameDecoder" not in found


def test_a_name_of_a_release_is_described_while_it_exists() -> None:
    further = ["raftnode.wire.frame.FrameDecoder", "raftnode.wire.frame.Gone", "raftnode.gone.module.Name"]
    assert names(further).keys() & further == {further[0]}


def differences(old: dict[str, Any], new: dict[str, Any]) -> Iterator[str]:
    """Give what worked with `old` and does not with `new`."""
    for kind in ("metrics", "events", "error codes", "environment"):
        yield from (f"{name} is gone" for name in old[kind] if name not in new[kind])
    yield from (f"the finding {code} is gone" for code in old["findings"] if code not in new["findings"])
    for kind in ("exit codes", "settings"):
        for name, value in old[kind].items():
            if new[kind].get(name) != value:
                yield f"{name} was {value}"
    for name, told in old["names"].items():
        yield from in_name(name, told, new["names"].get(name))
    for path, told in old["commands"].items():
        yield from in_command(path, told, new["commands"].get(path))


def in_name(name: str, old: dict[str, Any], new: dict[str, Any] | None) -> Iterator[str]:
    if new is None:
        yield f"{name} is gone"
        return
    yield from in_call(f"{name}()", old.get("call"), new.get("call"))
    for member, value in old.get("values", {}).items():
        if new.get("values", {}).get(member) != value:
            yield f"{name}.{member} was {value}"
    for member, parameters in old.get("members", {}).items():
        if member not in new.get("members", {}):
            yield f"{name}.{member} is gone"
        else:
            yield from in_call(f"{name}.{member}()", parameters, new["members"][member])


def in_call(name: str, old: Parameters | None, new: Parameters | None) -> Iterator[str]:
    """Give the ways to call a function that no longer work."""
    if old is None or new is None:
        return
    known = {parameter for parameter, _, _ in old}
    moved: list[str] = []
    takes_all = {kind for _, kind, _ in new if kind is not None and kind.startswith("VAR_")}
    for place, (parameter, kind, default) in enumerate(old):
        found = next((one for one in new if one[0] == parameter), None)
        if found is None:
            if not takes_all:
                yield f"{name}: {parameter} is gone"
            continue
        if kind == "POSITIONAL_OR_KEYWORD" and new.index(found) != place:
            # Or its old name is kept for calls by name, beside the new one at its place.
            renamed = found[1] == "KEYWORD_ONLY" and new[place][1] == kind and new[place][0] not in known
            moved += [] if renamed else [str(parameter)]
        # A function by default, such as a clock, may be another one.
        if default not in (None, "builtin_function_or_method") and found[2] != default:
            yield f"{name}: {parameter} was {default} by default"
    if moved:
        yield f"{name}: moved {', '.join(moved)}"
    for parameter, kind, default in new:
        if parameter not in known and default is None and not str(kind).startswith("VAR_"):
            yield f"{name}: {parameter} must be given"


def in_command(path: str, old: dict[str, Any], new: dict[str, Any] | None) -> Iterator[str]:
    if new is None:
        yield f"raftctl {path} is gone"
        return
    for place, argument in enumerate(old["arguments"]):
        found = new["arguments"][place] if place < len(new["arguments"]) else None
        if found is None or (found["required"] and not argument["required"]) or not accepts(found, argument):
            yield f"raftctl {path}: argument {place + 1} takes less"
    for argument in new["arguments"][len(old["arguments"]) :]:
        if argument["required"]:
            yield f"raftctl {path}: another argument must be given"
    for option, told in old["options"].items():
        found = new["options"].get(option)
        if found is None:
            yield f"raftctl {path} {option} is gone"
        elif not accepts(found, told) or (found["kind"] == "bool") != (told["kind"] == "bool"):
            yield f"raftctl {path} {option} takes less"
        elif found["default"] != told["default"]:
            yield f"raftctl {path} {option} was {told['default']} by default"


def accepts(new: dict[str, Any], old: dict[str, Any]) -> bool:
    """Return whether every value of an option or argument is still one."""
    return (not new["choices"] or (bool(old["choices"]) and set(old["choices"]) <= set(new["choices"]))) and (
        new["many"] or not old["many"]
    )


def test_a_difference_of_each_kind_is_found() -> None:
    """The comparison itself: what a release adds is no difference."""
    option = {"choices": ["a"], "many": False, "default": "None", "kind": "str", "bare": ""}
    argument = {"choices": [], "many": False, "default": "None", "required": False}
    old = {
        "metrics": ["m"],
        "events": ["a.b"],
        "error codes": ["E_A"],
        "findings": ["c.d"],
        "environment": [],
        "exit codes": {"EXIT_A": 1},
        "settings": {"a.b": "1"},
        "names": {
            "m.f": {"call": [["a", "POSITIONAL_OR_KEYWORD", None], ["b", "POSITIONAL_OR_KEYWORD", "1"]]},
            "m.C": {"call": [], "members": {"go": None, "stay": None}},
            "m.E": {"values": {"A": "1"}},
        },
        "commands": {"x": {"arguments": [argument], "options": {"-a": option, "-b": option, "-c": option}}},
    }
    assert list(differences(old, old)) == []
    new = {
        "metrics": ["n"],
        "events": ["a.c"],
        "error codes": [],
        "findings": ["c.e"],
        "environment": ["V"],
        "exit codes": {"EXIT_A": 2},
        "settings": {"a.b": "2"},
        "names": {
            "m.f": {"call": [["b", "POSITIONAL_OR_KEYWORD", "2"], ["c", "KEYWORD_ONLY", None]]},
            "m.C": {"call": [], "members": {"stay": None, "more": None}},
            "m.E": {"values": {"A": "2"}},
        },
        "commands": {
            "x": {
                "arguments": [argument | {"required": True}],
                "options": {"-a": option | {"choices": ["b"]}, "-b": option | {"default": "1"}},
            }
        },
    }
    assert list(differences(old, new)) == [
        "m is gone",
        "a.b is gone",
        "E_A is gone",
        "the finding c.d is gone",
        "EXIT_A was 1",
        "a.b was 1",
        "m.f(): a is gone",
        "m.f(): b was 1 by default",
        "m.f(): moved b",
        "m.f(): c must be given",
        "m.C.go is gone",
        "m.E.A was 1",
        "raftctl x: argument 1 takes less",
        "raftctl x -a takes less",
        "raftctl x -b was None by default",
        "raftctl x -c is gone",
    ]
