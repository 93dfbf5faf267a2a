"""The formats of an embedded machine: its identity, its calls in the log, and its part of a snapshot.

All of them can be read without the machine's class. Its part of a snapshot consists of frames:

    MachineHeader | MachinePiece ... | MachineEnd

From EXACT_LEVEL on, the header is an ExactHeader, and the first piece has the declarations of the state's version.

Declarations and shapes reveal a class that changed without a new version. The declarations are texts that give the type
and the default at each place. A shape is the checksum that version 0.2.0 knows. It misses the names of an Enum's
members and the defaults of nested classes.
"""

from collections.abc import Mapping
from typing import Final
lazy import json

import msgspec

from raftnode.core.types import Number
from raftnode.wire.counted import counted
from raftnode.wire.frame import HEADER_BYTES, UNREADABLE, FrameDecoder, FrameError, decode_as
from raftnode.wire.hello import Declarations, MachineTuple
from raftnode.wire.snapshot import decode_kv_part

EXACT_LEVEL: Final = 3
"""The feature level from which calls, results and snapshots keep values exactly."""

COMPUTED: Final = "a computed value"
"""The declaration of a default that only running it would reveal. It matches every other default."""

UPGRADE: Final = "upgrade"
"""The command that switches a cluster to the version of the call. Its only argument is the machine's name."""

SHOWN_MAX: Final = 60
"""How many characters of an argument a description shows."""
ARGUMENTS_SHOWN_MAX: Final = 8


class MachineId(msgspec.Struct, frozen=True, array_like=True):
    """Which machine a program has. `shapes` has a number for each version that it can run, the newest first."""

    name: str
    version: Number
    shapes: tuple[Number, ...]
    declarations: Declarations = ()

    @staticmethod
    def of(machine: MachineTuple | None, declarations: Declarations = ()) -> MachineId | None:
        """Return the machine that the fields of a message or a directory describe; None: the key-value store."""
        return None if machine is None else MachineId(*machine, declarations)

    def as_tuple(self) -> MachineTuple:
        """Return the fields that version 0.2.0 knows."""
        return self.name, self.version, self.shapes

    def __str__(self) -> str:
        oldest = self.version - len(self.shapes) + 1
        between = f" to {self.version - 1}" if oldest < self.version - 1 else ""
        older = f" (it also runs {oldest}{between})" if oldest < self.version else ""
        return f"{_word(self.name)} version {self.version}{older}" if self.version else _word(self.name)


def conflict(own: MachineId | None, other: MachineId | None, whose: str, owner: str = "this program") -> str | None:
    """Return why two machines cannot work together, with both names; None: they can.

    A machine of None is the key-value store. `whose` has the other machine: "node b", "the directory /var/lib/app".
    A directory must record the machine that opened it last, so that the next version need not know all earlier ones.
    """
    both = f"{whose} has {_named(other)}, and {owner} has {_named(own)}"
    if own is None or other is None:
        return None if own is other else both
    if own.name != other.name:
        return both
    if not other.version:
        # It comes from a snapshot that was taken before the first call.
        return None
    see = "see CHANGE THE CLASS in raftnode-embedded(7)"
    own_shapes = {own.version - age: shape for age, shape in enumerate(own.shapes)}
    other_shapes = {other.version - age: shape for age, shape in enumerate(other.shapes)}
    if not (common := sorted(own_shapes.keys() & other_shapes.keys())):
        return f"{both}: use a class that has both versions (machine_previous); {see}"
    own_declared = {own.version - age: each for age, each in enumerate(own.declarations)}
    other_declared = {other.version - age: each for age, each in enumerate(other.declarations)}
    for version in common:
        change = ""
        if version in own_declared and version in other_declared:
            change = first_change(other_declared[version], own_declared[version], whose, owner)
        if change or own_shapes[version] != other_shapes[version]:
            return (
                f"{both}, but their fields or commands differ in version {version}{change and f' ({change})'}: "
                f"restore that class, and make the change in a new version; {see}"
            )
    return None


def first_change(one: Mapping[str, str], other: Mapping[str, str], one_name: str, other_name: str) -> str:
    """Return the first place at which the declarations of two versions differ, with both texts; empty: none."""
    for place in {**one, **other}:
        left, right = one.get(place, "nothing"), other.get(place, "nothing")
        if left != right and not (COMPUTED in (left, right) and place in one and place in other):
            return f"{place}: {one_name} has {left}, and {other_name} has {right}"
    return ""


def _named(machine: MachineId | None) -> str:
    return "the key-value store" if machine is None else f"the machine {machine}"


