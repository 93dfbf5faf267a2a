"""Where a node listens, in a network namespace of the test: nothing outside of it can connect."""

import shutil
import subprocess
import sys

import pytest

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


def test_a_node_at_all_addresses_of_a_machine_is_reached_by_both_families() -> None:
    """Event loops bind [::] for IPv6 only, whatever the system's default is."""
    if shutil.which("unshare") is None or shutil.which("ip") is None:
        pytest.skip("unshare and ip are not installed")
    inside = ["unshare", "--net", "--map-root-user", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if subprocess.run([*inside, "true"], capture_output=True).returncode != 0:
        pytest.skip("no network namespace can be made here")
    done = subprocess.run([*inside, sys.executable, "-c", REACH_BOTH], capture_output=True, text=True)
    assert (done.stdout, done.stderr) == ("7001 0.0.0.0:7001 [::]:7001\n" * 2, "")
