"""raftctl snapshot: saves, checks and restores snapshots. Begin with commands.py."""