class Call(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A command in the log. It begins with a text, and a command of the key-value store with a number.

    `version` is that of the caller's class, and `shape` that of the command. The caller gave the first `positional`
    arguments without their names. `corrections` restore what an argument has lost in msgpack, such as its time zone.
    They need EXACT_LEVEL, and a call without any ends before them.
    """

    command: str
    version: Number
    shape: Number
    positional: Number
    arguments: dict[str, msgspec.Raw]
    corrections: dict[str, msgspec.Raw] = {}


_calls: Final = msgspec.msgpack.Decoder(Call)


def read_call(command: bytes) -> Call | None:
    """Return the call that these bytes hold; None if they are not a call."""
    try:
        return _calls.decode(command)
    except UNREADABLE:
        return None


def describe_call(command: bytes) -> str:
    """Return one printable line for an operator, such as `add "visits" by=2`. It never raises."""
    call = read_call(command)
    if call is None:
        return f"not a call of a command ({counted(len(command), 'byte')})"
    if call.command == UPGRADE:
        return f"upgrade to version {call.version}"
    words = [_word(call.command)]
    for position, (name, raw) in enumerate(call.arguments.items()):
        if position == ARGUMENTS_SHOWN_MAX:
            return " ".join([*words, "..."])
        words.append(_shown(raw) if position < call.positional else f"{_word(name)}={_shown(raw)}")
    return " ".join(words)


def _word(name: str) -> str:
    return name if name.isidentifier() and len(name) <= 100 else json.dumps(name[:SHOWN_MAX])


def _shown(raw: msgspec.Raw) -> str:
    size = f"({counted(len(raw), 'byte')})"
    if len(raw) > 4096:
        return size
    try:
        value = msgspec.msgpack.decode(raw)
        text = repr(value) if isinstance(value, bytes) else json.dumps(value, ensure_ascii=False, default=str)
    except (*UNREADABLE, TypeError, ValueError, OverflowError):
        return size
    shown = "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text[:SHOWN_MAX])
    return shown if len(text) <= SHOWN_MAX else f"{shown}... {size}"


class MachineHeader(msgspec.Struct, frozen=True, array_like=True, gc=False, tag="machine"):
    """The first frame. `version` is that of the state; 0: no command was applied yet, and no piece follows."""

    name: str
    version: Number
    shape: Number

    @property
    def id(self) -> MachineId:
        """The machine that can run only this version."""
        return MachineId(self.name, self.version, (self.shape,))

    def __str__(self) -> str:
        return str(self.id)

    @property
    def level(self) -> int:
        """The cluster's feature level."""
        return 1


class ExactHeader(MachineHeader, frozen=True, tag="machine 2"):
    """The first frame from EXACT_LEVEL on."""

    @property
    def level(self) -> int:
        return EXACT_LEVEL


class MachinePiece(msgspec.Struct, frozen=True, array_like=True, gc=False, tag="piece"):
    """A piece that `Machine.dump()` gave, or a part of it: then `continued` says that the next frame has more."""

    data: bytes
    continued: bool


class MachineEnd(msgspec.Struct, frozen=True, array_like=True, gc=False, tag="end"):
    """The last frame: how many whole pieces there were."""

    piece_count: Number


MachinePart = MachineHeader | ExactHeader | MachinePiece | MachineEnd

_parts: Final[msgspec.msgpack.Decoder[MachinePart]] = msgspec.msgpack.Decoder(MachinePart)


def begins_machine(chunk: bytes) -> MachineHeader | None:
    """Return the header if this is the first chunk of an embedded machine's part of a snapshot."""
    try:
        part = _parts.decode(chunk[HEADER_BYTES : HEADER_BYTES + int.from_bytes(chunk[:HEADER_BYTES])])
    except UNREADABLE:
        return None
    return part if isinstance(part, MachineHeader) else None


class PieceReader:
    """Reads an embedded machine's part of a snapshot, which may be cut at any byte."""

    def __init__(self) -> None:
        self.header: MachineHeader | None = None
        self._frames = FrameDecoder()
        self._parts: list[bytes] = []
        self._count = 0
        self._has_ended = False

    def feed(self, chunk: bytes) -> list[bytes]:
        """Return the pieces that are whole now. Raises FrameError."""
        return [piece for body in self._frames.feed(chunk) if (piece := self._take(body)) is not None]

    def finish(self) -> MachineHeader:
        """Return the header. Raises FrameError unless the snapshot is whole."""
        if self.header is None or not self._has_ended or self._frames.pending_bytes:
            raise FrameError(f"a machine's snapshot has no proper end after {counted(self._count, 'piece')}")
        return self.header

    def _take(self, body: bytes) -> bytes | None:
        if self.header is None and _is_of_keys(body):
            raise OfKeyValueStore("it is a snapshot of the key-value store")
        part = decode_as(_parts, body, "a snapshot of an embedded machine")
        if self._has_ended:
            raise FrameError("a machine's snapshot has data after its end")
        if self.header is None and isinstance(part, MachineHeader):
            self.header = part
        elif self.header is None or isinstance(part, MachineHeader):
            raise FrameError("a machine's snapshot does not begin with its only header")
        elif isinstance(part, MachineEnd):
            if self._parts or part.piece_count != self._count:
                raise FrameError(f"a machine's snapshot of {part.piece_count} pieces holds {self._count}")
            self._has_ended = True
        elif not self.header.version:
            raise FrameError("a machine's snapshot has a state without a version")
        else:
            self._parts.append(part.data)
            if not part.continued:
                piece, self._parts = b"".join(self._parts), []
                self._count += 1
                return piece
        return None


class OfKeyValueStore(FrameError):
    """A snapshot belongs to the key-value store."""


def _is_of_keys(body: bytes) -> bool:
    try:
        decode_kv_part(body)
    except FrameError:
        return False
    return True
