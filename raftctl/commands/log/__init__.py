"""raftctl log: shows and compares the Raft log. Begin with entries.py.

entries.py    range, tail and export
filter.py     the filters that those three share
rows.py       entries as JSON and as rows
table.py      the table of entries on a terminal
overview.py   info, stats and verify
compare.py    diff and bisect
"""
