"""raftctl log: shows and compares the Raft log. Begin with entries.py."""
