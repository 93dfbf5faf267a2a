"""Gets snapshots from members, and reads, rotates and restores their files. Begin with nodes.py and files.py."""
