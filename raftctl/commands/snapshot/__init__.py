"""raftctl snapshot: saves, checks and restores snapshots. Begin with commands.py.

commands.py   list, trigger, inspect and verify
save.py       save: copies a snapshot into a file
restore.py    restore: makes a new cluster from a backup
rehearse.py   rehearse: tests a backup in a temporary cluster
"""
