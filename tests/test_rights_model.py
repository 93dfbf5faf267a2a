"""Generated rights and requests against a plain model, at a node and at a gateway.

The model tests each key of a small universe. Rights go from the options through a certificate's URIs or access.toml.
"""

import hashlib
import itertools
import random
import shlex
from collections import Counter
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from raftnode.config.access_file import AccessList, Token, render_token
from raftnode.gateway import messages as etcd
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.identity import Caller, Identity, parse_identity
from raftnode.wire.rights import includes, options_for
from raftnode.wire.txn import Assign, Compare, DeleteRange, Relation, Target, Txn
from raftnode.wire.usage import MeasureKeys
from tests.gateway.services import Gateways, caller_with, grant, is_allowed, txn, with_gateways
from tests.replica.access import advised_identity
from tests.support.replicas import Cluster
from tests.support.scale import DEEP

SEEDS = range(40 if DEEP else 3)
NAMES = [bytes(word) for length in (1, 2) for word in itertools.product(b"abc", repeat=length)]
"""The prefixes, keys and ends of ranges."""
UNIVERSE = [bytes(word) for length in (1, 2, 3) for word in itertools.product(b"/abcd", repeat=length)]
"""Wide enough that a range has one of these outside each prefix that does not cover it."""


def under(prefix: bytes) -> set[bytes]:
    return {key for key in UNIVERSE if key.startswith(prefix)}


class Rights(NamedTuple):
    """The model: the prefixes to read and to write. Only `read` may have b"", for all keys."""

    read: list[bytes]
    write: list[bytes]

    def allow(self, uses: Uses) -> bool:
        def within(keys: set[bytes], prefixes: list[bytes]) -> bool:
            return any(all(key.startswith(prefix) for key in keys) for prefix in prefixes)

        may_read = all(within(keys, self.read + self.write) for keys in uses.reads)
        return may_read and all(within(keys, self.write) for keys in uses.writes)

    @property
    def readable(self) -> set[bytes]:
        return set().union(*map(under, self.read + self.write))

    @property
    def writable(self) -> set[bytes]:
        return set().union(*map(under, self.write))


def draw_rights(dice: random.Random) -> tuple[Rights, Identity]:
    read, write = dice.sample(NAMES, dice.randint(0, 3)), dice.sample(NAMES, dice.randint(0, 3))
    options = [f"--write {prefix.decode()}" for prefix in write]
    if not (read or write) or dice.random() < 0.15:
        read = [b""]
        options.append("--role reader")
    else:
        options += [f"--read {prefix.decode()}" for prefix in read]
    issued = advised_identity(" ".join(["app", *options]))
    if dice.random() < 0.5:
        return Rights(read, write), parse_identity(issued.uri, issued.read_uri)
    text = render_token(Token(issued, hashlib.sha256(b"secret").hexdigest()))
    return Rights(read, write), AccessList.parse(Path("access.toml"), text.encode()).find("secret", "demo").identity


class Uses:
    """Draws the keys and ranges of one request, mostly from the caller's own, and records them."""

    def __init__(self, dice: random.Random, rights: Rights) -> None:
        self.dice, self.reads, self.writes = dice, [], []
        self._likely = NAMES + 4 * [name for name in NAMES if name in rights.readable]

    def _use(self, keys: set[bytes], writes: bool) -> None:
        (self.writes if writes else self.reads).append(keys)

    def key(self, *, writes: bool = False) -> bytes:
        key = self.dice.choice(self._likely)
        self._use({key}, writes)
        return key

    def prefix(self, *, writes: bool = False) -> bytes:
        prefix = self.dice.choice([b"", *self._likely])
        self._use(under(prefix), writes)
        return prefix

    def range(self, *, writes: bool = False) -> tuple[bytes, bytes]:
        """Return a range that is not empty. The end b"" is no limit."""
        start = self.dice.choice(self._likely)
        end = self.dice.choice([b"", kv.prefix_end(start), *[name for name in NAMES if name > start][:4]])
        self._use({key for key in UNIVERSE if start <= key and (not end or key < end)}, writes)
        return start, end

    def one(self, *makers: Any) -> Any:
        return self.dice.choice(makers)()

    def some(self, *makers: Any) -> list[Any]:
        return [self.one(*makers) for _ in range(self.dice.choice((0, 1, 1)))]


def native_request(uses: Uses) -> wire.AnyRequest:
    def transact() -> kv.Transact:
        operations = (lambda: kv.GetKey(uses.key()), lambda: kv.Put(uses.key(writes=True), b""))
        when = uses.some(lambda: kv.ValueIs(uses.key(), None), lambda: kv.RangeIs(*uses.range(), 0, 0))
        return kv.Transact(when, uses.some(*operations), uses.some(*operations))

    def nested(depth: int = 2) -> Txn:
        steps = [lambda: Assign(uses.key(writes=True), b""), lambda: DeleteRange(*uses.range(writes=True))]
        steps += [lambda: nested(depth - 1)] * depth
        when = uses.some(lambda: Compare(*uses.range(), Target.MOD, Relation.LESS, 1))
        return Txn(when, uses.some(*steps), uses.some(*steps), with_previous=True)

    commands = (
        lambda: kv.Put(uses.key(writes=True), b""),
        lambda: kv.CompareAndSet(uses.key(writes=True), None, b""),
        lambda: kv.Delete(uses.key(writes=True)),
        lambda: kv.Increment(uses.key(writes=True)),
        lambda: kv.PutExpiring(uses.key(writes=True), b"", 60_000),
        lambda: kv.DeletePrefix(uses.prefix(writes=True)),
        lambda: DeleteRange(*uses.range(writes=True)),
        *[transact, nested] * 4,
    )
    queries = (
        lambda: kv.Get(uses.key()),
        lambda: kv.List(uses.prefix()),
        lambda: kv.WithTtls(kv.Changes(uses.prefix(), 0)),
        lambda: MeasureKeys(uses.prefix()),
    )
    return uses.one(
        *[lambda: wire.Write(0, 0, 1, 0, kv.encode(uses.one(*commands)))] * 4,
        *[lambda: wire.EvaluateWrite(0, kv.encode(uses.one(*commands)))] * 3,
        *[lambda: wire.Read(0, kv.encode(uses.one(*queries)))] * 2,
        lambda: wire.Watch(0, kv.encode(kv.Changes(uses.prefix(), 0)), 0),
        lambda: wire.GetTtl(0, uses.key()),
        lambda: wire.KeepAlive(0, [(uses.key(writes=True), 1)]),
        lambda: wire.AwaitLock(0, uses.key(writes=True), 1, 60_000),
    )


