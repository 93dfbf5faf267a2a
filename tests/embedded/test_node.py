"""One embedded node in this process: its arguments, its directory, its disk, and what it leaves to the program."""

import asyncio
import errno
import gc
import logging
import os
import resource
import signal
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftnode.cli_common.errors import CommandError
from raftnode.client import AsyncClient, NotDone, OutcomeUnknown, Refused
from raftnode.client.deadline import Deadline
from raftnode.client.errors import ConnectionFailed
from raftnode.daemon.loop import new_event_loop
from raftnode.daemon.network.listener import Listener
from raftnode.daemon.startup import check_machine, open_data_dir
from raftnode.embedded import Machine, Node, NodeFailed, command
from raftnode.embedded.local import LocalCall, LocalCalls
from raftnode.storage.data_dir import FORMAT_EMBEDDED, read_identity
from raftnode.wire.address import parse_address
from raftnode.wire.client import ErrorCode, EvaluateWrite, GetStatus, Write
from tests.embedded.nodes import Counters, CountersWithSum, Registers, address
from tests.support.processes import READY_SECONDS, ProcessCluster
from tests.support.waiting import until

Alone = Callable[..., Node[Any]]


@pytest.fixture
def alone(tmp_path: Path) -> Alone:
    """Makes the only node of a cluster, each time on the same directory."""
    members = {"a": address()}

    def make(machine: Machine | None = None, **options: Any) -> Node[Any]:
        options = {"name": "a", "members": members, "settings": {"limits": {"request_timeout": 60}}, **options}
        return Node(options.pop("path", tmp_path / "a"), machine or Counters(), **options)

    return make


def run_once(node: Node[Any], *call: Any) -> None:
    async def main() -> None:
        async with node:
            if call:
                await node.apply(*call)

    asyncio.run(main())


def test_results_and_exceptions_reach_the_caller_and_the_state_survives(alone: Alone) -> None:
    async def main() -> None:
        async with alone() as node:
            assert await node.apply(Counters.add, "x", by=2) == 2
            with pytest.raises(ValueError, match="x cannot shrink"):
                await node.apply(Counters.add, "x", -1)
            saved = await node.snapshot()
            with pytest.raises(TypeError):
                await node.apply(Counters.add, "x", "1")
            assert await node.apply(Counters.add, "x") == 3
            assert (node.leader, node.status().snapshot_index) == ("a", saved.index)
            assert (await node.snapshot()).index == saved.index + 1, "the wrong call has no entry"
            await node.apply(Counters.add, "y")
        await node.failed
        assert node.leader is None
        with pytest.raises(NotDone, match="was stopped"):
            await node.apply(Counters.add, "x")
        with pytest.raises(RuntimeError, match="runs once"):
            await node.__aenter__()
        async with alone(members=None) as node:
            assert node.machine.values == {"x": 3, "y": 1}

    asyncio.run(main())


