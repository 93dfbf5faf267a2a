"""The checks of `raftctl doctor`. Begin with diagnose.py, which lists them.

gather.py collects the facts, and remedies.py has the next step for each way to run a node.
"""
