"""Locks, leases and ephemeral keys: each has a TTL that its holder renews. Begin with lease.py, which has no I/O.

lease.py                when the holder renews its lease, and when it must have stopped
key_contender.py        creates a key that does not exist, or waits for its deletion
contender.py            acquires locks, in the order of the leader's queue
renewer.py              renews many leases with one request
background_renewer.py   does so in a thread, and stops holders in time; async_renewer.py does so in a task
fencing.py              writes that only the holder can make
attaching.py            writes that attach keys to leases
holder.py               what locks and leases have in common
lock.py                 the result of lock()
granting.py             the result of lease()
ephemeral.py            the result of keep(); async_locks.py has all three results for asyncio
"""
