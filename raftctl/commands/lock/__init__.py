"""raftctl lock: runs a program while it holds a lock. Begin with commands.py."""
