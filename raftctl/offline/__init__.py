"""Reads data directories and snapshot files without their node. Begin with data_dir.py.

data_dir.py            reads a node's log, and rebuilds its state
log_entries.py         the data of entries
log_statistics.py      counts the entries and their bytes
snapshot_contents.py   counts the keys and sizes in a snapshot
revocations.py         reads the revocations that a node enforces
corruption_hints.py    recognizes a file that was compressed, copied as text or written by etcd
"""
