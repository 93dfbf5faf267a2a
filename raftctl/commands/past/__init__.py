"""Reads the store as it was at an earlier moment. The nodes only serve a snapshot and entries; raftctl replays them.

`reach.py` finds a log that reaches back, `moment.py` the revision of a time, and `replay.py` the state at a revision.
`deletions.py` finds what clients have deleted, and `batches.py` whether a revision lies inside a deletion.
"""
