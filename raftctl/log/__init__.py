"""Reads a log, and replays it to an earlier state of the store. Begin with source.py.

The nodes only serve snapshots and entries, so raftctl does the rest:

    source.py             reads a log page by page, from a member or a data directory
    times.py              finds a time of day in the log
    key_ranges.py         decides which entries may have changed a key or a prefix
    outcomes.py           finds out whether conditional writes were applied
    reach.py              finds a member whose log reaches back far enough
    moment.py             converts between a time and a revision
    batches.py            finds out whether a revision lies inside a deletion
    replay.py             rebuilds the state at a revision
    rebuilt_snapshot.py   saves a rebuilt state as a snapshot
"""
