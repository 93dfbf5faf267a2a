"""Your own replicated object: a Raft node inside a Python program. See raftnode-embedded(7)."""

from raftnode.embedded.blocking import BlockingNode
from raftnode.embedded.errors import CommandFailed
from raftnode.embedded.kinds import Json
from raftnode.embedded.machine import Machine, command
from raftnode.embedded.node import Node
from raftnode.embedded.thread import NodeFailed
from raftnode.machine.errors import MachineFailed

__all__ = ["BlockingNode", "CommandFailed", "Json", "Machine", "MachineFailed", "Node", "NodeFailed", "command"]
