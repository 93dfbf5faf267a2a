"""Gets snapshots from members and from files. Begin with nodes.py for members, and files.py for files.

rotation.py removes old backups, and restoring.py makes a data directory from a backup.
"""
