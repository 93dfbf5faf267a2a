"""What holds for every test: its part, its clock, its signals, its network, and garbage collection."""

import gc
import os
import signal
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

MISSING = "error: the module {} is missing. Use tests/run, which installs what the tests need and runs them."

try:
    import pytest_timeout  # noqa: F401 - pyproject.toml has a setting for it
    from hypothesis import HealthCheck, settings

    from raftnode.testing.nodes import reserved_ports
    from tests.support.clock import Clock
    from tests.support.forks.client import forking, running_servers
    from tests.support.idle_time import idle_seconds
    from tests.support.loopback_guard import LoopbackGuard
    from tests.support.parts import PARTS, is_slow, may_fork, parts_of
    from tests.support.processes import releasing_ports
    from tests.support.scale import scaled
except ModuleNotFoundError as error:
    sys.exit(MISSING.format(error.name))

pytest_plugins = ["tests.compatibility.plugin", "tests.support.durations"]


def use_default_signals() -> None:
    """Undo what the program that started this one ignores; the processes that tests start inherit it.

    A shell without job control starts `command &` with SIGINT and SIGQUIT ignored, nohup adds SIGHUP. A command that
    a test ends with SIGINT would then run forever.
    """
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number in (signal.SIGQUIT, signal.SIGHUP, signal.SIGTERM):
        signal.signal(number, signal.SIG_DFL)


use_default_signals()

# As in a node. By default, Python looks for garbage after every 700 new objects, which is 4% of the tests' time.
gc.set_threshold(50_000)

# Each run tries the same examples, and a busy machine fails none of them.
settings.register_profile("seeded", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("seeded")

FIRST = frozenset(
    {"test_examples_processes.py", "test_service_examples_processes.py", "test_pytest_plugin_processes.py"}
    | {"test_silent_member.py", "test_accidents_processes.py", "test_operators_processes.py"}
    | {"test_failures_processes.py", "test_removal_processes.py", "test_addition_processes.py", "test_planted_boot.py"}
) | scaled(frozenset(), {"test_installed.py", "test_kill_processes.py", "test_shared_clients_processes.py"})
"""Long files whose names come late: one worker would still run them when the others are done."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--part", choices=PARTS, help="only the files of this part: see tests/support/parts.py")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leave out the files of the other parts. pytest does not ask about files that the command line names."""
    part = config.getoption("part")
    if part is None or not collection_path.match("test_*.py"):
        return None
    return part not in parts_of(collection_path) or None


def pytest_exception_interact(call: pytest.CallInfo, report: pytest.CollectReport | pytest.TestReport) -> None:
    """Name tests/run also for a module that only some test files import."""
    cause = call.excinfo.value.__cause__
    if call.when == "collect" and isinstance(cause, ModuleNotFoundError):
        report.sections.append(("advice", MISSING.format(cause.name)))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Let the files in FIRST start first."""
    items.sort(key=lambda item: item.path.name not in FIRST)


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """List the skipped tests in the file that RAFT_TEST_SKIPPED names. .ci/run repeats them in the clone."""
    if file := os.environ.get("RAFT_TEST_SKIPPED"):
        reports = terminalreporter.stats.get("skipped", [])
        Path(file).write_text("".join(f"{report.nodeid}\n" for report in reports))


def pytest_collection_finish() -> None:
    freeze_survivors()


@pytest.fixture(autouse=True, scope="module")
def _survivors_of_earlier_files() -> None:
    freeze_survivors()


def freeze_survivors() -> None:
    """Leave the collected tests and their reports out of later searches for garbage; forked children copy less, too."""
    gc.collect()
    gc.freeze()


@pytest.fixture(scope="session")
def idle_time() -> Iterator[Callable[[], float]]:
    with idle_seconds() as seconds:
        yield seconds


@pytest.fixture(autouse=True, scope="module")
def clock(request: pytest.FixtureRequest) -> Iterator[Clock | None]:
    """The clock of the default tests. The slow files keep real time, which they share with their processes."""
    if is_slow(request.path):
        yield None
        return
    clock = Clock(request.getfixturevalue("idle_time"))
    with clock.installed():
        yield clock


@pytest.fixture(scope="session")
def fork_servers() -> Iterator[str]:
    with running_servers() as directory:
        yield directory


@pytest.fixture(autouse=True, scope="module")
def _forked_programs(request: pytest.FixtureRequest) -> Iterator[None]:
    with forking(request.getfixturevalue("fork_servers")) if may_fork(request.path) else nullcontext():
        yield


@pytest.fixture(autouse=True, scope="session")
def _nothing_listens_on_the_default_ports() -> Iterator[None]:
    """Send connections for the ports of `cluster init` to a closed port. A developer's cluster may listen on them."""

    def redirected(connect: Callable[..., object]) -> Callable[..., object]:
        def to_closed_port(own: socket.socket, address: Any) -> object:
            is_default = isinstance(address, tuple) and address[1] in range(7001, 7010)
            return connect(own, (address[0], closed, *address[2:]) if is_default else address)

        return to_closed_port

    with reserved_ports(1) as (closed,), pytest.MonkeyPatch.context() as patch:
        for name in ("connect", "connect_ex"):
            patch.setattr(socket.socket, name, redirected(getattr(socket.socket, name)))
        yield


@pytest.fixture(autouse=True, scope="module")
def _ports_of_the_file() -> Iterator[None]:
    with releasing_ports():
        yield


@pytest.fixture(autouse=True)
def _ports_of_the_test(request: pytest.FixtureRequest) -> Iterator[None]:
    """In the slow files, a test may add a node to a shared cluster, so its ports stay until the file ends."""
    with nullcontext() if is_slow(request.path) else releasing_ports():
        yield


@pytest.fixture(autouse=True, scope="module")
def loopback_guard(request: pytest.FixtureRequest) -> Iterator[LoopbackGuard]:
    """Guard the default tests and their shared fixtures. The slow files may dial into their own network namespaces."""
    guard = LoopbackGuard()
    with nullcontext() if is_slow(request.path) else guard.installed():
        yield guard
    guard.check()


@pytest.fixture(autouse=True)
def _stays_on_loopback(loopback_guard: LoopbackGuard) -> Iterator[None]:
    yield
    loopback_guard.check()


@pytest.fixture(autouse=True)
def signals_stay_as_they_are() -> Iterator[None]:
    """Fail a test that leaves a handler behind: a later one of the same worker would wait for its SIGINT in vain."""
    before = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    yield
    after = {number: signal.getsignal(number) for number in before}
    use_default_signals()
    assert after == before


@pytest.fixture
def busy_threads() -> Iterator[None]:
    """Let threads take turns after every few instructions."""
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    yield
    sys.setswitchinterval(interval)


@pytest.fixture
def future_levels(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the feature levels from 2 on stand for those of future releases, which a member may lack."""
    monkeypatch.setattr("raftnode.replica.levels.COMMON_LEVEL", 1)
