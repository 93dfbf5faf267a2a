"""Every call of a shared client ends within its timeout, whatever happens to the cluster (see deadlines.py)."""

import itertools
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from tests.faults.deadlines import FAULTS, MANY, Fault, Row, Stage, line, measure, running_stage, sleeps_late
from tests.support.callers import Burst, Callers, ClientKind, ClockWatcher, callers
from tests.support.scale import DEEP, SECONDS_MAX, scaled

CLIENTS: tuple[ClientKind, ...] = ("AsyncClient", "Client")
CALLS = scaled((100,), (1, 100))
TIMEOUTS = (0.3, 1.0, 2.0)
"""The default run has one timeout for each fault: enough for a new leader, or little where there is none."""

CROWDS = [
    *(("AsyncClient", fault.name, timeout) for fault, timeout in zip(FAULTS, itertools.cycle(TIMEOUTS))),
    ("Client", "none", 0.3),
    ("Client", "none", 2.0),
    ("Client", "leader killed", 2.0),
    ("Client", "leader frozen", 1.0),
    ("Client", "quorum lost", 1.0),
    ("Client", "all frozen", 0.3),
]
"""The cases with MANY calls. Each needs a whole core, so they run one by one; deadlines.py runs all combinations."""

ATTEMPTS = 3
"""How often a burst may be late before the test fails. On a busy machine any process is late now and then; a client
that waits for the wrong thing is late each time."""

TOO_MANY, TOO_MANY_S = scaled((20_000, 0.3), (100_000, 1.0))
"""More writes at once than a cluster can take in this time."""

pytestmark = [pytest.mark.alone, pytest.mark.timeout(SECONDS_MAX)]

Processes = tuple[list[Callers], ClockWatcher]


@pytest.fixture(scope="module")
def stage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    with running_stage(tmp_path_factory.mktemp("deadlines")) as stage:
        yield stage


@pytest.fixture(scope="module")
def processes() -> Iterator[Processes]:
    with callers(len(CLIENTS) * len(CALLS)) as found:
        yield found


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test_calls_end_within_their_timeout(stage: Stage, processes: Processes, fault: Fault) -> None:
    """Half of the calls write and half read, through an AsyncClient and through a Client with a thread for each."""
    for timeout in scaled((2.0 if fault.leaves_quorum else 0.3,), TIMEOUTS):
        bursts = [Burst(client, ("put", "get"), calls, timeout) for client in CLIENTS for calls in CALLS]
        check(lambda some: measure(stage, fault, some, *processes), bursts)


@pytest.mark.skipif(not DEEP, reason="only in the deep run")
@pytest.mark.parametrize(("client", "name", "timeout"), CROWDS)
def test_calls_that_wait_for_a_permit_end_within_their_timeout(
    stage: Stage, processes: Processes, client: ClientKind, name: str, timeout: float
) -> None:
    """The time that the interpreter and the kernel need for as many plain waits does not count."""
    (fault,) = (fault for fault in FAULTS if fault.name == name)

    def with_floor(bursts: list[Burst]) -> list[Row]:
        floor = sleeps_late(bursts[0], processes[0][0], stage.direct.endpoints)
        return [replace(row, machine_s=max(row.machine_s, floor)) for row in measure(stage, fault, bursts, *processes)]

    check(with_floor, [Burst(client, ("put", "get"), MANY[client], timeout)])


def check(run: Callable[[list[Burst]], list[Row]], bursts: list[Burst]) -> None:
    """Run the bursts side by side, and repeat those with a problem. Fails if a burst has one in every attempt."""
    for _ in range(ATTEMPTS):
        rows = run(bursts)
        print(*(line(row.cells()) for row in rows), sep="\n")
        bursts = [row.burst for row in rows if row.problems()]
        if not bursts:
            return
    pytest.fail("\n".join(line(row.cells()) for row in rows if row.problems()))


def test_a_burst_that_does_not_fit_fails_in_part(stage: Stage, processes: Processes) -> None:
    """Some writes succeed, the others fail, and the client works right afterwards."""
    callers_, clock = processes
    (row,) = measure(stage, FAULTS[0], [Burst("AsyncClient", ("put",), TOO_MANY, TOO_MANY_S)], callers_, clock)
    print(line(row.cells()))
    assert set(row.ended.outcomes) <= {"ok", "NotDone", "OutcomeUnknown"}, row.ended
    assert row.ended.outcomes["ok"] > 0
    assert row.again.failures == 0, row.again
