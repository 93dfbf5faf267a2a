"""Reads and writes that involve several keys or revisions. Begin with reading.py.

reading.py        reads the changes of keys
paging.py         reads a list page by page, at one revision
history.py        the result of history()
transactions.py   the conditions and operations of txn()
"""
