"""raftctl events: shows and explains what the nodes recorded. Begin with commands.py."""
