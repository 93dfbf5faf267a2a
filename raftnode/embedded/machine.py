"""The base class of a replicated object, and the decorator of its commands.

A node runs it through `raftnode.embedded.adapter.Adapter`.
"""

import inspect
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import wraps
from typing import Any, ClassVar, Final, Self, cast
from weakref import WeakKeyDictionary

import msgspec

from raftnode.embedded.defaults import copy_defaults
from raftnode.embedded.fields import dump_fields, load_field
from raftnode.embedded.isolation import CHECK, bypassed_owner, current_level
from raftnode.embedded.notices import Losses
from raftnode.embedded.signature import Signature, declared_parameters
from raftnode.embedded.snapshot_check import SnapshotCheck
from raftnode.embedded.undeclared import move_state

_MARK: Final = "__raft_command__"
_GUARD: Final = "__raft_guard__"

CLASS_BODIES: Final[WeakKeyDictionary[type, dict[str, object]]] = WeakKeyDictionary()
"""The attributes of each machine's class as it was defined. The program may attach its own objects later."""


def command[Method: Callable[..., Any]](method: Method) -> Method:
    """Mark a method of a Machine as a command, which `node.apply()` runs on every node.

    Its parameters and its result need annotations. It must be deterministic: no clock, no random numbers, no set order,
    no I/O. Pass such values as arguments. `raftnode.testing.check_machine()` looks for mistakes.

    If it raises an exception, its changes up to that point remain, on every node alike. So check first, and change
    afterwards.

    A direct call on `node.machine` runs on a copy of the state, and raises TypeError if it changes that copy. Other
    commands, and tests of a machine without a node, can call it like any method.

    Raises TypeError if the method is async, or if an annotation is missing or not supported.
    """
    # An annotation may name a class that is defined later. Then the node checks it when it is created.
    with suppress(NameError):
        declared_parameters(method)
    if hasattr(Machine, method.__name__):
        raise TypeError(f"{method.__qualname__} cannot be a command, because Machine uses that name: choose another")
    with suppress(NameError):
        Signature(method.__name__, method, method)

    @wraps(method)
    def guarded(self: object, /, *args: object, **kwargs: object) -> object:
        if (owner := bypassed_owner(self)) is not None:
            return owner.direct_calls.run(self, method, args, kwargs)
        return method(self, *args, **kwargs)

    setattr(guarded, _MARK, True)
    setattr(guarded, _GUARD, guarded)
    return cast(Method, guarded)


def unguarded(method: Any) -> Any:
    """Return a command without its guard against direct calls, unless another decorator is around that guard."""
    return method.__wrapped__ if vars(method).get(_GUARD, False) is method else method


class Machine(msgspec.Struct):
    """A replicated object. Its annotated fields are its state, and only its commands may change them.

        class Counters(Machine):
            values: dict[str, int] = {}

            @command
            def add(self, name: str, by: int = 1) -> int:
                self.values[name] = total = self.values.get(name, 0) + by
                return total

    Every field needs a default: a value, of which each machine gets a copy, or a `dataclasses.field()` or
    `msgspec.field()`. A change of the fields or commands needs a new version: see VERSIONS in
    raftnode-embedded(7).
    A subclass does not inherit the three attributes.

    Attributes:
        machine_name: Nodes with different names refuse each other. The default is the name of `machine_previous`, or
            else of the class.
        machine_version: The default is one more than that of `machine_previous`, or else 1.
        machine_previous: The unchanged class of the version before. It runs until the cluster applies `upgrade`.
    """

    machine_name: ClassVar[str]
    machine_version: ClassVar[int]
    machine_previous: ClassVar[type[Machine]]

    def __post_init__(self) -> None:
        copy_defaults(self)

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        CLASS_BODIES[cls] = dict(vars(cls))
        if (own := cls.__post_init__) is not Machine.__post_init__:
            # It need not call super(), and may already change a default.
            @wraps(own)
            def post_init(self: Any) -> None:
                copy_defaults(self)
                own(self)

            cls.__post_init__ = post_init  # type: ignore[method-assign]

    def upgrade(self) -> int:
        """Switch the cluster to this version: `await node.apply(Counters.upgrade)`. Return the cluster's version.

        Call it when every node runs the new program, because an older program cannot continue afterwards. It is
        idempotent.
        """
        raise TypeError(f"only a node can upgrade a machine: await node.apply({type(self).__name__}.upgrade)")

    def migrate(self, previous: Any) -> None:
        """Fill this new machine from one of the class `machine_previous`. It must be deterministic, like a command.

        The default copies all fields. Override it if a field is removed, renamed or changes its type.
        """
        move_state(previous, self)

    def dump(self) -> Iterator[bytes]:
        """Yield the state in pieces. Override it together with `load()` for a large state, or for fields of any type.

        The pieces must depend only on the state. The program does other work between two pieces. Before a command
        runs, the node reads all remaining pieces into memory, unless `frozen_copy()` gave it a copy.
        """
        return dump_fields(self, current_level(), CHECK.get(SnapshotCheck(Losses())))

    def load(self, piece: bytes) -> None:
        """Add a piece of `dump()` to the state. The node calls it on a new machine, for each piece in order."""
        load_field(self, piece)

    def frozen_copy(self) -> Self | None:
        """Return a copy that later commands do not change, so that your `dump()` can run concurrently with them."""
        return None


def commands_of(cls: type[Machine]) -> dict[str, Callable[..., Any]]:
    """Return the commands of a class by their names. Raises TypeError if one is overridden by a plain method."""
    marked = {name for base in cls.__mro__ for name, value in vars(base).items() if _is_command(value)}
    found = {name: inspect.getattr_static(cls, name) for name in sorted(marked)}
    for name, method in found.items():
        if method is not None and not (inspect.isfunction(method) and _is_command(method)):
            raise TypeError(f"{cls.__name__}.{name} must be a plain method with @command, or None to remove it")
    return {name: method for name, method in found.items() if method is not None}


def _is_command(value: object) -> bool:
    return getattr(getattr(value, "__func__", value), _MARK, None) is True
