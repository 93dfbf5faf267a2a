"""Guards the data that msgspec does not write, such as a list that `__post_init__()` creates and commands fill.

`equality` finds every difference in supported types, and its verdicts are replicated, so they cannot change. This
module asks only whether data is missing, and looks into objects of any class. A migration's copy depends on that
answer, so a stricter rule belongs into snapshot_check.py.

Listeners are not data, although loading does not restore them. An empty group, such as `{"mail": deque()}`, is data,
because an index cannot be told from data by its shape.
"""

import copy
import enum
import itertools
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from decimal import Decimal
from types import (
    MemberDescriptorType,
)
from typing import Any, Final, NamedTuple

import msgspec

from raftnode.embedded.callbacks import (
    IsListener,
    any_callback,
    is_registered_callback,
    no_callback,
    own_methods,
    without_callbacks,
)
from raftnode.embedded.contents import (
    COLLECTIONS,
    LEAVES,
    MAPPINGS,
    RESOURCES,
    SEQUENCES,
    SETS,
    Attributes,
    content_of,
    reachable,
    saved_fields,
    set_attribute,
    stored_attributes,
    without_defaults,
)
from raftnode.embedded.structure import (
    ABSENT,
    ATOMS,
    children,
    fields_of,
    sorted_members,
)

_ATTRIBUTE: Final = ".{}"
_WITHOUT_ATTRIBUTES: Final = frozenset({list, tuple, dict, set, frozenset})

_Child = tuple[str, object, Any, Any]
"""A format and its argument, which describe a step, and then the original and the loaded value behind that step."""


class Holder(NamedTuple):
    """The undeclared attribute that contains a value, with the ids of its owner and of the owner's loaded copy."""

    name: str
    owner: int
    copy: int


class Dropped(NamedTuple):
    """A place, such as `["a"].payments`, that has other data after loading."""

    place: str
    is_undeclared: bool = False
    reason: str = ""
    """The objection to a place that has the same data."""

    def __str__(self) -> str:
        return (
            f"the value{self.place} has data that loading does not restore; declare it as a field that "
            "__post_init__() does not reset, or, if it is only a cache or an index of the fields, build it in "
            "`@functools.cached_property def _index(self): return build_index(self)`, and discard it with "
            "`vars(self).pop('_index', None)` whenever those fields change"
        )


def find_dropped(
    value: object,
    loaded: object,
    first_index: int = 0,
    *,
    is_listener: IsListener = any_callback,
    objection: Callable[[Any, Any, Holder | None], str] | None = None,
    holder: Holder | None = None,
) -> Iterator[Dropped]:
    """Give the places at which `loaded` lacks data of `value`. A list `value` begins at `first_index`.

    `objection` gets each pair of values that have the same data, with their holder or None for a field. It may return a
    reason to report their place too.
    """
    # Attributes may form cycles and long chains. `seen` keeps temporary objects alive, so that their ids stay unique.
    seen: dict[tuple[int, int], object] = {}
    queue: deque[tuple[Any, Any, Any, Holder | None]] = deque([(None, value, loaded, holder)])
    while queue:
        trail, one, other, holder = queue.popleft()
        if is_registered_callback(one, other, is_listener):
            continue
        key = id(one), id(other)
        inner = () if key in seen else _pair_children(one, other, 0 if trail else first_index, is_listener)
        if inner is None:
            yield Dropped(_place(trail), holder is not None)
            continue
        if objection is not None and (reason := objection(one, other, holder)):
            yield Dropped(_place(trail), holder is not None, reason)
        seen[key] = one, other
        for form, step, left, right in inner:
            if left is right or (type(left) is type(right) in (str, int) and left == right):
                continue
            is_undeclared = form == _ATTRIBUTE and step not in saved_fields(type(one))
            if is_undeclared and own_methods(left, one) != own_methods(right, other):
                yield Dropped(_place((trail, form, step)), is_undeclared=True)
            elif is_undeclared:
                queue.append(((trail, form, step), left, right, Holder(str(step), id(one), id(other))))
            elif holder and type(one) is Attributes:
                queue.append(((trail, form, step), left, right, holder._replace(name=str(step))))
            else:
                queue.append(((trail, form, step), left, right, holder))


def _place(trail: Any) -> str:
    text = ""
    while trail:
        trail, form, step = trail
        # The inside of a library's object means nothing to the user.
        text = form.format(step) + text if form else ""
    return text


