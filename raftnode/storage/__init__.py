"""What a node keeps on disk. Begin with data_dir.py, then wal.py and snapshots.py.

All files are read and written through filesystem.py. raftnode-files(5) describes their formats.
"""
