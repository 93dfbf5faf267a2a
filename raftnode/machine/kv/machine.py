"""The key-value store: the records of the keys, their TTLs and leases, and a short history."""

import hashlib
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from typing import Final

import msgspec

from raftnode.core.errors import SerializationError
from raftnode.machine.kv.effects import effect_of, key_over_limit, over_limit
from raftnode.machine.kv.growth import Priority, most_growth, priority_of
from raftnode.machine.kv.history import CHANGES_BYTES_MAX, CHANGES_MAX, ChangeHistory, deletion
from raftnode.machine.kv.lease_table import LeaseTable
from raftnode.machine.kv.pages import Pages
from raftnode.machine.kv.plans import ClientCommand, check_least_ttl, check_limits, plan, read_bytes
from raftnode.machine.kv.queries import BulkQuery, answer, ttl_name, without_value
from raftnode.machine.kv.record import (
    NAME_END,
    NO_LEASE,
    NUMBERS_AT,
    lease_of,
    mod_revision,
    numbers_at,
    unpack,
    value_bytes,
    with_lease,
)
from raftnode.machine.kv.scope import command_scope, query_scope
from raftnode.machine.kv.snapshot import (
    RECORD_OVERHEAD_BYTES,
    KvLoader,
    KvSnapshot,
    Loaded,
    read_in_batches,
    read_times,
)
from raftnode.machine.kv.state import KeyChange, LeaseChange, Plan, State
from raftnode.machine.kv.ttl_table import TtlTable
from raftnode.machine.kv.txn import plain_swap, range_work
from raftnode.machine.kv.upgrade import RETIRED, RETIRED_REASON, convert_gateway_keys
from raftnode.machine.kv.watch import KvWatch
from raftnode.machine.protocol import SLOW_COMMAND, CommandRefused, LevelNeeded, Scope, load_all
from raftnode.wire.digests import keys_digest_input, times_digest_input
from raftnode.wire.frame import UNREADABLE
from raftnode.wire.gateway import GATEWAYS_MAX, URL_BYTES_MAX, registered_gateways, url_prefix
from raftnode.wire.kv import (
    CHANGED_KEYS_MAX,
    KEY_BYTES_MAX,
    LATER_LEVEL,
    TRANSACT_BYTES_MAX,
    TRANSACT_READ_BYTES_MAX,
    BadCommand,
    BasicCommand,
    Changes,
    Clock,
    CompareAndSet,
    ConflictResult,
    Delete,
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
    Put,
    PutExpiring,
    PutResult,
    Renew,
    Transact,
    WithTtls,
    decode_command,
    decode_query,
    describe_command,
    encode,
    level_of,
    prefix_end,
    read_command,
)
from raftnode.wire.leases import LEASE, LEASE_LEVEL, Grant, Revoke, lease_key
from raftnode.wire.replay import Replay
from raftnode.wire.slots import Origin, origin_of
from raftnode.wire.txn import DELETED_KEYS_MAX, Decided, DeleteRange, Txn
from raftnode.wire.usage import MeasureKeys

LARGE_READ_BYTES: Final = 4096
"""From this size on, `check()` counts what a transaction reads."""
SLOW_KEYS: Final = 128
"""A command that deletes more keys is slow. It counts as one SLOW_COMMAND for each CHANGED_KEYS_MAX of them."""

# Sessions remember results, so they are state, and must not contain texts that depend on a library's version.
_NOT_A_COMMAND: Final = encode(BadCommand("these bytes are not a key-value command"))

# A tuple of a struct's tag and fields has the same encoding as the struct, and is made faster.
_encode_fields: Final = msgspec.msgpack.Encoder().encode
_PUT_RESULT_TAG: Final = PutResult.__struct_config__.tag
_GET_RESULT_TAG: Final = GetResult.__struct_config__.tag
_read_query: Final[Callable[[bytes], KvQuery]] = msgspec.msgpack.Decoder(KvQuery).decode


