"""The fields of the JSON that raftctl prints, and how they differ from those of the last release."""

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

from tests.compatibility.releases import BREAKS, INTERFACE, LAST

KINDS = {
    type(None): "null",
    bool: "boolean",
    int: "number",
    float: "number",
    str: "string",
    list: "array",
    dict: "object",
}
ABSENT = "absent"

MAPS = ("data", "errors_by_kind", "labels", "settings[].others")
"""Where the names in an object are data, not fields. Those of an event depend on its type."""

Fields = dict[str, dict[str, list[str]]]
"""The types of each field, such as "nodes[].id", by schema. "absent" is among them if some objects lack the field."""

Seen = Counter[tuple[str, str, str]]
"""How often a schema's field was printed with a type. The field "" is the whole object."""


def fields(value: Any, path: str = "") -> Iterator[tuple[str, str]]:
    """Give the path and type of a JSON value and of each field and list item in it."""
    yield path, KINDS[type(value)]
    if isinstance(value, dict) and not path.endswith(MAPS):
        for name, inner in value.items():
            yield from fields(inner, f"{path}.{name}" if path else name)
    elif isinstance(value, list):
        for inner in value:
            yield from fields(inner, f"{path}[]")


def types(seen: Seen, schema: str, path: str) -> list[str]:
    """Return the types that a field was seen with, "absent" among them."""
    found = {kind: seen[schema, path, kind] for kind in sorted(set(KINDS.values()))}
    found[ABSENT] = 0 if path.endswith("[]") else seen[schema, path.rpartition(".")[0], "object"] - sum(found.values())
    return [kind for kind, count in found.items() if count]


def summary(seen: Seen) -> Fields:
    """Return what was seen as it is recorded for a release."""
    found: Fields = {}
    for schema, path, _ in sorted(seen):
        if path:
            found.setdefault(schema, {})[path] = types(seen, schema, path)
    return found


def changed(old: Fields, seen: Seen) -> Iterator[str]:
    """Give the fields with another type than in a release, and those that are missing where they never were.

    A null fits every type: it may only be new that a test has a case without a value.
    """
    for schema in old.keys() & {schema for schema, _, _ in seen}:
        for path, kinds in old[schema].items():
            now, known = set(types(seen, schema, path)), set(kinds) - {"null", ABSENT}
            if ABSENT in now and ABSENT not in kinds:
                yield f"{schema} {path} is missing"
            elif known and not now <= {*known, "null", ABSENT}:
                yield f"{schema} {path} was {' or '.join(sorted(known))}"


def gone(old: Fields, seen: Seen) -> Iterator[str]:
    """Give the fields of a release that no object has."""
    for schema, paths in old.items():
        yield from (f"{schema} {path} is gone" for path in paths if set(types(seen, schema, path)) <= {ABSENT})


def unannounced(differences: Callable[[Fields, Seen], Iterator[str]], seen: Seen) -> list[str]:
    """Return the differences from the last release that breaks.toml does not have."""
    found = sorted(differences(INTERFACE["json"], seen))
    return [f"{difference} in {LAST}" for difference in found if difference not in BREAKS["JSON"]]
