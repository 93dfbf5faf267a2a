"""Watches and mirrors miss no change and invent none while nodes are killed, frozen and cut off."""

import asyncio
import random
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from raftnode.client import AsyncClient, Change, Client
from raftnode.testing.cluster import RaftCluster, running_cluster
from tests.faults.clusters import assert_members_equal
from tests.support.programs import in_threads
from tests.support.scale import FOLLOWED_SECONDS, SECONDS_MAX

SEED = 1
TIMEOUT = 60.0
"""For each call: longer than any fault."""

END = b"k/end"

pytestmark = [pytest.mark.timeout(SECONDS_MAX)]


def write(endpoints: list[str], ended: threading.Event) -> list[Change]:
    """Write and delete keys, and return the acknowledged writes."""
    rng = random.Random(SEED)
    written: list[Change] = []
    with Client(endpoints, timeout=TIMEOUT) as client:
        while not ended.is_set():
            key = b"k/%d" % rng.randrange(40)
            if rng.random() < 0.2:
                client.delete(key)
            else:
                value = b"%d" % len(written)
                written.append(Change(client.put(key, value).revision, key, value))
            time.sleep(0.002)
        written.append(Change(client.put(END, b"").revision, END, b""))
    return written


def watch(endpoints: list[str]) -> list[Any]:
    """Return all changes, as the blocking client gives them."""
    seen = []
    with Client(endpoints, timeout=TIMEOUT) as client:
        for change in client.watch("k/", after=0):
            seen.append(change)
            if seen[-1].key == END:
                break
    return seen


async def watch_in_short_steps(endpoints: list[str]) -> list[Any]:
    """Return all changes, as the asyncio client gives them to steps that are cancelled all the time."""
    seen: list[Any] = []
    async with AsyncClient(endpoints, timeout=TIMEOUT) as client:
        changes = client.watch("k/", after=0)
        while not seen or seen[-1].key != END:
            with suppress(TimeoutError):
                seen.append(await asyncio.wait_for(anext(changes), 0.02))
    return seen


def copy(endpoints: list[str]) -> dict[int, dict[bytes, bytes]]:
    """Return what a mirror held at each revision at which it was looked at."""
    found: dict[int, dict[bytes, bytes]] = {}
    with Client(endpoints, timeout=TIMEOUT) as client, client.mirror("k/") as mirror:
        while END not in mirror:
            revision, items = mirror.snapshot()
            assert found.setdefault(revision, items) == items
            time.sleep(0.005)
    return found


def disturb(cluster: RaftCluster, ended: threading.Event) -> int:
    """Do something to one node after the other, and return how often."""
    rng, give_up, faults = random.Random(SEED), time.monotonic() + FOLLOWED_SECONDS, 0
    try:
        while time.monotonic() < give_up:
            faults += 1
            if rng.random() < 0.4:
                killed = cluster.kill_leader()
                time.sleep(rng.uniform(0.0, 1.0))
                cluster.start(killed)
            else:
                fault: Callable[[str], object] = rng.choice((cluster.freeze, cluster.cut))
                fault(rng.choice(("n1", "n2", "n3")))
                time.sleep(rng.uniform(0.0, 4.0))
                cluster.heal()
            cluster.wait_leader()
    finally:
        ended.set()
    return faults


def test_followers_miss_no_change_and_invent_none(tmp_path: Path) -> None:
    """Each change comes once and in order, and a mirror holds what the changes up to its revision make."""
    ended = threading.Event()
    with running_cluster(tmp_path) as cluster:
        endpoints = cluster.endpoints
        written, seen, seen_in_steps, copies, faults = in_threads(
            lambda: write(endpoints, ended),
            lambda: watch(endpoints),
            lambda: asyncio.run(watch_in_short_steps(endpoints)),
            lambda: copy(endpoints),
            lambda: disturb(cluster, ended),
        )
        assert_members_equal(cluster._nodes)
    print(f"{faults} faults, {len(written)} writes, {len(seen)} changes, {len(copies)} copies, seed {SEED}")
    assert seen == seen_in_steps
    assert [change.revision for change in seen] == sorted({change.revision for change in seen})
    assert [change for change in seen if change.value is not None] == written
    state: dict[bytes, bytes] = {}
    changes = iter([*seen, None])
    change = next(changes)
    for revision in sorted(copies):
        while change is not None and change.revision <= revision:
            if change.value is None:
                del state[change.key]
            else:
                state[change.key] = change.value
            change = next(changes)
        assert copies[revision] == state, revision
    assert len(copies) > 10
