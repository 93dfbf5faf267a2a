"""raftctl status and top, which share a live screen. Begin with status.py."""
