"""Watchers of the gateways, and the comparison of their events with the history that the nodes keep."""

from bisect import bisect_right
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Any, NamedTuple

from raftnode.client import Client
from raftnode.client.keys.reading import expect
from raftnode.gateway.messages import RangeRequest, WatchCreateRequest, WatchRequest
from raftnode.wire import kv
from raftnode.wire.client import Read
from tests.gateway.links import Failed, Json, Link, text
from tests.gateway.services import under
from tests.gateway.workload import THINK_S, Workload
from tests.gateway.workload import Client as WorkloadClient


class Event(NamedTuple):
    """A change. A deletion has no value, and its version is 0."""

    revision: int
    key: str
    value: str | None
    version: int
    previous: str | None


def stored_events(client: Client, prefix: str) -> list[Event]:
    """Return all changes of the keys with a prefix, from the leader."""
    events: list[Event] = []
    latest: dict[str, Event] = {}
    after = 0
    while True:
        query = kv.encode(kv.Changes(prefix.encode(), after))
        found = expect(client.call(Read(0, query)).result, kv.ChangesResult)
        assert not found.lost_before, "the run is too long for the nodes' history"
        if found.through == after:
            return events
        for change in found.changes:
            key, value = change.key.decode(), None if change.value is None else change.value.decode()
            old = latest.get(key, Event(0, key, None, 0, None))
            latest[key] = Event(change.revision, key, value, 0 if value is None else old.version + 1, old.value)
            events.append(latest[key])
        after = found.through


class Watcher:
    """Watches all keys of a workload through one gateway. If its stream ends, it resumes as etcd's clients do."""

    def __init__(self, workload: Workload, node: int, link: type[Link], start: int) -> None:
        self.node = node
        self.next_revision = start
        self.events: list[Event] = []
        self.compacted: list[range] = []
        """The revisions that it has skipped, because the gateway said that they are compacted."""
        self.streams = 0
        self._workload = workload
        self._link = link(workload.ports[node])

    def run(self) -> None:
        """Watch until the workload stops, and a response arrives after that."""
        while not self._workload.stopping.wait(THINK_S):
            with closing(self._link), suppress(Failed):
                self._watch()

    def _watch(self) -> None:
        workload = self._workload
        request = WatchCreateRequest(**under(workload.prefix.encode()), start_revision=self.next_revision, prev_kv=True)
        with closing(self._link.stream(WatchRequest(request))) as responses:
            for response in responses:
                if workload.stopping.is_set():
                    return
                self.streams += "created" in response
                if "canceled" in response:
                    self.compacted.append(range(self.next_revision, int(response["compact_revision"])))
                    self.next_revision = self.compacted[-1].stop
                    return
                if events := [_event(each) for each in response.get("events", [])]:
                    self.events += events
                    self.next_revision = events[-1].revision + 1

    def problem(self, stored: list[Event]) -> str:
        """Return the first difference between its events and the stored ones; empty if there is none."""
        passed = [each for each in stored if each.revision < self.next_revision]
        wanted = [each for each in passed if not any(each.revision in skipped for skipped in self.compacted)]
        for got, expected in zip([*self.events, None], [*wanted, None], strict=False):
            if got != expected:
                return f"the watcher at gateway {self.node} got {got} instead of {expected}"
        return ""


class Newcomer(WorkloadClient):
    """Begins a watch without a revision, and reads at the revision of its creation. Together they miss no change."""

    timeout_s = 1.0

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._first_events: list[tuple[int, Event]] = []
        self._reads: list[tuple[int, str, list[Json]]] = []

    def choose(self) -> Callable[[], object]:
        return self.watch_and_read

    def watch_and_read(self) -> None:
        request = WatchRequest(WatchCreateRequest(**under(self.workload.prefix.encode()), prev_kv=True))
        with closing(self._link), closing(self._link.stream(request)) as responses:
            created = int(next(responses)["header"]["revision"])
            self._first_events += [(created, _event(event)) for event in next(responses).get("events", [])[:1]]
        prefix, _ = self.workload.group()
        for revision in (created, 0):
            found = self.call(RangeRequest(**under(prefix.encode()), revision=revision))
            self._reads.append((revision or int(found["header"]["revision"]), prefix, found.get("kvs", [])))

    def problem(self, stored: list[Event]) -> str:
        """Return the first response whose revision is not true; empty if there is none."""
        revisions = [event.revision for event in stored]
        for created, event in self._first_events:
            if [event] != stored[bisect_right(revisions, created) :][:1]:
                return f"a watch that was created at revision {created} began with {event}"
        for revision, prefix, items in self._reads:
            then = {e.key: e.value for e in stored[: bisect_right(revisions, revision)] if e.key.startswith(prefix)}
            if {text(i, "key"): text(i, "value") for i in items} != {k: v for k, v in then.items() if v is not None}:
                return f"a read at revision {revision} found {items} instead of {then}"
        return ""


def _event(event: Json) -> Event:
    new, old = event["kv"], event.get("prev_kv")
    value = None if event.get("type") == "DELETE" else text(new, "value")
    return Event(
        int(new["mod_revision"]), text(new, "key"), value, int(new.get("version", 0)), old and text(old, "value")
    )
