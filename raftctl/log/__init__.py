"""Reads a log, and replays it to an earlier state of the store. Begin with source.py.

The nodes only serve snapshots and entries. reach.py finds a log that reaches back, moment.py the revision of a time,
and replay.py the state at a revision. batches.py finds out whether a revision lies inside a deletion.
"""