def test_a_node_does_not_start_on_macos(alone: Alone, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.platform", "darwin")
    with pytest.raises(NodeFailed, match="needs Linux"):
        asyncio.run(alone().__aenter__())
    assert os.listdir(tmp_path) == []


def test_calls_share_fsyncs_and_a_cancelled_one_harms_nothing(alone: Alone, disk: Disk) -> None:
    async def main() -> None:
        async with alone() as node:
            await node.apply(Counters.add, "first")
            before = disk.syncs
            doomed = [asyncio.create_task(node.apply(Counters.add, "doomed")) for _ in range(10)]
            kept = asyncio.gather(*(node.apply(Counters.add, "kept") for _ in range(200)))
            for task in doomed:
                await asyncio.sleep(0)
                task.cancel()
            assert sorted(await kept) == list(range(1, 201))
            assert disk.syncs - before < 10
            assert node.machine.values["doomed"] <= 10
            assert node.status().tls.clients + node.status().tls.plain_clients == 0

    asyncio.run(main())


def test_many_answers_leave_the_loop_turns_for_other_work(alone: Alone, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftnode.embedded.local.WOKEN_AT_ONCE", 3)

    async def main() -> None:
        turn: list[int] = []
        sizes: list[int] = []

        def end_turn() -> None:
            sizes.append(len(turn))
            turn.clear()

        async def call() -> None:
            turn.append(await node.apply(Counters.add, "x"))
            if len(turn) == 1:
                asyncio.get_running_loop().call_soon(end_turn)

        async with alone() as node:
            await node.apply(Counters.add, "x")
            await asyncio.gather(*(call() for _ in range(20)))
        assert sum(sizes) == 20
        assert max(sizes) <= 6, "the callers of one turn, and of the next until `end_turn` runs"

    asyncio.run(main())


def test_more_calls_than_one_connection_may_have_need_no_second_try(alone: Alone) -> None:
    async def main() -> None:
        async with alone(settings={"limits": {"requests_in_flight": 2, "request_timeout": 60}}) as node:
            await node.apply(Counters.add, "x")
            await asyncio.gather(*(node.refresh() for _ in range(20)))
            assert node._lifecycle.dispatcher().network.guard.stats.retries == 0

    asyncio.run(main())


def test_the_node_takes_no_signal_of_the_program(alone: Alone) -> None:
    """A program may wait for them with sigwait(), or let SIGPIPE end it."""

    async def main() -> None:
        async with alone():
            (thread,) = (thread for thread in threading.enumerate() if thread.name == "raftnode a")
            status = Path(f"/proc/self/task/{thread.native_id}/status").read_text()
            blocked = int(status.partition("SigBlk:")[2].split()[0], 16)
            assert all(blocked >> (number - 1) & 1 for number in (signal.SIGTERM, signal.SIGCHLD, signal.SIGPIPE))

    asyncio.run(main())


class Interrupted(Machine):
    @command
    def work(self) -> None:
        raise KeyboardInterrupt


def test_ctrl_c_in_a_command_reaches_the_program_and_ends_the_node(
    alone: Alone, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(KeyboardInterrupt):
        run_once(alone(Interrupted()), Interrupted.work)
    assert open_files(tmp_path) == []
    assert "cause=machine" in caplog.text, "it is no bug of the node"


class Where(Machine):
    @command
    def thread(self) -> int:
        return threading.get_ident()


class Faulty(Machine):
    value: int = 0

    @command
    def spoil(self) -> None:
        self.value = "text"

    @command
    def exhaust(self) -> None:
        raise MemoryError


def test_faults_of_the_machine_are_not_blamed_on_the_disk(alone: Alone, caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        async with alone(Faulty()) as node:
            await node.apply(Faulty.spoil)
            with pytest.raises(Refused, match="the field value") as refusal:
                await node.snapshot()
            assert refusal.value.code is ErrorCode.REFUSED
            with pytest.raises(OutcomeUnknown, match="MemoryError"):
                await node.apply(Faulty.exhaust)

    asyncio.run(main())
    (line,) = (line for line in caplog.messages if "node.failed" in line)
    assert ("cause=machine" in line, "check the disk" in line) == (True, False)


def test_two_nodes_cannot_share_an_instance(alone: Alone, tmp_path: Path) -> None:
    """Each of them would run every command on it."""
    machine = Counters()
    first = alone(machine)
    with pytest.raises(ValueError, match="its own Counters"):
        alone(machine, path=tmp_path / "b")
    assert first.machine is machine


def process_state() -> object:
    handlers = [signal.getsignal(number) for number in signal.valid_signals()]
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    return handlers, limits, gc.get_threshold(), gc.get_freeze_count(), list(logging.root.handlers)


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, new_event_loop], ids=["asyncio", "uvloop"])
def test_commands_run_in_the_programs_loop_and_nothing_of_the_program_changes(
    alone: Alone, new_loop: Any, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    # As in a program without logging. The second member never answers, which causes warnings.
    monkeypatch.setattr(logging.root, "handlers", [])

    async def main() -> None:
        before = process_state()
        async with alone(Where()) as node:
            assert await node.apply(Where.thread) == threading.get_ident()
            await node.add_member("b", address(), observer=True)
            assert [member.kind for member in node.status().members] == ["voter", "observer"]
            assert asyncio.get_running_loop().get_exception_handler() is None
            assert process_state() == before

    def program() -> None:
        with asyncio.Runner(loop_factory=new_loop) as runner:
            runner.run(main())

    with ThreadPoolExecutor() as threads:
        threads.submit(program).result()
    assert capfd.readouterr() == ("", "")


def test_a_program_with_logging_gets_the_lines(alone: Alone, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "raftnode.embedded")
    run_once(alone())
    assert "event=node.started" in caplog.text


def test_a_node_that_stops_at_once_does_not_warn_of_its_closed_port(
    alone: Alone, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def connect_late(address: str) -> None:
        while not any("node.stopping" in line for line in caplog.messages):
            await asyncio.sleep(0)
        raise ConnectionRefusedError("refused")

    monkeypatch.setattr("raftnode.daemon.network.listener._connect", connect_late)
    caplog.set_level(logging.INFO)
    run_once(alone(), Counters.add, "x")
    assert "node.address_unreachable" not in caplog.text


def test_requests_for_keys_and_malformed_writes_are_refused(alone: Alone) -> None:
    async def main() -> None:
        async with alone() as node, AsyncClient(node.status().address, timeout=READY_SECONDS) as client:
            writes = [Write(0, 0, 1, 0, command) for command in (b"", b"\xc1", b"\x91" * 5000, b"\x95\xa3add")]
            for call in (
                client.put("k", "v"),
                client.put("k", "v", ttl=60),
                client.get("k"),
                anext(aiter(client.watch(after=0))),
                client.call(EvaluateWrite(0, b"")),
                *map(client.call, writes),
            ):
                with pytest.raises(Refused, match=r"machine Counters|cannot be read"):
                    await call
            assert await node.apply(Counters.add, "x") == 1

    asyncio.run(main())


# Disks.


class Disk:
    """Counts the fsyncs of the log, and lets them fail or hang."""

    def __init__(self) -> None:
        self.syncs = 0
        self.error = 0
        self.works = threading.Event()
        self.works.set()
        self._sync = os.fdatasync

    def sync(self, descriptor: int) -> None:
        self.syncs += 1
        self.works.wait()
        if self.error:
            raise OSError(self.error, os.strerror(self.error))
        self._sync(descriptor)


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> Iterator[Disk]:
    disk = Disk()
    monkeypatch.setattr(os, "fdatasync", disk.sync)
    yield disk
    disk.works.set()


def open_files(path: Path) -> list[Path]:
    return [file for file in map(Path.resolve, Path("/proc/self/fd").iterdir()) if file.is_relative_to(path)]


def test_a_failed_disk_fails_every_call_and_the_node_can_start_again(alone: Alone, disk: Disk, tmp_path: Path) -> None:
    async def main() -> None:
        async with alone() as node:
            await node.apply(Counters.add, "x")
            disk.error = errno.EIO
            errors = await asyncio.gather(*(node.apply(Counters.add, "y") for _ in range(3)), return_exceptions=True)
            assert [(type(error), "Input/output" in str(error)) for error in errors] == [(OutcomeUnknown, True)] * 3
            with pytest.raises(NotDone, match="Input/output"):
                await node.refresh()
            with pytest.raises(NodeFailed, match="cannot fsync"):
                await node.failed
            assert (node.leader, open_files(tmp_path)) == (None, [])
        disk.error = 0
        async with alone() as node:
            assert await node.apply(Counters.add, "x") == 2

    asyncio.run(main())


@pytest.mark.long
def test_a_failure_that_the_program_has_not_seen_ends_the_block(alone: Alone, tmp_path: Path) -> None:
    async def main() -> None:
        async with alone() as node:
            await node.refresh()
            (tmp_path / "a").rename(tmp_path / "moved")
            await until(lambda: node.leader is None)

    with pytest.raises(NodeFailed, match="emptied or replaced"):
        asyncio.run(main())


def test_a_stuck_disk_stops_neither_the_loop_nor_a_call(alone: Alone, disk: Disk) -> None:
    async def main() -> None:
        async with alone() as node:
            await node.apply(Counters.add, "x")
            disk.works.clear()
            before = disk.syncs
            with pytest.raises(OutcomeUnknown):
                await node.with_timeout(0.2).apply(Counters.add, "x")
            await until(lambda: disk.syncs > before)
            with pytest.raises(NotDone):
                await node.with_timeout(0.2).refresh()
            disk.works.set()
            assert await node.apply(Counters.add, "x") == 3

    asyncio.run(main())


def test_a_stuck_node_gets_a_limited_number_of_abandoned_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftnode.embedded.local.ABANDONED_MAX", 2)

    async def main() -> None:
        submitted: list[LocalCall] = []
        calls = LocalCalls(SimpleNamespace(address="a:1", submit=submitted.extend))
        futures = [calls.send(GetStatus(0), Deadline(0)) for _ in range(3)]
        assert [error.sent for error in await asyncio.gather(*futures, return_exceptions=True)] == [True] * 3
        with pytest.raises(ConnectionFailed) as refused:
            calls.send(GetStatus(0), Deadline(0))
        assert (refused.value.sent, len(submitted)) == (False, 3)
        calls.deliver(submitted)
        calls.send(GetStatus(0), Deadline(0)).cancel()

    asyncio.run(main())


@pytest.mark.parametrize("turns", range(4))
def test_a_port_that_closes_while_it_accepts_leaves_no_connection_open(turns: int) -> None:
    accepted: list[str] = []

    class Closing(asyncio.Protocol):
        def __init__(self) -> None:
            accepted.append("open")

        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            accepted.remove("open")
            transport.close()

    async def main() -> None:
        listener = Listener("127.0.0.1:0")
        await listener.bind(Closing)
        await listener.serve()
        with socket.create_connection(("127.0.0.1", listener.port)):
            for _ in range(turns):
                await asyncio.sleep(0)
            await listener.drain()
            listener.close()

    asyncio.run(main())
    assert accepted == []


def test_a_cancelled_start_leaves_the_directory_free(alone: Alone) -> None:
    async def main() -> None:
        start = asyncio.create_task(alone().__aenter__())
        await asyncio.sleep(0)
        start.cancel()
        await asyncio.wait([start])
        async with alone() as node:
            assert await node.apply(Counters.add, "x") == 1

    asyncio.run(main())


# Directories and arguments.


class ChangedCounters(Counters):
    machine_name = "Counters"
    more: int = 0


class LaterCounters(Counters):
    machine_name = "Counters"
    machine_version = 5


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"machine": Registers()}, "Counters version 1.*Registers version 1"),
        ({"machine": LaterCounters()}, "Counters version 1.*Counters version 5"),
        ({"machine": ChangedCounters()}, "differ in version 1"),
        ({"name": "b", "members": None}, "belongs to node a.*name b"),
    ],
)
def test_a_directory_of_another_machine_or_node_is_refused(alone: Alone, options: dict[str, Any], message: str) -> None:
    run_once(alone())
    with pytest.raises(NodeFailed, match=message):
        run_once(alone(**options))
    run_once(alone())


