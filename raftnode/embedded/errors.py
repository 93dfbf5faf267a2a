"""The errors of a machine, and how the exception of a command travels to its caller.

It travels as the names of its classes and as plain values. The caller's side looks for the names among the exception
classes that the program has already defined. It imports nothing and calls only built-in constructors.
"""

from typing import Any, Final

import msgspec

from raftnode.core.errors import RaftError, SerializationError
from raftnode.machine.errors import MachineFailed as MachineFailed

LOGGER: Final = "raftnode.embedded"

TEXT_LENGTH_MAX: Final = 4096
_ITEMS_MAX: Final = 64
_DEPTH_MAX: Final = 3


class CommandFailed(RaftError):
    """The command ran on every node, but its result or exception cannot be returned to the caller. Do not repeat it."""


class SnapshotTooNew(MachineFailed, SerializationError):
    """The snapshot is from after an upgrade that this program lacks, as every later one will be."""


class ZoneMissing(RaftError):
    """A value has a time zone that this host's database lacks."""


def is_local(error: BaseException) -> bool:
    """Return whether an exception comes from the process or its host, so that another node may not raise it."""
    if isinstance(error, OSError):
        return error.errno is not None
    if isinstance(error, BaseExceptionGroup):
        return any(map(is_local, error.exceptions))
    local = (MemoryError, RecursionError, SystemError, ImportError, Warning, ZoneMissing)
    return isinstance(error, local) or not isinstance(error, Exception)


class Raised(msgspec.Struct, frozen=True, array_like=True):
    """An exception. `classes` has the module and name of its class and bases; the machine's own module is empty."""

    classes: list[tuple[str, str]]
    text: str
    args: list[Any]
    attributes: dict[str, Any]


def pack_error(error: Exception, home: str) -> Raised:
    """Return what travels of an exception. `home` is the machine's module, which may be `__main__` on some nodes."""
    classes = [_name(cls, home) for cls in type(error).__mro__ if issubclass(cls, Exception)]
    text, args, attributes = _text(error), [], {}
    for value in error.args[:_ITEMS_MAX]:
        try:
            args.append(_packed(value, _DEPTH_MAX))
        except ValueError:
            args.append(_text(value))
    for name, value in list(vars(error).items())[:_ITEMS_MAX]:
        try:
            attributes[name] = _packed(value, _DEPTH_MAX)
        except ValueError:
            continue  # Only plain values travel.
    return Raised(classes, text, args, attributes)


def unpack_error(raised: Raised, home: str) -> Exception:
    """Return the exception as its own class, or else as the nearest base that is known here, or as CommandFailed."""
    title = raised.classes[0][1] if raised.classes else "an exception"
    for name in raised.classes:
        cls = _find(name, home)
        if cls is None:
            continue
        # The node's own errors say whether a call was applied, and a future cannot hold StopIteration.
        if cls is Exception or _is_reserved(cls):
            break
        if (error := _rebuilt(cls, raised)) is not None:
            if name != raised.classes[0]:
                error.add_note(f"the command raised {title}: {raised.text}")
            return error
    if raised.classes == [_name(Exception, home)] and (error := _rebuilt(Exception, raised)) is not None:
        return error
    return CommandFailed(f"the command raised {title}: {raised.text}")


def _is_reserved(cls: type[Exception]) -> bool:
    is_ours = any(base.__module__.startswith("raftnode.") for base in cls.__mro__)
    return is_ours or issubclass(cls, StopIteration | StopAsyncIteration)


def _name(cls: type, home: str) -> tuple[str, str]:
    return "" if cls.__module__ == home else cls.__module__, cls.__qualname__


def _find(name: tuple[str, str], home: str) -> type[Exception] | None:
    classes: list[type[Exception]] = [Exception]
    for cls in classes:
        if cls.__qualname__ == name[1] and _name(cls, home) == name:
            return cls
        # Of two classes with one name, the later has replaced the earlier.
        classes += reversed(type.__subclasses__(cls))
    return None


def _rebuilt(cls: type[Exception], raised: Raised) -> Exception | None:
    built_in: Any = next(base for base in cls.__mro__ if base.__module__ == "builtins")
    try:
        args = [_unpacked(value) for value in raised.args]
        error: Exception = built_in.__new__(cls, *args)
        built_in.__init__(error, *args)
        vars(error).update({name: _unpacked(value) for name, value in raised.attributes.items()})
        str(error)
    except Exception:
        # The class needs more than what has traveled. The caller tries its base.
        return None
    return error


def _text(value: object) -> str:
    try:
        return str(value)[:TEXT_LENGTH_MAX].encode(errors="replace").decode()
    except Exception as error:
        if is_local(error):
            raise
        return f"<{type(value).__name__}>"


def _packed(value: Any, depth: int) -> Any:
    """Return a plain value in a form that keeps tuples and lists apart. Raises ValueError for other values."""
    kind = type(value)
    if value is None or kind in (bool, float) or (kind is int and abs(value) < 2**63):
        return value
    if (kind is bytes and len(value) <= TEXT_LENGTH_MAX) or (kind is str and value == _text(value)):
        return value
    if depth and kind in (list, tuple, dict) and len(value) <= _ITEMS_MAX:
        return [kind.__name__, *(_packed(item, depth - 1) for item in (value.items() if kind is dict else value))]
    raise ValueError("not a plain value")


def _unpacked(value: Any) -> Any:
    if not isinstance(value, list):
        return value
    return {"list": list, "tuple": tuple, "dict": dict}[value[0]](map(_unpacked, value[1:]))
