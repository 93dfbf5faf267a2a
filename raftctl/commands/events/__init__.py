"""raftctl events: shows and explains what the nodes recorded. Begin with commands.py.

commands.py   list and tail
explain.py    explain
format.py     the output for an event or a gap, and the shared options
"""