def test_an_older_program_does_not_start_after_the_upgrade(alone: Alone, tmp_path: Path) -> None:
    run_once(alone(), Counters.add, "x")
    run_once(alone(CountersWithSum()), CountersWithSum.upgrade)
    with pytest.raises(NodeFailed, match=r"Counters version 2.*Counters version 1"):
        run_once(alone())
    assert read_identity(tmp_path / "a").machine[1] == 2


def test_the_daemon_and_a_node_refuse_each_others_directories(alone: Alone, tmp_path: Path) -> None:
    run_once(alone())
    assert read_identity(tmp_path / "a").format_version == FORMAT_EMBEDDED, "released versions refuse this format"
    embedded = open_data_dir(tmp_path / "a")
    with pytest.raises(CommandError) as refused:
        check_machine(embedded, None)
    embedded.close()
    assert refused.value.why == "it has the machine Counters version 1, and this program has the key-value store"

    formatted = ProcessCluster(tmp_path, size=2)
    used = open_data_dir(formatted.data_dir("n1"))
    used.next_boot()
    used.close()
    with pytest.raises(NodeFailed, match=r"key-value store.*Counters"):
        run_once(alone(path=formatted.data_dir("n1"), name="n1", members=None))
    run_once(alone(path=formatted.data_dir("n2"), name="n2", members=None))


