"""Your own replicated object: a Raft node inside a Python program."""

from raftnode.embedded.errors import CommandFailed, MachineFailed
from raftnode.embedded.machine import Machine, command

__all__ = ["CommandFailed", "Machine", "MachineFailed", "command"]
