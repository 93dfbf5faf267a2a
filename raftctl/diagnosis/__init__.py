"""The checks of `raftctl doctor`: `gather.py` collects the facts, and `diagnose.py` lists the checks."""