def test_the_second_program_names_the_process_that_has_the_directory(alone: Alone) -> None:
    async def main() -> None:
        async with alone() as node:
            with pytest.raises(NodeFailed, match=f"in use by process {os.getpid()}.*one worker"):
                await alone().__aenter__()
            assert await node.apply(Counters.add, "x") == 1

    asyncio.run(main())


def test_a_node_that_cannot_start_closes_its_port_and_its_files(alone: Alone, tmp_path: Path) -> None:
    taken = address()
    with socket.create_server(parse_address(taken)), pytest.raises(NodeFailed, match=f"cannot listen on {taken}"):
        run_once(alone(settings={"http": {"listen": taken}}))
    assert open_files(tmp_path) == []
    run_once(alone())


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"members": None}, "neither members= nor join="),
        ({"settings": {"node": {"listen": "0.0.0.0:7001"}}}, "without TLS.*credentials="),
        ({"settings": {"raft": {"heartbeat_interval": "5s"}}}, "at most half"),
        ({"credentials": "missing"}, "cannot use the credentials"),
        ({"credentials": "missing", "cluster": "app"}, "cannot use TLS"),
    ],
)
def test_a_node_says_why_it_cannot_start(alone: Alone, options: dict[str, Any], message: str) -> None:
    with pytest.raises(NodeFailed, match=message):
        run_once(alone(**options))


