"""One client shared by processes, threads and event loops loses and doubles nothing while nodes die and freeze."""

import json
import os
import random
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from raftnode.client import Client
from tests.faults.clusters import running_cluster
from tests.faults.deadlines import SETTINGS
from tests.support.processes import READY_SECONDS, ProcessCluster, python_module
from tests.support.scale import SECONDS_MAX, SHARED_FAULTS, SHARED_WRITES, scaled
from tests.support.sharing import ENOUGH, PROGRAMS, TIMEOUT_S, Notes

SEED = 1
PROGRAM_SECONDS = scaled(30.0, SECONDS_MAX / 2)
"""How long a program may take, on a busy machine."""

OVERTIME_SECONDS = 10.0
"""How long after that its last calls may take. Then it hangs: it is asked for its threads' stacks, and killed."""

pytestmark = [pytest.mark.timeout(SECONDS_MAX)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    with running_cluster(tmp_path_factory.mktemp("shared"), settings=SETTINGS) as cluster:
        yield cluster


@pytest.mark.parametrize("program", PROGRAMS)
def test_a_shared_client_loses_and_doubles_nothing(cluster: ProcessCluster, tmp_path: Path, program: str) -> None:
    """Acknowledged writes are in the store, increments count once, reads return their key, and a lock has one owner."""
    endpoints = ",".join(cluster.endpoints)
    arguments = [program, endpoints, program, str(SHARED_WRITES), str(PROGRAM_SECONDS), str(SEED), str(tmp_path)]
    began = time.monotonic()
    errors = tmp_path / "stderr"
    with errors.open("wb") as stderr:
        process = subprocess.Popen(
            python_module("tests.support.sharing", *arguments),
            stdin=subprocess.DEVNULL,
            stderr=stderr,
            start_new_session=True,
        )
    try:
        faults = disturb(cluster, process, random.Random(SEED), tmp_path / ENOUGH)
        code = process.poll()
        if code is None:
            os.killpg(process.pid, signal.SIGUSR1)
            wait(process, 1.0)
    finally:
        # Its children are in its process group, and may outlive it.
        try:
            os.killpg(process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        process.wait()
    took = time.monotonic() - began
    cluster.wait_leader()
    notes = [Notes(**json.loads(path.read_text())) for path in tmp_path.glob("*/*.json")]
    with Client(cluster.endpoints, timeout=READY_SECONDS) as client:
        store = {item.key.decode(): item.value.decode() for item in client.list(f"{program}/")}
    problems = [*violations(notes, store)]
    if code != 0:
        problems.append(f"after {took:.0f} s the program " + ("hangs" if code is None else f"ended with {code}"))
    print(
        f"{program}: {sum(n.acknowledged for n in notes)} writes acknowledged and {sum(n.reads for n in notes)} reads "
        f"by {len(notes)} workers in {took:.1f} s; {sum(unknown(n) for n in notes)} writes of unknown outcome, "
        f"{sum(len(n.put_undone) for n in notes)} not done; {dict(faults)}, seed {SEED}; {len(problems)} problems"
    )
    assert not problems, "\n".join([*problems[:20], errors.read_text()[-6000:]])


def disturb(
    cluster: ProcessCluster, process: subprocess.Popen[bytes], rng: random.Random, enough: Path
) -> Counter[str]:
    """Kill and freeze nodes until the program ends, or its time is over. Return how often.

    The file `enough` lets the program end: after SHARED_FAULTS of each kind.
    """
    happened: Counter[str] = Counter()
    give_up = time.monotonic() + PROGRAM_SECONDS + OVERTIME_SECONDS
    kinds = ["killed", "frozen", "all frozen"]
    while process.poll() is None and time.monotonic() < give_up:
        rng.shuffle(kinds)
        for kind in kinds:
            wait(process, rng.uniform(0.1, 0.4))
            happened[kind] += 1
            victim = rng.choice(cluster.names)
            if kind == "killed":
                cluster.kill(victim)
                cluster.start(victim)
                cluster.wait_follows(victim)
            else:
                # Some freezes are longer than a call's timeout.
                freeze(cluster, [victim] if kind == "frozen" else cluster.names, process, rng.uniform(0.2, 1.2))
        if min(happened.values()) >= SHARED_FAULTS:
            enough.touch()
            wait(process, 1.0)
    return happened


def freeze(cluster: ProcessCluster, names: list[str], process: subprocess.Popen[bytes], seconds: float) -> None:
    """Stop nodes for a while."""
    for name in names:
        cluster.signal(name, signal.SIGSTOP)
    try:
        wait(process, seconds * TIMEOUT_S)
    finally:
        for name in names:
            cluster.signal(name, signal.SIGCONT)


def wait(process: subprocess.Popen[bytes], seconds: float) -> None:
    """Let time pass, but not after the program's end."""
    try:
        process.wait(seconds)
    except subprocess.TimeoutExpired:
        pass


def unknown(notes: Notes) -> int:
    """Return how many writes had an unknown outcome."""
    return len(notes.put_unknown) + sum(notes.sums_unknown.values()) + len(notes.locks_unknown)


def violations(notes: list[Notes], store: Mapping[str, str]) -> Iterator[str]:
    """Give what the notes of all workers and the store do not agree about."""
    for note in notes:
        yield from (f"{note.name}: {wrong}" for wrong in note.wrong)
        for key in note.put:
            if store.get(key) != key:
                yield f"{key}: the acknowledged write is lost, the store has {store.get(key)}"
        for key in note.put_unknown:
            if store.get(key, key) != key:
                yield f"{key}: the store has {store[key]}"
        for key in note.put_undone:
            if key in store:
                yield f"{key}: was not done according to the client, but is in the store"
    yield from counter_violations(notes, store)
    yield from lock_violations(notes, store)


def counter_violations(notes: list[Notes], store: Mapping[str, str]) -> Iterator[str]:
    """Each acknowledged increment has a sum that no other one has."""
    for key in {key for note in notes for key in (*note.sums, *note.sums_unknown)}:
        sums = [found for note in notes for found in note.sums.get(key, [])]
        doubtful = sum(note.sums_unknown.get(key, 0) for note in notes)
        total = int(store.get(key, "0"))
        if not len(sums) <= total <= len(sums) + doubtful:
            yield f"{key}: is {total} after {len(sums)} acknowledged increments and {doubtful} of unknown outcome"
        if len(set(sums)) < len(sums):
            yield f"{key}: {len(sums) - len(set(sums))} acknowledged increments returned the sum of another one"


def lock_violations(notes: list[Notes], store: Mapping[str, str]) -> Iterator[str]:
    """A lock is with the one worker that was told so, or with one that does not know."""
    for key in {key for note in notes for key in (*note.locks_won, *note.locks_lost, *note.locks_unknown)}:
        winners = [note.name for note in notes if key in note.locks_won]
        doubtful = [note.name for note in notes if key in note.locks_unknown]
        if len(winners) > 1:
            yield f"{key}: {', '.join(winners)} were told that they have it"
        elif (key in store or winners) and store.get(key) not in (winners or doubtful):
            yield f"{key}: is with {store.get(key)}, but {winners or doubtful} may have it"
        elif not winners and not doubtful:
            yield f"{key}: is with none of the workers that tried"
