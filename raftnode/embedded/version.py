"""One version of a machine: its class, checked, with what a node needs to run it."""

import inspect
import operator
from collections.abc import Callable, Iterator, MutableMapping, MutableSequence, MutableSet
from contextlib import suppress
from functools import cache, cached_property, partial, reduce
from typing import Any, Final, get_origin

import msgspec

from raftnode.embedded.contents import reachable
from raftnode.embedded.declarations import Declaration, declare, order_of, text_of
from raftnode.embedded.fields import codecs_of, dump_fields
from raftnode.embedded.isolation import current_level, isolated
from raftnode.embedded.kinds import RECORDS, within
from raftnode.embedded.machine import Machine, commands_of, unguarded
from raftnode.embedded.notices import Losses
from raftnode.embedded.reach import Reach
from raftnode.embedded.signature import Signature, shape_of
from raftnode.embedded.snapshot_check import NEW_VERSION, SnapshotCheck, shared_default_error
from raftnode.embedded.structure import children, fields_of, is_mutable
from raftnode.embedded.undeclared import filled_slots, whole_copy
from raftnode.embedded.values import Codec
from raftnode.wire.calls import EXACT_LEVEL, MachineHeader
from raftnode.wire.frame import UNREADABLE

NAME_LENGTH_MAX: Final = 100
VERSIONS_MAX: Final = 100
"""How many versions a program may know at once. Their shapes must fit into a Hello."""


