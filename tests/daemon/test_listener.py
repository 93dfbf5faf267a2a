"""Where a node listens, in a network namespace of the test: nothing outside of it can connect."""

import asyncio
import shutil
import subprocess
import sys

import pytest

from raftnode.cli_common.errors import ConflictError
from raftnode.daemon.network.listener import check_free
from tests.support.processes import free_ports

REACH_BOTH = """
import asyncio, socket, sys
from raftnode.daemon.network.listener import Listener
from raftnode.daemon.loop import new_event_loop


async def main():
    listener = Listener("[::]:7001")
    await listener.bind(asyncio.Protocol)
    await listener.serve()
    for address in ("127.0.0.1", "::1"):
        _, writer = await asyncio.open_connection(address, 7001)
        writer.close()
        await writer.wait_closed()
    print(listener.port, *sorted(listener.bound))
    listener.close()


for loop in (asyncio.new_event_loop, new_event_loop):
    with asyncio.Runner(loop_factory=loop) as runner:
        runner.run(main())
"""


def run_inside(program: str, *arguments: str) -> tuple[str, str]:
    """Run a Python program in a new network namespace; return its output and errors."""
    if shutil.which("unshare") is None or shutil.which("ip") is None:
        pytest.skip("unshare and ip are not installed")
    inside = ["unshare", "--net", "--map-root-user", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if subprocess.run([*inside, "true"], capture_output=True).returncode != 0:
        pytest.skip("no network namespace can be made here")
    done = subprocess.run([*inside, sys.executable, "-c", program, *arguments], capture_output=True, text=True)
    return done.stdout, done.stderr


@pytest.mark.long
def test_a_node_at_all_addresses_of_a_machine_is_reached_by_both_families() -> None:
    """Event loops bind [::] for IPv6 only, whatever the system's default is."""
    assert run_inside(REACH_BOTH) == ("7001 0.0.0.0:7001 [::]:7001\n" * 2, "")


LISTEN = """
import asyncio, socket, sys
from pathlib import Path
from raftctl.local.cluster_files import is_taken
from raftnode.daemon.network.listener import Listener, listen_problem

listen, ips, situation = sys.argv[1:]
resolve = socket.getaddrinfo
socket.getaddrinfo = lambda _, *more, **named: [found for ip in ips.split() for found in resolve(ip, *more, **named)]


async def main():
    listener = Listener(listen)
    if "off" in situation:
        Path("/proc/sys/net/ipv6/conf/lo/disable_ipv6").write_text("1")
    busy = ("::1", socket.AF_INET6) if "busy6" in situation else ("127.0.0.1", socket.AF_INET)
    if "busy" in situation:
        other = socket.create_server((busy[0], 7001), family=busy[1])
    assert is_taken(listen) == ("busy" in situation)
    try:
        await listener.bind(asyncio.Protocol)
        if "late" in situation:
            other = socket.create_server(("127.0.0.1", 7001))
        await listener.serve()
    except OSError as error:
        problem = listen_problem(listen, error)
        print(problem.code, problem.what.removeprefix("cannot listen on "), end="")
    print(*listener.bound, end="")


asyncio.run(main())
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("listen", "ips", "situation", "expected"),
    [
        ("localhost:7001", "::1 127.0.0.1", "off", "127.0.0.1:7001"),
        ("localhost:7001", "127.0.0.1 ::1", "off", "127.0.0.1:7001"),
        ("localhost:7001", "127.0.0.1 127.0.0.1 ::1", "", "127.0.0.1:7001 [::1]:7001"),
        ("[::1]:7001", "::1", "off", "E_LISTEN [::1]:7001"),
        ("localhost:7001", "::1", "off", "E_LISTEN localhost:7001 ([::1]:7001)"),
        ("host:7001", "127.0.0.1 10.0.0.1", "", "E_LISTEN host:7001 (10.0.0.1:7001)"),
        ("localhost:7001", "::1 127.0.0.1", "off, busy", "E_ADDRESS_IN_USE localhost:7001 (127.0.0.1:7001)"),
        ("localhost:7001", "127.0.0.1 ::1", "busy6", "E_ADDRESS_IN_USE localhost:7001 ([::1]:7001)"),
        ("localhost:7001", "::1 127.0.0.1", "late", "E_ADDRESS_IN_USE localhost:7001 (127.0.0.1:7001)"),
    ],
)
def test_only_a_missing_loopback_address_is_skipped_and_an_error_names_its_address(
    listen: str, ips: str, situation: str, expected: str
) -> None:
    assert run_inside(LISTEN, listen, ips, situation) == (expected, "")


ASK = """
import socket
from pathlib import Path
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.wire.client import GetStatus
from tests.support.fake_node import HANG_UP, FakeNode

Path("/proc/sys/net/ipv6/conf/lo/disable_ipv6").write_text("1")
with FakeNode(lambda _request: HANG_UP) as node:
    node.wait_for_data("n1")
    both = [*socket.getaddrinfo("127.0.0.1", None, type=1), *socket.getaddrinfo("::1", None, type=1)]
    socket.getaddrinfo = lambda *_, **__: both
    address = node.address.replace("127.0.0.1", "localhost")
    found = ask_all([address, "localhost:1"], GetStatus(0), Deadline(10))
    print(address in found.waiting, found.failures["localhost:1"].refused)
"""


def test_without_ipv6_the_outcome_at_localhost_is_that_of_its_other_address() -> None:
    """The error of ::1 hid the answers of waiting nodes, so they never formed a cluster."""
    assert run_inside(ASK) == ("True True\n", "")


def test_one_port_for_members_and_http_is_refused_under_two_names() -> None:
    (port,) = free_ports(1)
    with pytest.raises(ConflictError, match=f"cannot listen on 127.0.0.1:{port} for HTTP"):
        asyncio.run(check_free(f"localhost:{port}", f"127.0.0.1:{port}"))
