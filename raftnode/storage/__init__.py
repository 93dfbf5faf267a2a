"""What a node keeps on disk. Begin with data_dir.py, then wal.py and snapshots.py.

The data directory:

    data_dir.py            its identity, its lock, its log and its snapshots
    data_dir_check.py      notices that it was emptied, replaced or unmounted
    damage.py              the error for a damaged file, and the advice for it
    guard.py               refuses to write if its path leads to another data directory
    address_overrides.py   the members' new addresses in addresses.json
    revocation_file.py     the shared revocations in revoked.json
    event_files.py         the node's events
    event_index.py         selects the newest events of each type
    legacy_plaintext.py    decides whether an upgraded node may run without TLS
    inspect.py             reads it without changing it, even if it is damaged
    replay.py              rebuilds the state at an index
    restore.py             makes a new one from a snapshot

The log and the snapshots:

    wal.py                 the write-ahead log
    wal_open.py            replays the segments at a start; log_state.py checks their order
    segment.py             the format of a segment; segment_end.py appends to the newest one
    entry_index.py         where each entry is on disk
    watermark.py           detects a log that has lost its end
    archive.py             compacted entries that stay for readers of the past
    snapshots.py           the snapshots; snapshot_file.py has their format

The operating system:

    filesystem.py          the interface through which all files are read and written
    sync.py                waits until a file is on the disk
    directory.py           makes new names durable, and gives new files to the directory's owner
    page_cache.py          lets a check read from the disk instead of the cache
    mount_options.py       finds unsafe mount options
    forks.py               keeps a node's files and sockets from forked children

raftnode-files(5) describes the formats.
"""
