"""Snapshots, the retained past, and the repair of damaged files. Begin with scheduler.py.

scheduler.py           when to take, send and receive a snapshot
snapshot_transfer.py   the steps of each
compaction.py          how much of the log stays before a snapshot
retention.py           how much of the past stays
catch_up.py            a snapshot or archived entries, for a member that is far behind
scrubbing.py           finds damage in the background
healing.py             replaces what is damaged
"""
