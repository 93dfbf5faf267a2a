"""Is a history linearizable? Wing and Gong's search with Lowe's memoization, one key at a time.

A history is linearizable where every operation can be given one moment between its call and its return such that
the outputs are those of one register that does the operations in the order of these moments. Each key is a register
of its own, so each is searched alone. An operation of unknown outcome has its moment at any time after its call, or
never; a failed one has none.

Keys that transactions connect are searched together, and their value is a `Store`. So is that of a key with a time to
live. Its end is a further step, which is possible if no operation that is left returned before the key's earliest end.
The keys of a lease vanish in the same step as the lease.

The search goes through configurations: which operations have had their moment, and the value then. Only few
operations are under way at a time, so that all before some first one are done: a configuration is as small in a
long history as in a short one.

    calls  ---a======a---------      a and b may be next: nothing that is left returned before they were called.
           -----b=======b------      c may not: a returned before it.
           ----------------c==c-

Three things keep it small, and none of them changes the answer:

- A configuration is entered once (Lowe). One in which the same known operations are done, with the same value, and
  with more of the unknown ones used up, leads nowhere that the first one did not.
- What may be next, fits and never changes anything (a read, a cas that failed) is taken at once: it stands in nobody's
  way.
- Of unknown operations that are alike only the one that was called first is tried.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from tests.simulation.history import Operation, Output, Step

CONFIGURATIONS_MAX = 2_000_000


class Cell(NamedTuple):
    """A key that exists. If it has a time to live, it lives until `end_ns` at least."""

    key: str
    value: str
    ttl_ns: int = 0
    end_ns: int = 0
    lease: str | None = None


Store = tuple[Cell, ...]
"""The keys that exist, in their order."""

Value = str | Store | None


class SearchTooLargeError(Exception):
    """The search was given up: the history may be linearizable or not."""


@dataclass(frozen=True)
class Violation:
    """A key whose operations have no order that explains their outputs."""

    key: str
    done: int
    """How many operations the longest explanation covers."""
    value: Value
    """The value after them."""
    stuck: tuple[Operation, ...]
    """The operations of which none could be next then."""

    def __str__(self) -> str:
        lines = "".join(f"\n  {operation}" for operation in self.stuck)
        return f"key {self.key!r} is not linearizable: {self.done} operations leave {self.value!r}, and then{lines}"


def violations(history: Iterable[Operation]) -> list[Violation]:
    """Return what is wrong with a history: one violation for each key, or group of connected keys, that has one."""
    operations = list(history)
    groups: dict[str, set[str]] = {}
    for operation in operations:
        if operation.op == "txn":
            group = set().union(*(groups.get(key, {key}) for key in operation.keys))
            groups |= dict.fromkeys(group, group)
    keys: defaultdict[str, list[Operation]] = defaultdict(list)
    for operation in operations:
        keys[", ".join(sorted(groups.get(operation.key, [operation.key])))].append(operation)
    found = (check_key(key, keys[key]) for key in sorted(keys))
    return [violation for violation in found if violation is not None]


def apply(value: str | None, operation: Operation | Step) -> tuple[str | None, Output]:
    """Return the value after `operation`, and its output, on a register. Raises ValueError where it cannot be done."""
    match operation.op:
        case "get":
            return value, value
        case "put":
            return str(operation.arg), None
        case "delete":
            return None, value is not None
        case "cas":
            assert isinstance(operation, Operation)
            return (str(operation.arg), True) if value == operation.expected else (value, False)
        case "incr":
            total = int(value or "0") + int(operation.arg or 0)
            return str(total), total
    raise AssertionError(f"a register has no {operation.op}")


def apply_to_store(store: Store, operation: Operation) -> tuple[Store, Output, tuple[Output, ...]]:
    """Return the keys after `operation`, its output, and those of its steps. Raises ValueError as `apply()` does."""
    before = {cell.key: cell for cell in store}
    values = {cell.key: cell.value for cell in store}
    after = dict(before)

    def write(key: str, value: str, ttl_ns: int | None) -> None:
        old = before.get(key, Cell(key, "")) if ttl_ns is None else Cell(key, "", ttl_ns)
        after[key] = Cell(key, value, old.ttl_ns, old.ttl_ns and max(old.end_ns, operation.call_ns + old.ttl_ns))

    def do(step: Operation | Step) -> Output:
        value, output = apply(values.get(step.key), step)
        if step.op == "delete":
            after.pop(step.key, None)
        elif step.op != "get" and output is not False and value is not None:
            write(step.key, value, step.ttl_ns)
        return output

    def do_step(step: Step) -> Output:
        if step.op == "txn":
            return _holds(step, values)
        if step.op == "delete_range":
            return sum(after.pop(key, None) is not None for key in step.span)
        if step.lease is not None:
            after[step.key] = Cell(step.key, str(step.arg), lease=step.lease)
            return None
        return do(step)

    results: tuple[Output, ...] = ()
    output: Output
    if operation.op == "txn":
        steps = list(_chosen(operation, values))
        if any(step.lease is not None and step.lease not in before for step in steps):
            return store, None, ()
        output, results = _holds(operation, values), tuple(map(do_step, steps))
    elif operation.op == "renew":
        cell = before.get(operation.key)
        if output := cell is not None and cell.value == operation.expected and cell.ttl_ns > 0:
            write(operation.key, values[operation.key], None)
    else:
        output = do(operation)
    return _store_of(after), output, results


def _holds(txn: Operation | Step, values: dict[str, str]) -> bool:
    return all(values.get(key) == value for key, value in txn.when)


def _chosen(txn: Operation | Step, values: dict[str, str]) -> Iterator[Step]:
    """Give the steps that run, each nested transaction before its own."""
    for step in txn.then if _holds(txn, values) else txn.otherwise:
        yield step
        yield from _chosen(step, values)


def _store_of(cells: dict[str, Cell]) -> Store:
    """Return these keys without those whose lease has ended."""
    return tuple(sorted(cell for cell in cells.values() if cell.lease is None or cell.lease in cells))


@dataclass(frozen=True)
class _Configuration:
    """Which operations have had their moment, and the value after them."""

    first: int
    """The lowest known operation that has not."""
    ahead: int
    """Bit i: whether known operation `first` + i has."""
    unknown: int
    """Bit i: whether unknown operation i has."""
    value: Value

    @property
    def done(self) -> int:
        """How many known operations have."""
        return self.first + self.ahead.bit_count()


class _Search:
    def __init__(self, operations: list[Operation]) -> None:
        self.known = sorted((o for o in operations if o.outcome == "ok"), key=lambda o: (o.call_ns, o.return_ns))
        # What was only asked says nothing if it is a read, or a renewal, which no key needs in order to live on.
        self.unknown = sorted(
            (o for o in operations if o.outcome == "unknown" and o.op not in ("get", "renew")), key=lambda o: o.call_ns
        )
        self._likenesses = [replace(o, client="", call_ns=0, return_ns=None) for o in self.unknown]
        self._entered: dict[tuple[int, int, Value], list[int]] = {}
        self._count = 0
        self._is_register = all(o.op not in ("txn", "renew") and o.ttl_ns is None for o in operations)

    def start(self) -> _Configuration | None:
        return self._enter(0, 0, 0, None if self._is_register else ())

    def _enter(self, first: int, ahead: int, unknown: int, value: Value) -> _Configuration | None:
        """Return the configuration after all that can be taken at once, or None where it leads nowhere new."""
        taken = True
        while taken:
            taken = False
            for number, operation in self.candidates(first, ahead):
                if _only_looks(operation) and _outcome(value, operation):
                    ahead |= 1 << number - first
                    taken = True
            while ahead & 1:
                first, ahead = first + 1, ahead >> 1
        before = self._entered.setdefault((first, ahead, value), [])
        if any(used & unknown == used for used in before):
            return None
        before.append(unknown)
        self._count += 1
        if self._count > CONFIGURATIONS_MAX:
            raise SearchTooLargeError(f"after {self._count} configurations of {len(self.known)} operations")
        return _Configuration(first, ahead, unknown, value)

    def candidates(self, first: int, ahead: int) -> list[tuple[int, Operation]]:
        """Return the known operations that may be next."""
        found: list[tuple[int, Operation]] = []
        end: float = float("inf")
        for number in range(first, len(self.known)):
            operation = self.known[number]
            if operation.call_ns > end:
                break
            if not ahead >> number - first & 1:
                assert operation.return_ns is not None
                end = min(end, operation.return_ns)
                found.append((number, operation))
        return [(number, operation) for number, operation in found if operation.call_ns <= end]

    def next_ones(self, at: _Configuration) -> Iterator[_Configuration]:
        """Give the configurations one operation further: a known one, the end of a key, an unknown one."""
        candidates = self.candidates(at.first, at.ahead)
        for number, operation in candidates:
            for value in _outcome(at.value, operation):
                further = self._enter(at.first, at.ahead | 1 << number - at.first, at.unknown, value)
                if further is not None:
                    yield further
        end = min(operation.return_ns or 0 for _, operation in candidates)
        if isinstance(at.value, tuple):
            for over in (cell for cell in at.value if cell.ttl_ns and cell.end_ns <= end):
                rest = _store_of({cell.key: cell for cell in at.value if cell is not over})
                if (further := self._enter(at.first, at.ahead, at.unknown, rest)) is not None:
                    yield further
        tried: set[Operation] = set()
        for number, operation in enumerate(self.unknown):
            if operation.call_ns > end:
                break
            like = self._likenesses[number]
            if at.unknown >> number & 1 or like in tried:
                continue
            tried.add(like)
            for value in _outcome(at.value, operation):
                if value != at.value:
                    further = self._enter(at.first, at.ahead, at.unknown | 1 << number, value)
                    if further is not None:
                        yield further


def _only_looks(operation: Operation) -> bool:
    """Say whether an operation with this output leaves every value as it is. A put of the same value does not."""
    return operation.op == "get" or (operation.output is False and operation.op != "txn")


def _outcome(value: Value, operation: Operation) -> tuple[()] | tuple[Value]:
    """Return the value after `operation`, or nothing where its output would have been another."""
    after: Value
    results: tuple[Output, ...] = ()
    try:
        if isinstance(value, tuple):
            after, output, results = apply_to_store(value, operation)
        else:
            after, output = apply(value, operation)
    except ValueError:
        return ()
    if operation.outcome == "ok" and results != operation.results:
        return ()
    if operation.outcome == "ok" and (output != operation.output or type(output) is not type(operation.output)):
        return ()
    return (after,)


def check_key(key: str, operations: list[Operation]) -> Violation | None:
    """Return what is wrong with one key's operations. Raises SearchTooLargeError."""
    search = _Search(operations)
    best = start = search.start()
    assert start is not None
    assert best is not None
    if start.first == len(search.known):
        return None
    path = [search.next_ones(start)]
    while path:
        further = next(path[-1], None)
        if further is None:
            path.pop()
            continue
        if further.first == len(search.known):
            return None
        if further.done > best.done:
            best = further
        path.append(search.next_ones(further))
    stuck = tuple(operation for _, operation in search.candidates(best.first, best.ahead))
    return Violation(key, best.done, best.value, stuck)
