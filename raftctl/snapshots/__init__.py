"""Gets snapshots from members and from files. Begin with nodes.py for members, and files.py for files.

nodes.py            gets snapshots from the members
barrier.py          makes sure that a snapshot has every acknowledged write
download.py         downloads a snapshot in pieces, and checks it
read_ahead.py       keeps several pieces of a download in flight
files.py            reads and checks a snapshot in a file, a stream or a data directory
revocations.py      gathers the revocations that a backup carries
rotation.py         names the backups in a directory, and removes the old ones
restoring.py        makes a data directory from a backup
restored_access.py  joins a restore's revocations, and keeps them from locking out a node or the admin
"""
