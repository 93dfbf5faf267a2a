"""Clients of the gateways, which record their requests as operations of the linearizability checker.

Each value is written once, so a comparison of a mod_revision is a comparison of that revision's value. A range is a
transaction that gets each of its keys. A leased key is a key with a TTL, which begins when the lease is requested.
"""

import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from typing import Any

from raftnode.gateway import messages as etcd
from raftnode.gateway.messages import Compare, CompareTarget, DeleteRangeRequest, PutRequest, RangeRequest
from tests.gateway.faults import NODES, Deployment
from tests.gateway.links import NOT_FOUND, Failed, Json, Link, text
from tests.gateway.processes import WAIT_S
from tests.gateway.services import txn, under
from tests.simulation.history import Operation, Step

GROUP_OPERATIONS = 100
"""After so many operations, the clients use new keys. So each search of the checker has few unknown outcomes."""
THINK_S = 0.02
LOCKS = 3
HOLDER_TIMEOUT_S = 1.0
"""After this time, the holder of a lease tries another gateway."""


class Workload:
    """What the clients share. All their keys begin with `prefix`."""

    def __init__(self, deployment: Deployment, prefix: str) -> None:
        self.ports = {node: gateway.port for node, gateway in deployment.gateways.items()}
        self.prefix = prefix
        self.history: list[Operation] = []
        self.stopping = threading.Event()
        self.values = map(str, itertools.count())
        self.locks = [f"{prefix}lock/{number}" for number in range(LOCKS)]

    def group(self) -> tuple[str, list[str]]:
        """Return the prefix and the keys that the clients use now."""
        prefix = f"{self.prefix}group/{len(self.history) // GROUP_OPERATIONS}/"
        return prefix, [prefix + name for name in "abc"]


class Client:
    """Reads through one gateway. It writes nothing, so it keeps reading while writes wait."""

    timeout_s = WAIT_S

    def __init__(self, workload: Workload, node: int, link: type[Link], rng: random.Random) -> None:
        self.workload = workload
        self.node = node
        self.rng = rng
        self.done: Counter[str] = Counter()
        """How often each kind of step has succeeded."""
        self._link = link(workload.ports[node], self.timeout_s)
        self._seen: dict[str, Json] = {}

    def run(self) -> None:
        with closing(self._link):
            while self.pause():
                step = self.choose()
                try:
                    step()
                except Failed:
                    self.done["failed"] += 1
                else:
                    self.done[step.__name__] += 1

    def pause(self) -> bool:
        """Return False if the workload stops."""
        return not self.workload.stopping.wait(self.rng.uniform(0, 2 * THINK_S))

    def choose(self) -> Callable[[], object]:
        return self.rng.choice((self.read_range, self.read_lock))

    def call(self, request: etcd.Message) -> Json:
        """Return the response. Raises Failed."""
        return self._link.call(request)

    def record(self, work: Callable[[], Json], **asked: Any) -> Json:
        """Record an operation. `asked` are its fields, and `work` returns those of its result. Raises Failed."""
        name = f"{type(self).__name__} at {self.node} with {type(self._link).__name__}"
        asked |= {"client": name, "call_ns": time.monotonic_ns()}
        try:
            result = work()
        except Failed as error:
            self.workload.history.append(Operation(outcome=error.outcome, **asked))
            raise
        self.workload.history.append(Operation(outcome="ok", return_ns=time.monotonic_ns(), **asked, **result))
        return result

    def values(self, keys: list[str], items: list[Json]) -> tuple[str | None, ...]:
        """Return the value of each key in a response, and remember its revision for comparisons."""
        found = {text(item, "key"): item for item in items}
        assert list(found) == [key for key in keys if key in found]
        self._seen = found
        return tuple(text(found[key], "value") if key in found else None for key in keys)

    def get(self, key: str) -> str | None:
        def work() -> Json:
            return {"output": self.values([key], self.call(RangeRequest(key.encode())).get("kvs", []))[0]}

        return self.record(work, op="get", key=key)["output"]

    def read_lock(self) -> None:
        self.get(self.rng.choice(self.workload.locks))

    def read_range(self) -> None:
        prefix, keys = self.workload.group()

        def work() -> Json:
            found = self.call(RangeRequest(**under(prefix.encode())))
            return {"output": True, "results": self.values(keys, found.get("kvs", []))}

        self.record(work, op="txn", key=keys[0], then=_steps("get", keys))


