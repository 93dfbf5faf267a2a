"""Reads and writes that involve several keys or revisions. Begin with reading.py.

reading.py        reads keys page by page, and their changes
history.py        the result of history()
transactions.py   the conditions and operations of txn()
"""
