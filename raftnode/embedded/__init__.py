"""Your own replicated object: a Raft node inside a Python program. See raftnode-embedded(7).

Begin with machine.py and node.py, which programs use. blocking.py has the node for programs without asyncio.

    the node        options.py, lifecycle.py and thread.py run it; local.py and network.py carry its calls
    threads         applying.py runs commands in the program's loop; blocking.py adds loop_thread.py and state_lock.py
    a call          adapter.py applies it; signature.py and results.py encode it; isolation.py sets its context
    direct calls    direct_calls.py keeps them from changing one node's state
    exact values    values.py encodes them; equality.py compares them; corrections.py restores what msgpack loses
    types           kinds.py lists the allowed ones; scanning.py checks a value's types; structure.py finds its children
    snapshots       snapshot.py and fields.py; snapshot_check.py refuses a change; defaults.py copies defaults
    other data      undeclared.py and outside.py guard it; contents.py looks into any object
    callbacks       callbacks.py tells them from data; reach.py and bytecode.py tell a listener from a stored one
    problems        errors.py has the errors, and notices.py the warnings
    upgrades        version.py and declarations.py describe a class; transition.py makes calls during an upgrade
"""

from raftnode.client.errors import NotDone, OutcomeUnknown, Refused
from raftnode.embedded.blocking import BlockingNode
from raftnode.embedded.errors import CommandFailed
from raftnode.embedded.kinds import Json
from raftnode.embedded.machine import Machine, command
from raftnode.embedded.node import Node
from raftnode.embedded.thread import NodeFailed
from raftnode.machine.errors import MachineFailed

__all__ = [
    "BlockingNode",
    "CommandFailed",
    "Json",
    "Machine",
    "MachineFailed",
    "Node",
    "NodeFailed",
    "NotDone",
    "OutcomeUnknown",
    "Refused",
    "command",
]
