"""Defines when two values are the same: no command could tell them apart. `==` is too weak for that.

Types count (1 is not 1.0), and so do a time's zone and fold, a Decimal's digits, the order of a dictionary, undeclared
attributes, and whether two places hold one mutable object. The order of a set does not, because commands must not use
it. Nodes and `raftnode.testing.check_machine()` both use this definition.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterable
from datetime import datetime, time
from decimal import Decimal
from typing import Any, Final, NamedTuple

from raftnode.embedded.structure import (
    ABSENT,
    ATOMS,
    Path,
    Step,
    attributes,
    children,
    extras,
    fields_of,
    is_mutable,
    place_of,
    sorted_members,
)

_COLLECTIONS: Final = (list, tuple, set, frozenset, deque)
_OBJECTS_AT_ONCE: Final = 1024
_BY_EQUALITY: Final = ATOMS - {float, Decimal, datetime, time}


class Difference(NamedTuple):
    """A place at which two values differ, apart from what is inside them. A side that lacks it has ABSENT."""

    path: Path
    one: Any
    other: Any

    @property
    def is_unequal(self) -> bool:
        """Whether `==` sees it too."""
        return self.other is not ABSENT and bool(self.one != self.other)

    def text(self, root: object, first_index: int = 0) -> str:
        """Return a clause such as `["a"] is the int 1, but the float 1.0`. `root` is the first of the two values."""
        path, one, other = self
        place = place_of(root, path, first_index)
        if isinstance(one, dict) and isinstance(other, dict) and (lost := [key for key in one if key not in other]):
            why = "not declared, or equal to another key"
            return f"{place}[{lost[0]!r:.40}] is {_shown(one[lost[0]])}, but missing ({why})"
        return f"{place} is {_shown(one)}, but {_shown(other)}"


def _shown(value: object) -> str:
    if value is ABSENT:
        return "missing (not declared)"
    text, name = f"{value!r:.120}", type(value).__name__
    return text if text.partition("(")[0].endswith(name) else f"the {name} {text}"


def difference(one: object, other: object) -> str:
    """Return where two values differ first, as a clause that follows the name of the value; empty: nowhere."""
    if found := differences(one, other):
        return found[0].text(one)
    left, right = aliases(one), aliases(other)
    for root, found_here, found_there, text in ((one, left, right, "one object"), (other, right, left, "two objects")):
        for path, first in found_here.items():
            if found_there.get(path) != first:
                instead = "two" if root is one else "one"
                return f"{place_of(root, first)} and {place_of(root, path)} are {text}, but {instead}"
    return ""


def is_equal(one: Any, other: Any, *, any_sequence: bool = False) -> bool:
    """Return `one == other`, except that NaN equals NaN and that objects without `__eq__` compare by their fields.

    A value that cannot be kept exactly must pass this weaker test. With `any_sequence`, a tuple may equal a list.
    """
    if one == other:
        return True
    if isinstance(one, list | tuple) and isinstance(other, list | tuple):
        is_comparable = any_sequence or type(one) is type(other)
    elif isinstance(one, dict):
        is_comparable = isinstance(other, dict)
    else:
        is_comparable = type(one) is type(other) and bool(fields_of(type(one)))
    if not is_comparable:
        return bool(one != one and other != other)
    left, right = children(one), children(other)
    return len(left) == len(right) and all(is_equal(left[at], right[at], any_sequence=any_sequence) for at in left)


def aliases(
    root: Any,
    steps: Collection[Step] | None = None,
    keep_alive: Callable[[], None] = lambda: None,
    places: dict[int, Path] | None = None,
) -> dict[Path, Path]:
    """Return each place whose mutable object is also at an earlier place, with that place.

    With `steps`, it looks only into these children of `root`. It calls `keep_alive` every few milliseconds.
    It fills `places` with the first place of each mutable object, by its id.
    """
    found: dict[Path, Path] = {}
    seen = {} if places is None else places

    def visit(path: Path, value: object, inside: bool = True) -> None:
        if is_mutable(value) and (first := seen.setdefault(id(value), path)) is not path:
            found[path] = first
        elif inside:
            if not len(seen) % _OBJECTS_AT_ONCE:
                keep_alive()
            for step, child in children(value).items():
                if type(child) not in ATOMS:
                    visit((*path, step), child)

    for step, child in children(root).items():
        visit((step,), child, steps is None or step in steps)
    return found


def differences(one: object, other: object) -> list[Difference]:
    """Return all places at which two values differ, the outer ones first. It does not look for aliases."""
    found: list[Difference] = []
    _compare((), one, other, found, set())
    return found


def _compare(path: Path, one: Any, other: Any, found: list[Difference], objects: set[tuple[int, int]]) -> None:
    """`objects` has the pairs of objects that are being compared, because their attributes may form a cycle."""
    pairs = None if type(one) in ATOMS else _pairs(one, other)
    if type(one) is not type(other) or not (_is_same_leaf(one, other) if pairs is None else _is_alike(one, other)):
        found.append(Difference(path, one, other))
    if pairs is None or (key := (id(one), id(other))) in objects:
        return
    objects.add(key)
    for step, left, right in pairs:
        if left is not right and not (type(left) is type(right) in _BY_EQUALITY and left == right):
            _compare((*path, step), left, right, found, objects)
    objects.remove(key)


def _pairs(one: Any, other: Any) -> Iterable[tuple[Step, Any, Any]] | None:
    """Return the children of two values side by side; None: they have none, or cannot be paired."""
    if isinstance(one, _COLLECTIONS) and isinstance(other, _COLLECTIONS):
        return zip(range(len(one)), *_in_step(one, other), strict=True) if len(one) == len(other) else None
    if isinstance(one, dict) and isinstance(other, dict):
        if len(one) != len(other):
            return None
        return zip(range(2 * len(one)), children(one).values(), children(other).values(), strict=True)
    left = one if isinstance(one, dict) else attributes(one)
    right = other if isinstance(other, dict) else attributes(other)
    if left is None or right is None:
        return None
    return [(name, left.get(name, ABSENT), right.get(name, ABSENT)) for name in left | right]


def _in_step(one: Any, other: Any) -> tuple[Iterable[Any], Iterable[Any]]:
    """Return the items of two collections in the order of `children(other)`."""
    if not isinstance(other, set | frozenset):
        return sorted_members(one) if isinstance(one, set | frozenset) else one, other
    members = sorted_members(other)
    if not isinstance(one, set | frozenset):
        return sorted_members(one), members
    # Equal members may sort differently, like 1 and 1.0. Some have no equal partner, like NaN.
    partners = {member: member for member in one}
    paired = [partners.pop(member, ABSENT) for member in members]
    rest = iter(sorted_members(partners))
    return [next(rest) if member is ABSENT else member for member in paired], members


def _is_alike(one: Any, other: Any) -> bool:
    """Return whether two containers of one type are the same, apart from their children."""
    if isinstance(one, defaultdict) and one.default_factory != other.default_factory:
        return False
    # The attributes of a subclass are not among the children of a collection.
    return not isinstance(one, (*_COLLECTIONS, dict)) or extras(one) == extras(other)


def _is_same_leaf(one: Any, other: Any) -> bool:
    if isinstance(one, Decimal):
        return bool(one.as_tuple() == other.as_tuple())
    if isinstance(one, datetime | time):
        if one.tzinfo is other.tzinfo:
            return bool(one == other and one.fold == other.fold)
        return repr(one) == repr(other)
    if isinstance(one, float):
        return one.hex() == float.hex(other)
    if isinstance(one, (*_COLLECTIONS, dict)):
        return False  # Their lengths differ.
    cls: Any = type(one)
    if callable(one) or cls.__eq__ is object.__eq__:
        # __post_init__() may make a function or a lock. It equals only itself, and its text has its address.
        return one is other or repr(one).partition(" at 0x")[0] == repr(other).partition(" at 0x")[0]
    return bool(one == other)