@pytest.mark.parametrize("seed", SEEDS)
def test_a_node_decides_as_the_model_and_advises_the_least_right(seed: int) -> None:
    dice, cluster, seen = random.Random(seed), Cluster(1), Counter()
    cluster.leader()
    client = cluster.client("app")

    def denial(identity: Identity, request: wire.AnyRequest) -> wire.Failed | None:
        client.caller = Caller(identity)
        answer = client.ask(1, replace(request, id=client.next_id()))
        return answer if isinstance(answer, wire.Failed) and answer.code is wire.ErrorCode.DENIED else None

    for _ in range(400):
        rights, identity = draw_rights(dice)
        uses = Uses(dice, rights)
        request = native_request(uses)
        # A log entry needs a writer, even if it changes nothing.
        is_write = request.right is wire.Right.WRITE
        denied = denial(identity, request)
        assert (denied is None) == (rights.allow(uses) and bool(rights.write or not is_write)), (rights, request)
        seen[is_write, denied is None] += 1
        if denied is None:
            continue
        advised = advised_identity(shlex.join(denied.advice[3:]))
        assert denial(advised, request) is None, (rights, request, denied)
        if advised.name == "app":
            assert includes(advised, identity)
        new = Rights(list(advised.readable), list(advised.writable))
        assert new.writable <= rights.writable.union(*map(enclosing, uses.writes)), (rights, request, denied)
        assert new.readable <= rights.readable.union(*map(enclosing, uses.reads + uses.writes))
    assert min(seen.values()) > 15
    assert len(seen) == 4


def enclosing(keys: set[bytes]) -> set[bytes]:
    """Return the keys of the longest prefix that covers these."""
    covering = [prefix for prefix in (b"", *NAMES) if all(key.startswith(prefix) for key in keys)]
    return under(max(covering, key=len))


def etcd_request(uses: Uses, lease: int) -> tuple[str, Any]:
    def span(*, writes: bool = False) -> dict[str, bytes]:
        if uses.dice.random() < 0.5:
            return {"key": uses.key(writes=writes)}
        start, end = uses.range(writes=writes)
        return {"key": start, "range_end": end or b"\0"}

    def put() -> etcd.PutRequest:
        return etcd.PutRequest(uses.key(writes=True), lease=uses.dice.choice((0, lease)), prev_kv=True)

    def read() -> etcd.RangeRequest:
        return etcd.RangeRequest(**span())

    def delete() -> etcd.DeleteRangeRequest:
        return etcd.DeleteRangeRequest(**span(writes=True), prev_kv=True)

    def nested(depth: int = 2) -> etcd.TxnRequest:
        steps = [put, read, read, delete] + [lambda: nested(depth - 1)] * depth
        return txn(uses.some(lambda: etcd.Compare(**span())), uses.some(*steps), uses.some(*steps))

    def election(*, writes: bool) -> bytes:
        """Its keys begin with NAME/, which the same prefixes cover as NAME."""
        return uses.key(writes=writes)

    return uses.one(
        lambda: ("range", read()),
        lambda: ("watch", span()),
        lambda: ("put", put()),
        lambda: ("delete_range", delete()),
        lambda: ("lock", etcd.LockRequest(election(writes=True), lease)),
        lambda: ("unlock", etcd.UnlockRequest(uses.key(writes=True))),
        *[lambda: ("txn", nested())] * 5,
    )


@pytest.mark.parametrize("seed", SEEDS)
@with_gateways
async def test_a_gateway_decides_as_the_model(gateways: Gateways, seed: int) -> None:
    dice, service, seen = random.Random(seed), await gateways.start(), Counter()
    lease = await grant(service, 7, caller_with(advised_identity("app --role writer")))
    for _ in range(300):
        rights, identity = draw_rights(dice)
        uses = Uses(dice, rights)
        name, request = etcd_request(uses, lease)
        allowed = await is_allowed(gateways, service, caller_with(identity), name, request)
        assert allowed == rights.allow(uses), (rights, name, request)
        seen[bool(uses.writes), allowed] += 1
    assert min(seen.values()) > 10
    assert len(seen) == 4


@pytest.mark.parametrize("seed", SEEDS)
def test_rights_compare_as_their_keys_and_survive_their_options(seed: int) -> None:
    dice = random.Random(seed)
    for _ in range(300):
        (rights, identity), (other_rights, other) = draw_rights(dice), draw_rights(dice)
        has_all = rights.readable >= other_rights.readable and rights.writable >= other_rights.writable
        assert includes(identity, other) == has_all, (rights, other_rights)
        assert advised_identity(shlex.join(["app", *options_for(identity)])) == identity
        assert parse_identity(identity.uri).writable == identity.writable, "the first URI alone allows no more"
        assert includes(identity, parse_identity(identity.uri))
