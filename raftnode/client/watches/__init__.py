"""Follows the changes of keys: `watch()` and `mirror()`. Begin with reader.py.

reader.py            reads changes, and reports a gap only if no node has them
lag.py               leaves a node that has fallen behind
cache.py             a local copy of keys, which the changes keep current
factory.py           starts the watches and mirrors of a client
iterators.py         the results of watch() and list()
mirror.py            the result of mirror()
async_iterators.py   all three results for asyncio
"""
