"""Deterministic tools for testing programs around `RaftNode`: no threads, no sockets, no files, no sleeps.

Start with `Stage`, a cluster that a test directs. It has simulated time, disks that lose unsynced writes, and a network
that can be partitioned.

    stage = Stage(3)
    stage.elect(1)
    stage.propose(b"x")
    stage.crash(1)                      # loses what was not synced
    stage.run(2.0)                      # seconds pass; another node leads
    assert stage.leader().node_id != 1

`check_log_storage()` checks your own storage against everything that `LogStorage` promises. For one that keeps its data
in files, `check_file_storage()` also checks that it fsyncs them: of these tools, only this one uses real files.

`check_machine()` looks for commands of a `raftnode.embedded.Machine` that are not deterministic. It starts processes.

`raftnode.testing.pytest` has real nodes, for tests of a service that uses `raftnode.client`.

Modules
-------

stage.py            `Stage`; process.py runs each of its nodes
clock.py            simulated time
disk.py             a simulated disk
network.py          a simulated network
conformance.py      `check_log_storage()`; files.py runs it on real files
machines.py         `check_machine()`; machine_trials.py compares the runs
machine_calls.py    makes random calls for it
machine_replay.py   replays them as another host would; machine_process.py does so in another process
pytest.py           the pytest plugin
cluster.py          its cluster, made of the real processes of nodes.py
proxy.py            TCP proxies that partition those nodes
"""

from raftnode.testing.clock import Clock, Event
from raftnode.testing.conformance import check_log_storage
from raftnode.testing.disk import Disk
from raftnode.testing.files import check_file_storage
from raftnode.testing.machines import check_machine
from raftnode.testing.network import Letter, Network, Packet
from raftnode.testing.process import Process
from raftnode.testing.stage import Stage

__all__ = [
    "Clock",
    "Disk",
    "Event",
    "Letter",
    "Network",
    "Packet",
    "Process",
    "Stage",
    "check_file_storage",
    "check_log_storage",
    "check_machine",
]