def test_a_node_without_its_credentials_formats_nothing(alone: Alone, tmp_path: Path) -> None:
    """It cannot ask the members whether it has lost its data."""
    with pytest.raises(NodeFailed, match="without TLS"):
        run_once(alone(settings={"node": {"listen": "0.0.0.0:7001"}}))
    assert not (tmp_path / "a").exists()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"name": "b"}, "must contain this node, b"),
        ({"name": 1}, "name must be a str"),
        ({"members": {"a": "nowhere"}}, "the address of a is 'nowhere'"),
        ({"members": {"a": "localhost:1", "b": "localhost:1"}}, "same address"),
        ({"members": ["localhost:1"]}, "must be a dict"),
        ({"join": "localhost:1"}, "give one"),
        ({"members": None, "join": "localhost:1"}, "needs address="),
        ({"members": None, "join": "", "address": "localhost:1"}, "an address in join"),
        ({"observer": True}, "need join="),
        ({"settings": {"raft": {"priorty": 1}}}, "did you mean 'raft.priority'"),
        ({"settings": {"raft": {"priority": 7}}}, "raft.priority is 7"),
        ({"settings": {"priority": 1}}, "must have sections"),
        ({"path": ""}, "data_dir is empty"),
    ],
)
def test_wrong_arguments_are_refused_at_once(alone: Alone, options: dict[str, Any], message: str) -> None:
    with pytest.raises((ValueError, TypeError), match=message):
        alone(**options)