def _pair_children(one: Any, other: Any, first_index: int, is_listener: IsListener) -> Iterable[_Child] | None:
    """Return the children of two values side by side; None: the values themselves have different data."""
    if isinstance(one, enum.Enum) or isinstance(other, enum.Enum):
        return () if one == other else None
    if fields_of(type(one)) is not None:
        return None if fields_of(type(other)) is None else _pair_attributes(one, other)
    if isinstance(one, COLLECTIONS):
        items = _pair_items(one, other, first_index, is_listener)
        if items is None or type(one) is type(other) in _WITHOUT_ATTRIBUTES:
            return items
        return itertools.chain(items, _pair_attributes(one, other))
    if isinstance(one, LEAVES):
        if not (isinstance(other, LEAVES) and _is_equal_leaf(one, other)):
            return None
        return () if type(one) in ATOMS or isinstance(one, type) else _pair_attributes(one, other)
    if isinstance(one, RESOURCES):
        return ()
    return [("", None, content_of(one), content_of(other))] if type(one) is type(other) else None


def _is_equal_leaf(one: Any, other: Any) -> bool:
    if isinstance(one, datetime) and isinstance(other, datetime) and one.tzinfo and other.tzinfo:
        # A time in a repeated hour equals no time in another zone.
        return not one - other
    if isinstance(one, (float, Decimal)) and repr(one) == repr(other):
        return True  # NaN equals nothing.
    return bool(one == other)


def _pair_attributes(one: object, other: object) -> Iterator[_Child]:
    left, right = stored_attributes(one), stored_attributes(other)
    for name in left | right:
        yield (
            _ATTRIBUTE,
            name,
            left[name] if name in left else _class_default(type(one), name),
            right[name] if name in right else _class_default(type(other), name),
        )


def _class_default(cls: type, name: str) -> object:
    default = getattr(cls, name, ABSENT)
    return ABSENT if isinstance(default, MemberDescriptorType) else default


def _pair_items(one: Any, other: Any, first_index: int, is_listener: IsListener) -> Iterable[_Child] | None:
    if type(one) is type(other) and len(one) != len(other) and isinstance(one, defaultdict | Counter):
        one, other = without_defaults(one), without_defaults(other)
    family = SEQUENCES if isinstance(one, SEQUENCES) else MAPPINGS if isinstance(one, MAPPINGS) else SETS
    if not isinstance(other, family):
        return None
    if len(one) > len(other):
        one = without_callbacks(one, other, is_listener)
    if len(one) != len(other):
        return None
    if family is SEQUENCES:
        return zip(itertools.repeat("[{}]"), itertools.count(first_index), one, other)
    return _pair_by_key(one, other)


def _pair_by_key(one: Any, other: Any) -> Iterator[_Child]:
    partners = {key: key for key in other}
    if not isinstance(other, OrderedDict) and all(key in partners for key in one):
        keys, others = one, [partners[key] for key in one]
    else:
        keys, others = (sorted_members(one), sorted_members(other)) if isinstance(one, SETS) else (one, other)
    for key, partner in zip(keys, others, strict=True):
        if isinstance(one, SETS):
            yield " (a member)", None, key, partner
        else:
            yield " (a key)", None, key, partner
            yield "[{!r:.40}]", key, one[key], other[partner]


def whole_copy[T](value: T) -> T:
    """Return a deep copy that shares the RESOURCES. `deepcopy()` alone drops attributes of a Struct or a Counter."""
    objects = list(reachable(value))
    copies = {id(each): each for each in objects if isinstance(each, RESOURCES)}
    result = copy.deepcopy(value, copies)
    for each in objects:
        if isinstance(each, COLLECTIONS) or fields_of(type(each)) is not None:
            copied = copies.get(id(each), each)
            for name, item in stored_attributes(each).items():
                found = getattr(copied, name, ABSENT)
                if found is not copies.get(id(item), item) and (
                    found is ABSENT or any(find_dropped(item, found, is_listener=no_callback))
                ):
                    set_attribute(copied, name, copy.deepcopy(item, copies))
    return result


def slots_of(machine: msgspec.Struct) -> dict[str, Any]:
    """Return the slots of a machine's base classes that have a value."""
    return {name: item for name, item in stored_attributes(machine).items() if name not in machine.__struct_fields__}


def filled_slots(machine: msgspec.Struct) -> dict[str, Any]:
    """Return the slots in which a new machine has other data or callbacks."""
    if not (slots := slots_of(machine)):
        return {}
    new = slots_of(type(machine)())
    return {
        name: item
        for name, item in slots.items()
        if any(find_dropped(item, new.get(name, ABSENT), is_listener=no_callback))
    }


def move_state(source: msgspec.Struct, target: msgspec.Struct) -> None:
    """Give `target` the fields and the filled slots of a machine, without a copy."""
    slots = {name: item for name, item in filled_slots(source).items() if hasattr(type(target), name)}
    for name, item in (children(source) | slots).items():
        setattr(target, name, item)
