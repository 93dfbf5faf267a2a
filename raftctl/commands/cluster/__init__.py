"""raftctl cluster: creates, checks and measures a cluster. Begin with init.py."""
