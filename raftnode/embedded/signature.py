"""A command's parameters and result: checks a call, writes it for the log, and runs it."""

import inspect
import typing
import zlib
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from raftnode.embedded.values import UNFIT, Codec, difference, encode


def shape_of(*declarations: object) -> int:
    """Return a checksum of texts, bytes, numbers and lists of them."""
    return zlib.crc32(encode(declarations))


class Signature:
    """The declaration of one command.

    Raises TypeError if the method cannot be a command, and NameError if an annotation is not defined yet.

    Attributes:
        call_type: Reads a `raftnode.wire.calls.Call` of this command, with typed arguments.
    """

    def __init__(self, name: str, method: Callable[..., Any]) -> None:
        self.name = name
        self.method = method
        self._title = title = method.__qualname__
        self._signature = inspect.signature(method)
        parameters = declared_parameters(method)
        hints = typing.get_type_hints(method, include_extras=True)
        self.result = Codec(hints["return"], f"the result of {title}")
        self.parameters = {each.name: Codec(hints[each.name], f"{title}: {each.name}") for each in parameters}
        self.positional = [each.name for each in parameters if each.kind is not each.KEYWORD_ONLY]
        self._named = [each.name for each in parameters if each.kind is each.KEYWORD_ONLY]
        defaults = {
            each.name: self._argument(each.name, each.default) for each in parameters if each.default is not each.empty
        }
        self._required = len(parameters) - len(defaults)
        self._needs_names = any(name not in defaults for name in self._named)
        declared = [(name, codec.shape, defaults.get(name)) for name, codec in self.parameters.items()]
        self.shape: int = shape_of(declared, self.result.shape)
        fields: list[Any] = []
        for place, (name, codec) in enumerate(self.parameters.items()):
            # Each call gets a new default, because the command may store or change it.
            default = partial(codec.decode, defaults[name]) if name in defaults else msgspec.NODEFAULT
            fields.append((f"p{place}", codec.annotation, msgspec.field(name=name, default_factory=default)))  # type: ignore[arg-type]
        arguments = msgspec.defstruct("Arguments", fields, kw_only=True, forbid_unknown_fields=True)
        self.call_type = msgspec.defstruct(
            "Call",
            [("version", int), ("shape", int), ("positional", int), ("arguments", arguments)],
            tag=self.name,
            array_like=True,
            forbid_unknown_fields=True,
        )

    def encode(self, version: int, args: Sequence[object], kwargs: Mapping[str, object]) -> bytes:
        """Return a call for the log. Raises TypeError if the arguments do not fit."""
        if kwargs or self._needs_names or not self._required <= len(args) <= len(self.positional):
            try:
                self._signature.bind(None, *args, **kwargs)
            except TypeError as error:
                raise TypeError(f"{self._title}: {error}") from None
        given = (*zip(self.positional, args, strict=False), *kwargs.items())
        arguments = {name: msgspec.Raw(self._argument(name, value)) for name, value in given}
        return encode((self.name, version, self.shape, len(args), arguments))

    def run(self, machine: object, arguments: msgspec.Struct) -> object:
        """Call the method with the arguments of a `call_type`."""
        values = msgspec.structs.astuple(arguments)
        if not self._named:
            return self.method(machine, *values)
        count = len(self.positional)
        return self.method(machine, *values[:count], **dict(zip(self._named, values[count:], strict=True)))

    def _argument(self, name: str, value: object) -> bytes:
        codec = self.parameters[name]
        try:
            data = codec.encode(value)
            loaded = codec.decode(data)
            # msgspec would take a UUID for a str, or a subclass without its further fields.
            if loaded != value and (found := difference(value, loaded, any_sequence=True)):
                raise ValueError(f"it{found} in the log")
        except (*UNFIT, RecursionError) as error:
            wanted = inspect.formatannotation(codec.annotation)
            raise TypeError(f"{self._title}: {name} must be {wanted}: {error}") from None
        return data


def declared_parameters(method: Callable[..., Any]) -> list[inspect.Parameter]:
    """Return the parameters after `self`. Raises TypeError for all faults that need no look at the types."""
    if not inspect.isfunction(method):
        raise TypeError(f"@command needs a plain method, not {method!r}")
    title, inner = method.__qualname__, inspect.unwrap(method)
    if inspect.iscoroutinefunction(inner) or inspect.isasyncgenfunction(inner) or inspect.isgeneratorfunction(inner):
        raise TypeError(f"{title} cannot be async or a generator: a command runs to its end before the next begins")
    signature = inspect.signature(method)
    if not signature.parameters:
        raise TypeError(f"{title} needs the parameter self")
    _, *parameters = signature.parameters.values()
    for each in parameters:
        if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            raise TypeError(f"{title} cannot take {each}: use a parameter that is a list or a dict")
        if each.annotation is each.empty:
            raise TypeError(f"{title}: {each.name} needs an annotation, because the log stores it by its type")
    if signature.return_annotation is signature.empty:
        raise TypeError(f"{title} needs an annotation of its result, such as -> None")
    return parameters
