"""A command's parameters and result: checks a call, writes it for the log, and runs it."""

import inspect
import typing
import zlib
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from raftnode.embedded.corrections import Correction, corrected
from raftnode.embedded.declarations import Declaration, declare, order_of, text_of
from raftnode.embedded.errors import ZoneMissing
from raftnode.embedded.kinds import is_json
from raftnode.embedded.notices import Losses
from raftnode.embedded.structure import encode
from raftnode.embedded.values import UNFIT, Codec, Inexact, Packed, Use
from raftnode.wire.calls import first_change


def shape_of(*declarations: object) -> int:
    """Return a checksum of texts, bytes, numbers and lists of them."""
    return zlib.crc32(encode(declarations))


class Signature:
    """The declaration of one command.

    Raises TypeError if the method cannot be a command, and NameError if an annotation is not defined yet.

    Attributes:
        call_type: Reads a `raftnode.wire.calls.Call` of this command, with typed arguments.
        run: Takes the machine, and the values of all parameters in their order.
        declarations: The types and defaults of its parameters and its result.
    """

    def __init__(self, name: str, method: Callable[..., Any], body: Callable[..., Any]) -> None:
        """Callers name `method`, and a node runs `body`."""
        self.name = name
        self.method = method
        self._title = title = method.__qualname__
        self.losses = Losses()
        self._signature = inspect.signature(method)
        parameters = declared_parameters(method)
        hints = typing.get_type_hints(method, include_extras=True)
        self.result = Codec(hints["return"], f"the result of {title}")
        self.parameters = {each.name: Codec(hints[each.name], f"{title}: {each.name}") for each in parameters}
        self.positional = [each.name for each in parameters if each.kind is not each.KEYWORD_ONLY]
        self._named = [each.name for each in parameters if each.kind is each.KEYWORD_ONLY]
        self.run = partial(self._run_with_names, body) if self._named else body
        given = {each.name: each.default for each in parameters if each.default is not each.empty}
        packed = {name: self._argument(name, value, is_default=True) for name, value in given.items()}
        defaults = {name: self.parameters[name].encode(value) for name, value in given.items()}
        self._zoned_defaults = {name: given[name] for name, (_, corrections) in packed.items() if corrections}
        """The defaults that a call passes itself, because their corrections depend on the feature level."""
        self.declarations = self._declare({name: self.parameters[name].unpack(*each) for name, each in packed.items()})
        self._required = len(parameters) - len(defaults)
        self._needs_names = any(name not in defaults for name in self._named)
        self._plain_counts = (
            () if self._needs_names or self._zoned_defaults else range(self._required, len(self.positional) + 1)
        )
        """The numbers of positional arguments that make a whole call."""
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
            [
                ("version", int),
                ("shape", int),
                ("positional", int),
                ("arguments", arguments),
                ("corrections", dict[str, list[Correction]], {}),
            ],
            tag=self.name,
            array_like=True,
            forbid_unknown_fields=True,
        )

    def _declare(self, defaults: Mapping[str, object]) -> list[Declaration]:
        found = []
        for name, codec in self.parameters.items():
            found += declare(f"{self.name}({name})", codec.kind)
            if name in defaults:
                found.append(Declaration(f"{self.name}({name}) default", text_of(defaults[name])))
        # A later version may add fields to the result, but not to a parameter, whose content would be lost.
        found = [each._replace(optional_in=()) for each in found]
        found += declare(f"{self.name}() result", self.result.kind)
        return [*found, order_of(f"{self.name}() parameters", self.parameters)]

    def change_since(self, earlier: Signature, earlier_name: str, own_name: str) -> str:
        """Return why an earlier version of this command cannot take its calls; empty: it can."""
        old = {each.place: each.text for each in earlier.declarations if each.is_format}
        new = {
            each.place: each.text
            for each in self.declarations
            if each.is_format and all(field in old for field in each.optional_in)
        }
        return first_change(old, new, earlier_name, own_name)

    def encode(self, version: int, args: Sequence[object], kwargs: Mapping[str, object], shape: int = 0) -> bytes:
        """Return a call for the log. Raises TypeError if the arguments do not fit.

        `shape` is that of an earlier version of this command, if that version is to run the call.
        """
        if not kwargs and len(args) in self._plain_counts:
            # Most calls can be written in one step.
            try:
                plain = {}
                for place, value in enumerate(args):
                    codec = self.parameters[name := self.positional[place]]
                    if type(value) is not codec.simple_class and not codec.needs_no_check(value):
                        break
                    plain[name] = value
                else:
                    return encode((self.name, version, shape or self.shape, len(args), plain))
            except (*UNFIT, RecursionError):
                pass  # The other way fails too, and names the argument.
        return self._encode_checked(version, args, kwargs, shape)

    def _encode_checked(self, version: int, args: Sequence[object], kwargs: Mapping[str, object], shape: int) -> bytes:
        if kwargs or self._needs_names or not self._required <= len(args) <= len(self.positional):
            try:
                self._signature.bind(None, *args, **kwargs)
            except TypeError as error:
                is_limit = "timeout" in kwargs and "timeout" not in self.parameters
                hint = "; to limit the call's time, use node.with_timeout()" if is_limit else ""
                raise TypeError(f"{self._title}: {error}{hint}") from None
        given = (*zip(self.positional, args, strict=False), *kwargs.items())
        if self._zoned_defaults:
            given += tuple(each for each in self._zoned_defaults.items() if each[0] not in dict(given))
        arguments, corrections = {}, {}
        for name, value in given:
            data, needed = self._argument(name, value)
            arguments[name] = msgspec.Raw(data)
            if needed:
                corrections[name] = needed
        call = (self.name, version, shape or self.shape, len(args), arguments)
        return encode((*call, corrections) if corrections else call)

    def correct(self, call: Any) -> None:
        """Apply the corrections of a `call_type` to its arguments. Raises ValueError and ZoneMissing."""
        for name, corrections in call.corrections.items():
            field = f"p{list(self.parameters).index(name)}"
            setattr(call.arguments, field, corrected(getattr(call.arguments, field), corrections))

    def _run_with_names(self, body: Callable[..., Any], machine: object, *values: object) -> object:
        count = len(self.positional)
        return body(machine, *values[:count], **dict(zip(self._named, values[count:], strict=True)))

    def _argument(self, name: str, value: object, *, is_default: bool = False) -> Packed:
        codec = self.parameters[name]
        try:
            try:
                return codec.pack(value, Use.ARGUMENT)
            except Inexact as loss:
                # A default belongs to the class, which must still start on its data.
                if not is_default and (dropped := loss.find_dropped()):
                    raise ValueError(dropped) from None
                self.losses.note(f"the argument {name} of {self._title}", str(loss))
                return loss.nearest
        except (*UNFIT, RecursionError, ZoneMissing) as error:
            wanted = "Json" if is_json(codec.kind) else inspect.formatannotation(codec.annotation)
            raise TypeError(f"{self._title}: {name} must be {wanted}: {error}") from None


def declared_parameters(method: Callable[..., Any]) -> list[inspect.Parameter]:
    """Return the parameters after `self`. Raises TypeError for all faults that need no look at the types."""
    if not inspect.isfunction(method):
        raise TypeError(f"@command needs a plain method, not {method!r}")
    title, inner = method.__qualname__, inspect.unwrap(method)
    if inspect.iscoroutinefunction(inner) or inspect.isasyncgenfunction(inner) or inspect.isgeneratorfunction(inner):
        raise TypeError(f"{title} cannot be async or a generator: a command must finish before the next begins")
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