class KvMachine:
    """A StateMachine over the commands and queries of raftnode.wire.kv.

    `revision` is the log index of the last command that changed a key. The history is bounded by `changes_max` and
    `changes_bytes_max`. It is not part of the state, and a restore empties it.

    `level` is the feature level. At level 1, the machine is exactly that of 0.1.0: a later command does nothing.
    """

    def __init__(self, changes_max: int = CHANGES_MAX, changes_bytes_max: int = CHANGES_BYTES_MAX) -> None:
        self.level = 1
        self.ttl_ms_min = 0
        """The shortest TTL that `check()` admits. Only a leader checks it, because the nodes' settings may differ."""
        self.times = TtlTable()
        self.leases = LeaseTable(self.times)
        self._records = Pages()
        self._revision = 0
        self._history = ChangeHistory(changes_max, changes_bytes_max)
        self._refusal: tuple[ConflictResult | BadCommand | None, bytes] = None, b""
        """The last refusal, and its encoding."""

    @property
    def revision(self) -> int:
        """The revision of the newest change, 0 for none."""
        return self._revision

    def __len__(self) -> int:
        return len(self._records)

    @property
    def size_bytes(self) -> int:
        """About how much memory the keys, TTLs and leases take. Equal states have equal sizes."""
        leases = self.leases.pages.size_bytes + self.leases.attached.size_bytes
        return self._records.size_bytes + self.times.pages.size_bytes + leases

    def growth(self, command: bytes) -> int:
        """Return the most that a checked command can add to `size_bytes`."""
        return most_growth(decode_command(command), self._state)

    def priority(self, command: bytes) -> Priority:
        """Return the priority of a checked command above the quota."""
        return priority_of(decode_command(command), self._state)

    def raise_level(self, level: int, index: int = 0) -> None:
        """Switch on the commands of a higher feature level, as log entry `index`."""
        if self.level < LEASE_LEVEL <= level and (changes := convert_gateway_keys(self._state)):
            self._change(index, changes, Origin.ORDINARY)
            self._history.leases_from = index
            size = sum(len(change.key) + len(change.value or b"") + RECORD_OVERHEAD_BYTES for change in changes)
            if size > TRANSACT_BYTES_MAX:
                # No answer to a watch could hold this revision.
                self._history.restart(index)
        self.level = max(self.level, level)

    def gateways(self, restored_index: int = 0) -> dict[int, str]:
        """Return the URL of each gateway that has registered after this index, by the id of its node."""
        prefix = url_prefix(self.level)
        found = islice(self._records.between(prefix, prefix_end(prefix)), GATEWAYS_MAX)
        items = (unpack(packed) for packed in found if len(packed) < 2 * URL_BYTES_MAX)
        return registered_gateways(((item.key, item.value, item.mod_revision) for item in items), restored_index)

    def ttl_name(self, key: bytes) -> bytes:
        """Return the name under which `times` has the end of a key: that of its lease, or its own."""
        return ttl_name(key, self._records.get(key))

    def revisions(self, key: bytes) -> tuple[int, int]:
        """Return the create_revision and mod_revision of a key or a lease's name; 0 and 0: it does not exist."""
        packed = self._records.get(key) or self.leases.pages.get(key)
        return (0, 0) if packed is None else numbers_at(packed, NUMBERS_AT)[:2]

    def record(self, key: bytes) -> KeyValue | None:
        """Return the present state of `key`; None if it does not exist."""
        packed = self._records.get(key)
        return None if packed is None else unpack(packed)

    def lookup(self, key: bytes, *, with_value: bool) -> KeyValue | None:
        """Return a key or a lease for a client, with an empty value unless it wants that. Raises CommandRefused."""
        _check_query(Get(key))
        packed = self._records.get(key) or (None if self.leases.is_ending(key) else self.leases.pages.get(key))
        return None if packed is None else unpack(packed) if with_value else without_value(packed)

    def check(self, command: bytes) -> int:
        """Return the size of what a conflict or a transaction would return; 0 if that is little.

        For a command that works on many keys, return a multiple of SLOW_COMMAND.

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
        if type(parsed) is Txn and self.level >= LEASE_LEVEL and plain_swap(parsed, len(command)):
            return 0
        if not isinstance(parsed, ClientCommand):
            raise CommandRefused(f"only a leader writes the command {type(parsed).__name__}")
        check_limits(parsed, len(command))
        check_least_ttl(parsed, self.ttl_ms_min)
        if self.level < (level := level_of(parsed)):
            raise LevelNeeded(level, self._result_bytes(parsed))
        return self._result_bytes(parsed)

    def _result_bytes(self, parsed: ClientCommand) -> int:
        if type(parsed) is Txn or type(parsed) is DeleteRange:
            return _slowness(range_work(parsed, self._records))
        if isinstance(parsed, Grant | Revoke):
            return _slowness(self.leases.count_keys(parsed.lease, DELETED_KEYS_MAX)) if type(parsed) is Revoke else 0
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
            return self._apply_later(index, command)
        key = parsed.key
        # A short command can be invalid only if its key is empty, or begins with a zero byte as retired keys do.
        if (len(command) > KEY_BYTES_MAX or key < b"\1") and (reason := self._why_invalid(parsed)):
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
        if self.times.count and old is not None and self._release(key, old):
            self.times.restart(key)
        self._history.append(stored, old or b"")
        if type(parsed) is Increment:
            return encode(IncrementResult(index, int(value)))
        return _encode_fields((_PUT_RESULT_TAG, index, previous))

    def _why_invalid(self, command: BasicCommand) -> str:
        is_retired = self.level >= LEASE_LEVEL and type(command) is not Delete and command.key.startswith(RETIRED)
        return over_limit(command) or (RETIRED_REASON if is_retired else "")

    def _release(self, key: bytes, old: bytes) -> bool:
        """Detach a replaced record from its lease, and tell the history its TTL. Return whether the key has a TTL."""
        name = key
        if not old.endswith(NO_LEASE):
            self.leases.detach(lease := lease_of(old), key)
            name = lease_key(lease)
        if self.times.pages.get(name) is None:
            return False
        self._history.note_ttl(old, self.times.find(name)[0])
        # The row belongs to a lease if the key was attached, or if the upgrade has just made a lease of the key.
        return not (name.startswith(LEASE) and self.leases.pages.get(name))

    def _delete(self, index: int, key: bytes, old: bytes | None) -> bytes:
        if old is None:
            return encode(DeleteResult(self._revision, False))
        self._records.delete(key)
        self._revision = index
        if self.times.count and self._release(key, old):
            self.times.forget(key)
        self._history.append(deletion(key, index), old)
        return encode(DeleteResult(index, True))

    def _apply_later(self, index: int, data: bytes) -> bytes:
        """Apply a command that needs a feature level above 1."""
        try:
            command = decode_command(data)
        except SerializationError:
            return _NOT_A_COMMAND
        if self.level < level_of(command):
            return _NOT_A_COMMAND
        if type(command) is Txn and (swap := plain_swap(command, len(data))) and self._try_swap(index, *swap):
            return encode(Decided(index, [True], [1]))
        match command:
            case Txn() | PutExpiring() | Transact() | Expire() | DeletePrefix() | DeleteRange() | Grant() | Revoke():
                try:
                    check_limits(command, len(data))
                except CommandRefused as error:
                    return encode(BadCommand(str(error)))
                planned = self._plan(command, index)
                if planned.changes:
                    self._change(index, planned.changes, origin_of(command))
                for change in planned.leases:
                    self._change_lease(index, change)
                if type(planned.result) is ConflictResult or type(planned.result) is BadCommand:
                    return self._encode_refusal(planned.result)
                return encode(planned.result)
            case Clock(ms=ms):
                self.times.advance(ms)
            case Renew(keys=keys):
                self._renew(keys)
        return encode(PutResult(self._revision))

    def _try_swap(self, index: int, key: bytes, expected: int, value: bytes) -> bool:
        """Write a key if it has this mod_revision. A plan would double the time."""
        old = self._records.get(key)
        if holds := expected == (0 if old is None else mod_revision(old)):
            self._change(index, [KeyChange(key, value)], Origin.ORDINARY)
        return holds

    @property
    def _state(self) -> State:
        return State(self._records, self.times, self.leases, self._revision)

    def _plan(self, command: ClientCommand | Expire, index: int) -> Plan:
        planned = plan(command, self._state, index)
        for change in planned.changes if self.level >= LEASE_LEVEL else ():
            if change.value is not None and change.key.startswith(RETIRED):
                return Plan([], BadCommand(RETIRED_REASON))
        return planned

    def _renew(self, keys: list[tuple[bytes, int]]) -> None:
        for key, created in keys[:CHANGED_KEYS_MAX]:
            if self.revisions(key)[0] == created:
                self.times.restart(key)

    def _change(self, index: int, changes: list[KeyChange], origin: Origin) -> None:
        """Change several keys at one revision."""
        records, times = self._records, self.times
        changed: list[bytes] = []
        former: list[bytes] = []
        for change in changes:
            key, value, ttl_ms, lease = change.key, change.value, change.ttl_ms, change.lease
            if value is None:
                stored, old = deletion(key, index), records.delete(key)
            else:
                stored, old, _ = records.write(key, value, index)
            has_ttl = times.count and old is not None and self._release(key, old)
            if ttl_ms:
                times.set(key, ttl_ms, origin)
            elif has_ttl and (value is None or ttl_ms == 0):
                times.forget(key)
            elif has_ttl:
                times.restart(key)
            if lease:
                records.put(key, stored := with_lease(stored, lease))
                self.leases.attach(lease, key)
            changed.append(stored)
            former.append(old or b"")
        self._revision = index
        self._history.extend(changed, former)

    def _change_lease(self, index: int, change: LeaseChange) -> None:
        name = lease_key(change.lease)
        if change.owner is not None:
            self.leases.pages.write(name, change.owner, index)
        elif not change.ttl_ms:
            self.leases.pages.delete(name)
        self.times.set(name, change.ttl_ms)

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
        if reason := self._why_invalid(parsed):
            return encode(BadCommand(reason))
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
        assert isinstance(command, ClientCommand), "it was checked"
        return encode(self._plan(command, self._revision).result)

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
        return self._answer(parsed)

    def _answer(self, query: BulkQuery) -> bytes:
        return encode(answer(query, self._state, self._history))

    def watch(self, query: bytes, wake: Callable[[], None]) -> KvWatch:
        """Return a watch that answers a query of the history once there is a change. Raises CommandRefused."""
        parsed = _checked_query(query)
        if not isinstance(parsed, Changes | Replay):
            raise CommandRefused(f"only Changes and Replay can be watched, not {type(parsed).__name__}")
        return KvWatch(self._history, parsed, wake, self._answer)

    @property
    def history_turnover(self) -> float:
        """Grows by at least 1 while the history is replaced once."""
        return self._history.turnover

    def command_keys(self, command: bytes, by: str = "") -> Scope:
        """See `KeyedMachine`. Raises CommandRefused."""
        return command_scope(_decoded(command), by)

    def query_keys(self, query: bytes) -> tuple[bytes, ...]:
        """See `KeyedMachine`. Raises CommandRefused."""
        return query_scope(_checked_query(query))

    def describe(self, command: bytes) -> str:
        """Return one line for an operator, such as `put "key" (256 bytes)`."""
        return describe_command(command)

    def snapshot(self) -> KvSnapshot:
        """Return the state at this call, in chunks. It takes next to no time."""
        return KvSnapshot(self._revision, self._records, self.level, self.times, self.leases.pages)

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
        self.leases = loaded.leases
        self._history.restart(loaded.revision)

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

    def times_input(self) -> Generator[bytes]:
        """Give the cluster clock, the TTLs and leases as they are at the first piece; nothing at feature level 1."""
        if self.level < LATER_LEVEL:
            return
        pages = self.times.pages.read_all()
        leases = self.leases.pages.read_all(), self.leases.attached.read_all()
        try:
            yield b"%d\n" % self.times.clock_ms
            yield from (times_digest_input(part.times) for part in read_times(pages))
            for table in leases:
                while table:
                    yield b"".join(b"%d\n%b" % (len(packed), packed) for packed in table.pop())
        finally:
            for table in (pages, *leases):
                table.clear()


def _slowness(deleted_keys: int) -> int:
    return 0 if deleted_keys <= SLOW_KEYS else SLOW_COMMAND * max(1, deleted_keys // CHANGED_KEYS_MAX)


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
    elif isinstance(query, WithTtls):
        _check_query(query.query)
    elif isinstance(query, List | Changes) and query.limit < 1:
        raise CommandRefused(f"the limit is {query.limit}; the least is 1")
    elif isinstance(query, MeasureKeys) and not query.separator:
        raise CommandRefused("the separator is empty")
