"""The key-value store: the records of the keys, and a short history for watches."""

import hashlib
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import suppress
from typing import Final

import msgspec

from raftnode.core.errors import SerializationError
from raftnode.machine.kv.effects import effect_of, key_over_limit, over_limit
from raftnode.machine.kv.history import CHANGES_BYTES_MAX, CHANGES_MAX, ChangeHistory, KvWatch, deletion
from raftnode.machine.kv.pages import Pages
from raftnode.machine.kv.plans import KeyChange, State, check_least_ttl, check_limits, plan, read_bytes
from raftnode.machine.kv.record import NAME_END, NUMBERS_AT, mod_revision, numbers_at, unpack, value_bytes
from raftnode.machine.kv.snapshot import (
    RECORD_OVERHEAD_BYTES,
    KvLoader,
    KvSnapshot,
    Loaded,
    read_in_batches,
    read_times,
)
from raftnode.machine.kv.ttl_table import TtlTable
from raftnode.machine.kv.undo_log import UndoLog
from raftnode.machine.protocol import SLOW_COMMAND, CommandRefused, LevelNeeded, load_all
from raftnode.wire.digests import keys_digest_input, times_digest_input
from raftnode.wire.frame import UNREADABLE
from raftnode.wire.kv import (
    ANSWER_BYTES_MAX,
    CHANGED_KEYS_MAX,
    KEY_BYTES_MAX,
    LATER_LEVEL,
    LIST_ITEMS_MAX,
    TRANSACT_READ_BYTES_MAX,
    BadCommand,
    Changes,
    Clock,
    CompareAndSet,
    ConflictResult,
    CreateRevisionIs,
    DeletePrefix,
    DeleteResult,
    Expire,
    Get,
    GetResult,
    Increment,
    IncrementResult,
    KeyValue,
    KvCommand,
    KvQuery,
    List,
    ListResult,
    Put,
    PutExpiring,
    PutResult,
    RangeIs,
    Renew,
    Transact,
    TtlsResult,
    WithTtls,
    decode_command,
    decode_query,
    describe_command,
    encode,
    level_of,
    range_prefix,
    read_command,
)
from raftnode.wire.slots import Origin, origin_of, slot_keys

LARGE_READ_BYTES: Final = 4096
"""From this size on, `check()` counts what a transaction reads."""

# Sessions remember results, so they are state, and must not contain texts that depend on a library's version.
_NOT_A_COMMAND: Final = encode(BadCommand("these bytes are not a key-value command"))

# A tuple of a struct's tag and fields has the same encoding as the struct, and is made faster.
_encode_fields: Final = msgspec.msgpack.Encoder().encode
_PUT_RESULT_TAG: Final = PutResult.__struct_config__.tag
_GET_RESULT_TAG: Final = GetResult.__struct_config__.tag
_read_query: Final[Callable[[bytes], KvQuery]] = msgspec.msgpack.Decoder(KvQuery).decode