class Writer(Client):
    """Writes the shared keys through one gateway."""

    def choose(self) -> Callable[[], object]:
        steps = self.put, self.swap, self.delete_prefix, self.compare_keys, self.compare_range
        return self.rng.choices(steps, (1, 1, 2, 4, 2))[0]

    def put(self) -> None:
        key, value = self.rng.choice(self.workload.group()[1]), next(self.workload.values)

        def work() -> Json:
            self.call(PutRequest(key.encode(), value.encode()))
            return {}

        self.record(work, op="put", key=key, arg=value)

    def swap(self) -> None:
        key, value = self.rng.choice(self.workload.group()[1]), next(self.workload.values)

        def work() -> Json:
            old = self.call(PutRequest(key.encode(), value.encode(), prev_kv=True)).get("prev_kv")
            return {"output": True, "results": (old and text(old, "value"), None)}

        self.record(work, op="txn", key=key, then=(Step("get", key), Step("put", key, value)))

    def delete_prefix(self) -> None:
        prefix, keys = self.workload.group()

        def work() -> Json:
            done = self.call(DeleteRangeRequest(**under(prefix.encode()), prev_kv=True))
            old = self.values(keys, done.get("prev_kvs", []))
            assert int(done.get("deleted", 0)) == len(keys) - old.count(None)
            return {"output": True, "results": (*old, *(value is not None for value in old))}

        self.record(work, op="txn", key=keys[0], then=_steps("get", keys) + _steps("delete", keys))

    def compare_keys(self) -> None:
        """Write if a key is as this client saw it last."""
        prefix, keys = self.workload.group()
        key = self.rng.choice(keys)
        if (seen := self._seen.get(key)) is None:
            compare = Compare(key=key.encode(), target=self.rng.choice((CompareTarget.CREATE, CompareTarget.VERSION)))
        elif self.rng.random() < 0.5:
            compare = Compare(key=key.encode(), target=CompareTarget.MOD, mod_revision=int(seen["mod_revision"]))
        else:
            compare = Compare(key=key.encode(), target=CompareTarget.VALUE, value=text(seen, "value").encode())
        self._transact(prefix, keys, compare, ((key, seen and text(seen, "value")),))

    def compare_range(self) -> None:
        """Write if the range is empty."""
        prefix, keys = self.workload.group()
        compare = Compare(**under(prefix.encode()), target=CompareTarget.CREATE)
        self._transact(prefix, keys, compare, tuple((key, None) for key in keys))

    def _transact(self, prefix: str, keys: list[str], compare: Compare, when: tuple[Any, ...]) -> None:
        """Read the range. If the comparison holds, also put a key and delete another."""
        (written, deleted), value = self.rng.sample(keys, 2), next(self.workload.values)
        read = RangeRequest(**under(prefix.encode()))
        writes = PutRequest(written.encode(), value.encode()), DeleteRangeRequest(deleted.encode())

        def work() -> Json:
            done = self.call(txn([compare], [read, *writes], [read]))
            results: tuple[Any, ...] = self.values(keys, done["responses"][0]["response_range"].get("kvs", []))
            if held := done.get("succeeded", False):
                results += None, "deleted" in done["responses"][2]["response_delete_range"]
            return {"output": held, "results": results}

        gets = _steps("get", keys)
        then = (*gets, Step("put", written, value), Step("delete", deleted))
        self.record(work, op="txn", key=written, when=when, then=then, otherwise=gets)


class Holder(Client):
    """Takes locks as Patroni does: it creates a key with a lease. After a failure, it uses the next gateway."""

    timeout_s = HOLDER_TIMEOUT_S
    TTL_S = 3

    def __init__(self, workload: Workload, node: int, link: type[Link], rng: random.Random) -> None:
        super().__init__(workload, node, link, rng)
        steps = self.revoke, self.let_expire, self.outlive_ttl
        self._steps = itertools.cycle(steps[node:] + steps[:node])

    def choose(self) -> Callable[[], object]:
        return next(self._steps)

    def call(self, request: etcd.Message) -> Json:
        try:
            return super().call(request)
        except Failed:
            self._link.close()
            self.node = self.node % len(NODES) + 1
            self._link.port = self.workload.ports[self.node]
            raise

    def revoke(self) -> None:
        key, value, lease = self._acquire()

        def work() -> Json:
            try:
                self.call(etcd.LeaseRevokeRequest(lease))
            except Failed as error:
                if error.reason != NOT_FOUND:
                    raise
                return {"output": False}
            return {"output": True, "results": (True,)}

        self.record(work, op="txn", key=key, when=((key, value),), then=(Step("delete", key),))

    def let_expire(self) -> None:
        key, value, _ = self._acquire()
        self._repeat(lambda: self.get(key) != value)

    def outlive_ttl(self) -> None:
        key, value, lease = self._acquire()
        until = time.monotonic() + 1.3 * self.TTL_S

        def work() -> Json:
            return {"output": "TTL" in self.call(etcd.LeaseKeepAliveRequest(lease))}

        def renew() -> bool:
            return not self.record(work, op="renew", key=key, expected=value)["output"] or time.monotonic() > until

        self._repeat(renew)

    def _acquire(self) -> tuple[str, str, int]:
        """Wait for any lock. Return its key, its value and the lease."""
        key = value = ""
        lease = 0

        def work() -> Json:
            nonlocal lease
            try:
                granted = self.call(etcd.LeaseGrantRequest(self.TTL_S))
            except Failed as error:
                raise Failed("fail") from error
            lease = int(granted["ID"])
            absent = Compare(key=key.encode(), target=CompareTarget.CREATE)
            return {
                "output": "succeeded" in self.call(txn([absent], [PutRequest(key.encode(), value.encode(), lease)]))
            }

        def attempt() -> bool:
            nonlocal key, value
            key, value = self.rng.choice(self.workload.locks), next(self.workload.values)
            if self.get(key) is not None:
                return False
            return self.record(work, op="cas", key=key, arg=value, ttl_ns=self.TTL_S * 10**9)["output"]

        self._repeat(attempt)
        return key, value, lease

    def _repeat(self, attempt: Callable[[], bool]) -> None:
        """Try until an attempt returns True. Raises Failed if the workload stops first."""
        while self.pause():
            try:
                if attempt():
                    return
            except Failed:
                self.done["failed"] += 1
        raise Failed("fail")


def _steps(op: Any, keys: list[str]) -> tuple[Step, ...]:
    return tuple(Step(op, key) for key in keys)
