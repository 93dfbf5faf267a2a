"""A BlockingNode under signals, forks and the end of its program."""

import subprocess
import sys
import textwrap
from pathlib import Path

import raftnode
from tests.embedded.nodes import address
from tests.support.processes import READY_SECONDS

PRELUDE = f"""
import logging, os, signal, sys, threading, warnings
from raftnode.embedded import BlockingNode, Machine, command

class Counter(Machine):
    value: int = 0

    @command
    def add(self) -> int:
        self.value += 1
        return self.value

settings = {{"limits": {{"request_timeout": {READY_SECONDS}}}}}
node = BlockingNode(sys.argv[1], Counter(), name="a", members={{"a": sys.argv[2]}}, settings=settings)
"""


def run(path: Path, program: str) -> list[str]:
    own = address().replace("127.0.0.1", "localhost")
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", PRELUDE + textwrap.dedent(program), path / "a", own],
        cwd=Path(raftnode.__file__).parents[1],
        capture_output=True,
        text=True,
        timeout=READY_SECONDS,
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.splitlines()


def test_ctrl_c_ends_a_wait_and_a_signal_handler_may_stop_the_node(tmp_path: Path) -> None:
    program = """
        signal.signal(signal.SIGALRM, signal.default_int_handler)
        with node:
            try:
                signal.setitimer(signal.ITIMER_REAL, 0.1)
                node.wait_for_change(node.change_count)
            except KeyboardInterrupt:
                print(node.apply(Counter.add))
            signal.signal(signal.SIGALRM, lambda *_: node.stop())
            signal.setitimer(signal.ITIMER_REAL, 0.1)
            node.wait_for_stop()
            print(node.leader)
    """
    assert run(tmp_path, program) == ["1", "None"]


def test_a_program_that_exits_stops_its_node_in_order(tmp_path: Path) -> None:
    program = """
        logging.basicConfig(stream=sys.stdout, level=logging.INFO)
        node.start().apply(Counter.add)
    """
    assert "event=node.stopped" in run(tmp_path, program)[-1]


def test_a_forked_child_gets_an_error_at_once_and_leaves_the_node_alone(tmp_path: Path) -> None:
    program = """
        warnings.filterwarnings("ignore", ".*multi-threaded", DeprecationWarning)
        with node:
            node.apply(Counter.add)
            if os.fork() == 0:
                read = lambda: node.reading().__enter__()
                for use in (lambda: node.apply(Counter.add), read, lambda: node.leader, node.status, node.start):
                    try:
                        use()
                    except RuntimeError as error:
                        print(f"process {os.getppid()}, and a forked child" in str(error))
                sys.exit()
            print(os.wait()[1], node.apply(Counter.add))
    """
    assert run(tmp_path, program) == [*["True"] * 5, "0 2"]


def test_a_signal_handler_can_stop_the_node_while_a_call_is_being_submitted(tmp_path: Path) -> None:
    program = """
        signal.signal(signal.SIGUSR1, lambda *_: node.stop())
        loop = node.start()._loop

        class Interrupted:
            def __getattr__(self, name, real=loop._loop):
                loop._loop = real
                signal.raise_signal(signal.SIGUSR1)
                return getattr(real, name)

        loop._loop = Interrupted()
        try:
            node.refresh()
        except Exception as error:
            print(type(error).__name__)
    """
    assert run(tmp_path, program) == ["NotDone"]