class Version:
    """Raises TypeError if the class cannot be replicated."""

    def __init__(self, cls: type[Machine]) -> None:
        self.cls = cls
        declared = vars(cls)
        self.previous: Version | None = (
            version_of(declared["machine_previous"]) if "machine_previous" in declared else None
        )
        self.name: str = declared.get("machine_name", self.previous.name if self.previous else cls.__name__)
        self.number: int = declared.get("machine_version", self.previous.number + 1 if self.previous else 1)
        self.has_own_dump = cls.dump is not Machine.dump
        try:
            self._check_class()
            commands = {name: Signature(name, method, unguarded(method)) for name, method in commands_of(cls).items()}
            fields = self._fields()
            declarations = [
                *self._declare_fields(),
                *(line for each in commands.values() for line in each.declarations),
            ]
        except NameError as error:
            raise TypeError(f"{cls.__name__} has an annotation that its module does not define: {error}") from None
        if self.previous:
            self._check_previous(self.previous)
        self.commands = commands
        self.shape: int = shape_of(fields, [(name, each.shape) for name, each in commands.items()])
        self.declarations = {each.place: each.text for each in declarations}
        self.header = MachineHeader(self.name, self.number, self.shape)
        self._by_type: dict[type, Signature] = {each.call_type: each for each in self.commands.values()}
        calls: Any = reduce(operator.or_, self._by_type, type(None))
        self._decode = msgspec.msgpack.Decoder(calls).decode

    def read(self, command: bytes) -> tuple[Signature, Any] | None:
        """Return the command that these bytes call, and its `call_type`; None: this version has no such call.

        Raises ZoneMissing.
        """
        try:
            call = self._decode(command)
            signature = self._by_type.get(type(call))
            if signature is None or call.shape != signature.shape:
                return None
            if call.corrections:
                signature.correct(call)
        except RecursionError:
            # Another node may have more room on its stack.
            raise
        except (*UNREADABLE, ValueError):
            return None
        return signature, call

    def new(self) -> Machine:
        """Return a machine with the first state. It shares nothing, even if a default factory gives a shared object."""
        machine = self.cls()
        if not self.has_own_dump:
            _copy_fields(machine, machine)
        return machine

    def copy(self, machine: Machine, *, with_slots: bool = False) -> Machine:
        """Return a machine with the same state that shares nothing with this one."""
        copied = self.new()
        try:
            for piece in machine.dump():
                copied.load(piece)
        except ValueError:
            if self.has_own_dump or current_level() < EXACT_LEVEL:
                raise
            # No snapshot can hold this state exactly. The next version may repair it.
            _copy_fields(machine, copied)
        # The slots of the program's own machine may hold anything, so they are copied only for a migration.
        if with_slots and not self.has_own_dump:
            for name, item in whole_copy(filled_slots(machine)).items():
                setattr(copied, name, item)
        return copied

    @cached_property
    def flaw(self) -> str:
        """Why snapshots of this class would lose data, and the repair. It is empty if the class shows no reason."""
        for attribute in self.shared_defaults:
            return shared_default_error(attribute)
        for cls in self.records:
            for name in _unannotated_containers(cls):
                return (
                    f"all instances share {cls.__name__}.{name}, and no snapshot has it; annotate a constant with "
                    f"ClassVar; make anything else a field with a default_factory, and {NEW_VERSION}"
                )
        if not self.has_own_dump:
            check = self.snapshot_check(Losses(report=lambda text: None))
            try:
                isolated(EXACT_LEVEL)(lambda: list(dump_fields(self.new(), EXACT_LEVEL, check)))
            except TypeError as error:
                return f"a new {self.cls.__name__} cannot be copied: {error}; use only fields, and {NEW_VERSION}"
            except ValueError as error:
                return f"in a new {self.cls.__name__}, {error}"
        return ""

    @cached_property
    def shared_defaults(self) -> dict[str, object]:
        """The mutable defaults that all instances of a nested class share, by their attributes."""
        found: dict[str, object] = {}
        for kind in self._kinds():
            if isinstance(kind, RECORDS):
                cls = _class_of(kind)
                defaults = [(field.name, field.default) for field in kind.fields]
                if inspect.isfunction(initializer := inspect.getattr_static(cls, "__init__")):
                    parameters = inspect.signature(initializer).parameters.values()
                    defaults += [(each.name, each.default) for each in parameters]
                found |= {f"{cls.__name__}.{name}": default for name, default in defaults if _can_change(default)}
        return found

    @cached_property
    def records(self) -> list[type]:
        """The classes of the objects in the fields and arguments."""
        classes = (_class_of(kind) for kind in self._kinds() if isinstance(kind, RECORDS))
        return [cls for cls in dict.fromkeys(classes) if fields_of(cls) is not None]

    def snapshot_check(self, losses: Losses, keep_alive: Callable[[], None] = lambda: None) -> SnapshotCheck:
        """Return the check for one snapshot."""
        shared = {id(each): name for name, default in self.shared_defaults.items() for each in reachable(default)}
        return SnapshotCheck(losses, partial(self.reach, keep_alive), shared)

    def reach(self, keep_alive: Callable[[], None], excluded: object = None) -> Reach:
        """Return what the commands can do. Earlier versions count too, because `migrate()` may keep their callbacks."""
        functions: list[object] = []
        classes: list[type] = []
        for version in self.history():
            functions += [version.cls.migrate, *(each.method for each in version.commands.values())]
            classes += [version.cls, *(_class_of(kind) for kind in version._kinds() if hasattr(kind, "cls"))]
        return Reach(functions, classes, keep_alive, excluded)

    def _kinds(self) -> Iterator[Any]:
        """Yield the types in the fields and in the parameters."""
        parameters = (codec for each in self.commands.values() for codec in each.parameters.values())
        for codec in (*self._codecs().values(), *parameters):
            yield from within(codec.kind)

    def _codecs(self) -> dict[str, Codec]:
        """Return the codecs of the fields. A machine with its own dump() may have fields without one."""
        if not self.has_own_dump:
            return codecs_of(self.cls)
        found = {}
        # Its annotations may name classes that only a type checker imports.
        with suppress(NameError):
            for field in msgspec.structs.fields(self.cls):
                with suppress(TypeError):
                    found[field.name] = Codec(field.type, field.name)
        return found

    def _declare_fields(self) -> Iterator[Declaration]:
        codecs = self._codecs()
        for name, default in children(self.cls()).items():
            if name in codecs:
                yield from declare(name, codecs[name].kind)
            else:
                yield Declaration(name, "a field")
            # With its own dump(), a field may hold what belongs to one node, such as a cache or a path.
            if not self.has_own_dump:
                yield Declaration(f"{name} default", text_of(default))
        yield order_of("the fields", self.cls.__struct_fields__)

    def _fields(self) -> list[object]:
        if self.has_own_dump:
            return list(self.cls.__struct_fields__)
        shapes = [codec.shape for codec in codecs_of(self.cls).values()]
        try:
            return [*shapes, *dump_fields(self.cls(), 1)]
        except ValueError as error:
            raise TypeError(f"{self.cls.__name__} has a wrong default: {error}") from None

    def _check_class(self) -> None:
        cls, title = self.cls, self.cls.__name__
        if not isinstance(self.name, str) or not 0 < len(self.name) <= NAME_LENGTH_MAX:
            raise TypeError(f"{title}.machine_name must be a str of 1 to {NAME_LENGTH_MAX} characters, not annotated")
        if type(self.number) is not int or not 0 < self.number < 2**31:
            raise TypeError(f"{title}.machine_version must be a positive int, not annotated")
        if taken := [name for name in cls.__struct_fields__ if hasattr(Machine, name)]:
            raise TypeError(f"{title} cannot have the field {taken[0]}, because Machine uses that name")
        if forgotten := _unannotated_containers(cls):
            raise TypeError(
                f"{title}.{forgotten[0]} needs an annotation, because only annotated fields are saved; "
                "annotate a constant with ClassVar"
            )
        if cls.__struct_config__.frozen or cls.__struct_config__.dict:
            raise TypeError(f"{title} cannot have frozen=True or dict=True: its fields are its whole, changing state")
        if self.has_own_dump != (cls.load is not Machine.load):
            raise TypeError(f"{title} must override both dump() and load(), or neither")
        try:
            cls()
        except TypeError as error:
            raise TypeError(f"each field of {title} needs a default, with which all nodes begin: {error}") from None

    def _check_previous(self, previous: Version) -> None:
        title = self.cls.__name__
        if (previous.name, previous.number + 1) != (self.name, self.number):
            raise TypeError(
                f"{title} is {self.name} version {self.number}, so its machine_previous cannot be {previous.header}"
            )
        if len(previous.history()) >= VERSIONS_MAX:
            raise TypeError(f"{title} has more than {VERSIONS_MAX} versions: remove the oldest machine_previous")
        if self.cls.migrate is previous.cls.migrate is not Machine.migrate:
            raise TypeError(f"{title} inherits migrate() from the version before, which was written for another class")
        if self.cls.migrate is Machine.migrate:
            kept = _field_types(self)
            for name, kind in _field_types(previous).items():
                if kept.get(name) != kind:
                    raise TypeError(f"{title} drops the field {name} or changes its type, so it needs migrate()")

    def history(self) -> list[Version]:
        """Return this version and those before it, the newest first."""
        return [self, *(self.previous.history() if self.previous else ())]


def _class_of(kind: Any) -> type:
    cls: type = get_origin(kind.cls) or kind.cls
    return cls


def _unannotated_containers(cls: type) -> list[str]:
    """Return the class attributes that were probably meant as fields. A name in capitals stands for a constant."""
    return [
        name
        for base in cls.__mro__
        # Reading the annotations adds an attribute to the class.
        for name, value in list(vars(base).items())
        if isinstance(value, MutableMapping | MutableSequence | MutableSet)
        and not (name.startswith("__") or name.isupper() or name in inspect.get_annotations(base))
    ]


def _copy_fields(source: Machine, target: Machine) -> None:
    for name, value in whole_copy(children(source)).items():
        setattr(target, name, value)


def _can_change(value: object) -> bool:
    return is_mutable(value) or any(map(_can_change, children(value).values()))


def _field_types(version: Version) -> dict[str, object]:
    return {field.name: field.type for field in msgspec.structs.fields(version.cls)}


@cache
def version_of(cls: type[Machine]) -> Version:
    """Return the version that a class declares. Raises TypeError."""
    if not (isinstance(cls, type) and issubclass(cls, Machine)):
        raise TypeError(f"{cls!r} is not a subclass of Machine")
    return Version(cls)