class KvMachine:
    """A StateMachine over the commands and queries of raftnode.wire.kv.

    `revision` is the log index of the last command that changed something. The history that answers watches
    is bounded by `changes_max` and `changes_bytes_max`. It is not part of the state, and a restore empties it.

    `level` is the feature level. At level 1, the machine is exactly that of 0.1.0: a later command does nothing.
    """

    def __init__(self, changes_max: int = CHANGES_MAX, changes_bytes_max: int = CHANGES_BYTES_MAX) -> None:
        self.level = 1
        self.ttl_ms_min = 0
        """The shortest TTL that `check()` admits. Only a leader checks it, because the nodes' settings may differ."""
        self.times = TtlTable()
        self._records = Pages()
        self._revision = 0
        self._history = ChangeHistory(changes_max, changes_bytes_max)
        self._undo_log: UndoLog | None = None
        """The former records of changed keys, if a long list was read lately."""
        self._refusal: tuple[ConflictResult | BadCommand | None, bytes] = None, b""
        """The last refusal, and its encoding."""

    @property
    def revision(self) -> int:
        """The revision of the newest change, 0 for none."""
        return self._revision

    def __len__(self) -> int:
        return len(self._records)

    def raise_level(self, level: int) -> None:
        """Switch on the commands of a higher feature level. All nodes do this at the same place in the log."""
        self.level = max(self.level, level)

    def revisions(self, key: bytes) -> tuple[int, int]:
        """Return a key's create_revision and mod_revision, without its value; 0 and 0: it does not exist."""
        packed = self._records.get(key)
        return (0, 0) if packed is None else numbers_at(packed, NUMBERS_AT)[:2]

    def record(self, key: bytes) -> KeyValue | None:
        """Return the present state of `key`; None if it does not exist."""
        packed = self._records.get(key)
        return None if packed is None else unpack(packed)

    def lookup(self, key: bytes, *, with_value: bool) -> KeyValue | None:
        """Return `record()` for a client, with an empty value unless it wants that. Raises CommandRefused."""
        _check_query(Get(key))
        if (packed := self._records.get(key)) is None:
            return None
        return unpack(packed) if with_value else KeyValue(key, b"", *numbers_at(packed, NUMBERS_AT))

    def check(self, command: bytes) -> int:
        """Return the size of what a conflict or a transaction would return; 0 if that is little.

        A DeletePrefix is a SLOW_COMMAND.

        Raises CommandRefused if `command` is malformed, over a limit, or only for leaders, and LevelNeeded if it needs
        a higher feature level.
        """
        try:
            parsed = read_command(command)
        except UNREADABLE:
            return self._check_later(command)
        if (len(command) > KEY_BYTES_MAX or not parsed.key) and (reason := over_limit(parsed)):
            raise CommandRefused(reason, too_large=bool(parsed.key))
        # Not isinstance(), which is slow if the type is another one: every write comes through here.
        if type(parsed) is not CompareAndSet and (type(parsed) is Increment or parsed.expected_revision is None):
            return 0
        return self._value_bytes(parsed.key)

    def _value_bytes(self, key: bytes) -> int:
        packed = self._records.get(key)
        return 0 if packed is None else value_bytes(packed)

    def _check_later(self, command: bytes) -> int:
        parsed = _decoded(command)
        if isinstance(parsed, Expire | Renew | Clock):
            raise CommandRefused(f"only a leader writes the command {type(parsed).__name__}")
        assert isinstance(parsed, PutExpiring | DeletePrefix | Transact), "the basic commands are read before"
        check_limits(parsed, len(command))
        check_least_ttl(parsed, self.ttl_ms_min)
        if self.level < (level := level_of(parsed)):
            raise LevelNeeded(level, self._result_bytes(parsed))
        return self._result_bytes(parsed)

    def _result_bytes(self, parsed: PutExpiring | DeletePrefix | Transact) -> int:
        if isinstance(parsed, Transact):
            size = max(read_bytes(parsed.then, self._records), read_bytes(parsed.otherwise, self._records))
            # A transaction that reads more gets a short refusal.
            return min(size, TRANSACT_READ_BYTES_MAX) if size >= LARGE_READ_BYTES else 0
        if isinstance(parsed, DeletePrefix):
            return SLOW_COMMAND
        return 0 if parsed.expected_revision is None else self._value_bytes(parsed.key)

    def apply(self, index: int, command: bytes) -> bytes:
        """Apply the command of log entry `index` and return its result: an encoded KvResult."""
        # Every write comes through here, on every node: fewer steps count more than short lines.
        try:
            parsed = read_command(command)
        except UNREADABLE:
            return self._apply_level2(index, command)
        key = parsed.key
        # A short command can break only one limit: its key may be empty.
        if (len(command) > KEY_BYTES_MAX or not key) and (reason := over_limit(parsed)):
            return encode(BadCommand(reason))
        if type(parsed) is Put and parsed.expected_revision is None:
            value = parsed.value
        else:
            old = self._records.get(key)
            effect = effect_of(parsed, old)
            if not isinstance(effect, bytes):
                return self._delete(index, key, old) if effect is None else self._encode_refusal(effect)
            value = effect
        stored, old, previous = self._records.write(key, value, index)
        self._revision = index
        self._history.append(stored)
        if self._undo_log is not None and not self._undo_log.append(index, key, old):
            self._undo_log = None
        if self.times.count and old is not None and self.times.pages.get(key) is not None:
            self.times.restart(key)
        if type(parsed) is Increment:
            return encode(IncrementResult(index, int(value)))
        return _encode_fields((_PUT_RESULT_TAG, index, previous))

    def _delete(self, index: int, key: bytes, old: bytes | None) -> bytes:
        if old is None:
            return encode(DeleteResult(self._revision, False))
        self._records.delete(key)
        self._revision = index
        self._history.append(deletion(key, index))
        if self._undo_log is not None and not self._undo_log.append(index, key, old):
            self._undo_log = None
        self.times.forget(key)
        return encode(DeleteResult(index, True))

    def _apply_level2(self, index: int, data: bytes) -> bytes:
        """Apply a command that needs a feature level above 1."""
        try:
            command = decode_command(data)
        except SerializationError:
            return _NOT_A_COMMAND
        if self.level < level_of(command):
            return _NOT_A_COMMAND
        match command:
            case Clock(ms=ms):
                self.times.advance(ms)
            case Renew(keys=keys):
                self._renew(keys)
            case PutExpiring() | Expire() | DeletePrefix() | Transact():
                try:
                    check_limits(command, len(data))
                except CommandRefused as error:
                    return encode(BadCommand(str(error)))
                planned = plan(command, self._state, index)
                if planned.changes:
                    self._change(index, planned.changes, origin_of(command))
                if isinstance(planned.result, ConflictResult | BadCommand):
                    return self._encode_refusal(planned.result)
                return encode(planned.result)
        return encode(PutResult(self._revision))

    @property
    def _state(self) -> State:
        return State(self._records, self.times, self._revision)

    def _renew(self, keys: list[tuple[bytes, int]]) -> None:
        for key, created in keys[:CHANGED_KEYS_MAX]:
            if self.revisions(key)[0] == created:
                self.times.restart(key)

    def _change(self, index: int, changes: list[KeyChange], origin: Origin) -> None:
        """Change several keys at one revision, each once."""
        changed: list[bytes] = []
        for key, value, ttl_ms in changes:
            if value is None:
                stored, old = deletion(key, index), self._records.get(key)
                self._records.delete(key)
                self.times.forget(key)
            else:
                stored, old, _ = self._records.write(key, value, index)
                if ttl_ms is not None:
                    self.times.set(key, ttl_ms, origin)
                else:
                    self.times.restart(key)
            changed.append(stored)
            if self._undo_log is not None and not self._undo_log.append(index, key, old):
                self._undo_log = None
        self._revision = index
        self._history.extend(changed)

    def _encode_refusal(self, refusal: ConflictResult | BadCommand) -> bytes:
        """Encode equal refusals only once, because a conflict contains the key's whole value."""
        if refusal != self._refusal[0]:
            self._refusal = refusal, encode(refusal)
        return self._refusal[1]

    def evaluate(self, command: bytes) -> bytes:
        """Return the result that `apply` would give now, at the present revision. Raises CommandRefused.

        A command that needs a higher feature level is evaluated as if the cluster had it.
        """
        with suppress(LevelNeeded):
            self.check(command)
        try:
            parsed = read_command(command)
        except UNREADABLE:
            return self._evaluate_later(command)
        old = self._records.get(parsed.key)
        effect = effect_of(parsed, old)
        if effect is None:
            return encode(DeleteResult(self._revision, old is not None))
        if not isinstance(effect, bytes):
            return encode(effect)
        if isinstance(parsed, Increment):
            return encode(IncrementResult(self._revision, int(effect)))
        return encode(PutResult(self._revision, 0 if old is None else mod_revision(old)))

    def _evaluate_later(self, data: bytes) -> bytes:
        command = decode_command(data)
        assert isinstance(command, PutExpiring | DeletePrefix | Transact), "it was checked"
        return encode(plan(command, self._state, self._revision).result)

    def query(self, query: bytes) -> bytes:
        """Answer a query at once. Raises CommandRefused."""
        # Every get comes through here: fewer steps count more than short lines.
        try:
            parsed = _read_query(query)
        except UNREADABLE as error:
            raise CommandRefused(f"not a key-value query: {error}") from error
        if isinstance(parsed, Get):
            key = parsed.key
            if (packed := self._records.get(key)) is None:
                # A key that exists is within the limits.
                if not 0 < len(key) <= KEY_BYTES_MAX:
                    raise _key_refused(key)
                return _encode_fields((_GET_RESULT_TAG, None, self._revision))
            created, modified, version = numbers_at(packed, NUMBERS_AT)
            item = key, packed[packed.index(NAME_END) + 2 : NUMBERS_AT], created, modified, version
            return _encode_fields((_GET_RESULT_TAG, item, self._revision))
        _check_query(parsed)
        inner = parsed.query if isinstance(parsed, WithTtls) else parsed
        result = self._list(inner) if isinstance(inner, List) else self._history.changes(inner)
        if inner is parsed:
            return encode(result)
        found = result.items if isinstance(result, ListResult) else result.changes
        return encode(TtlsResult(result, [self.times.find(each.key)[0] for each in found], self._revision))

    def watch(self, query: bytes, wake: Callable[[], None]) -> KvWatch:
        """Return a watch that answers a Changes query once there is a change. Raises CommandRefused."""
        parsed = _checked_query(query)
        if not isinstance(parsed, Changes):
            raise CommandRefused(f"only Changes can be watched, not {type(parsed).__name__}")
        return KvWatch(self._history, parsed, wake)

    def command_keys(self, command: bytes) -> tuple[bytes, ...]:
        """Return the keys of `command`, or the prefix of a DeletePrefix or a range. Raises CommandRefused."""
        match _decoded(command):
            case Transact([CreateRevisionIs(slot, 0), CreateRevisionIs(lock)], [PutExpiring(key)], []) if (
                key == slot and slot in slot_keys(lock, 2)
            ):
                # Whoever may take the slot KEY/1 or KEY/2 must be able to check that KEY is not held.
                return (slot,)
            case Transact(when=when, then=then, otherwise=otherwise):
                parts = (*when, *then, *otherwise)
                return tuple(range_prefix(p.key, p.end) if type(p) is RangeIs else p.key for p in parts)
            case DeletePrefix(prefix=prefix):
                return (prefix,)
            case Expire(keys=keys) | Renew(keys=keys):
                return tuple(key for key, _ in keys)
            case Clock():
                return ()
            case parsed:
                return (parsed.key,)

    def query_keys(self, query: bytes) -> tuple[bytes, ...]:
        """Return the key of a Get, or the prefix of a List or a Changes. Raises CommandRefused."""
        parsed = _checked_query(query)
        if isinstance(parsed, WithTtls):
            parsed = parsed.query
        # A List's `start` lies within its prefix, or the answer is empty.
        return (parsed.key if isinstance(parsed, Get) else parsed.prefix,)

    def describe(self, command: bytes) -> str:
        """Return one line for an operator, such as `put "key" (256 bytes)`."""
        return describe_command(command)

    def snapshot(self) -> KvSnapshot:
        """Return the state at this call, in chunks. It takes next to no time."""
        return KvSnapshot(self._revision, self._records, self.level, self.times)

    def loader(self) -> KvLoader:
        """Return a loader that replaces the state with a snapshot's."""
        return KvLoader(self._install)

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state with a snapshot's.

        Raises SerializationError and then leaves everything as it was.
        """
        load_all(self.loader(), chunks)

    def _install(self, loaded: Loaded) -> None:
        self._records = loaded.records
        self._revision = loaded.revision
        self.level = loaded.level
        self.times = loaded.times
        self._history.restart(loaded.revision)
        self._undo_log = None

    def digest(self) -> bytes:
        """Return a hash of the records and the revision, independent of their history. Reads the whole state."""
        state = hashlib.blake2b(digest_size=32)
        for chunk in self.snapshot():
            state.update(chunk)
        return state.digest()

    def digest_input(self) -> Iterator[bytes]:
        """Give all keys as they are at the first piece, as `keys_digest_input()` writes them."""
        pages = self._records.read_all()
        try:
            yield from map(keys_digest_input, read_in_batches(pages))
        finally:
            # Also if the caller does not read all.
            pages.clear()

    def times_input(self) -> Generator[bytes, None, None]:
        """Give the cluster clock and all TTLs as they are at the first piece; nothing at feature level 1."""
        if self.level < LATER_LEVEL:
            return
        pages = self.times.pages.read_all()
        try:
            yield b"%d\n" % self.times.clock_ms
            yield from (times_digest_input(part.times) for part in read_times(pages))
        finally:
            pages.clear()

    def _list(self, query: List) -> ListResult:
        limit = min(query.limit, LIST_ITEMS_MAX)
        items: list[KeyValue] = []
        size = 0
        start, revision = max(query.prefix, query.start), self._revision
        records = self._records.items_from(start)
        if self._undo_log is not None and query.revision is not None and 0 < query.revision < revision:
            former = self._undo_log.read(query.revision, start, query.prefix, records)
            if former is not None:
                records, revision = former, query.revision
        for key, packed in records:
            if not key.startswith(query.prefix):
                break
            record = unpack(packed)
            if query.keys_only:
                record = KeyValue(key, b"", record.create_revision, record.mod_revision, record.version)
            size += len(key) + len(record.value) + RECORD_OVERHEAD_BYTES
            if items and (len(items) == limit or size > ANSWER_BYTES_MAX):
                if query.revision is not None and self._undo_log is None:
                    self._undo_log = UndoLog(self._revision)
                return ListResult(items, True, revision)
            items.append(record)
        return ListResult(items, False, revision)


def _decoded(command: bytes) -> KvCommand:
    try:
        return decode_command(command)
    except SerializationError as error:
        raise CommandRefused(str(error)) from error


def _checked_query(data: bytes) -> KvQuery:
    try:
        query = decode_query(data)
    except SerializationError as error:
        raise CommandRefused(str(error)) from error
    _check_query(query)
    return query


def _key_refused(key: bytes) -> CommandRefused:
    return CommandRefused(key_over_limit(key), too_large=bool(key))


def _check_query(query: KvQuery) -> None:
    if isinstance(query, Get):
        if not 0 < len(query.key) <= KEY_BYTES_MAX:
            raise _key_refused(query.key)
    elif (limit := (query.query if isinstance(query, WithTtls) else query).limit) < 1:
        raise CommandRefused(f"the limit is {limit}; the least is 1")
