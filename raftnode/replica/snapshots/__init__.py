"""Snapshots, and the repair of damaged files with them. Begin with scheduler.py.

scheduler.py           when to take, send and receive a snapshot
snapshot_transfer.py   the steps of each
scrubbing.py           finds damage in the background
healing.py             replaces what is damaged
"""
