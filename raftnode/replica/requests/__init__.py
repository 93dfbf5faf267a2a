"""Answers the requests of clients. Begin with router.py, then writes.py and reads.py.

writes.py        proposals, and their flow control with inflight.py
write_timer.py   times a sample of the writes
quota.py         refuses writes that add data once the quota is reached
retries.py       the retry of a write that is not yet committed
results.py       makes the sessions forget old results
reads.py         linearizable reads with the read index
polls.py         watches and other long polls; reports.py sends the progress reports to watchers
lock_queues.py   the waiters of locks
expiry.py        keys with a TTL, by the time of cluster_clock.py
unapplied.py     the keys that writes in flight may attach to an expiring lease
members.py       membership changes; leadership.py has leadership transfer
statuses.py      the node's status; digests.py and snapshots.py serve the operator's other requests
revocations.py   who may add to the shared revocations, and what the gateways have confirmed
searches.py      status requests that wait for a leader
link_probes.py   tests the connections to other members
pending.py       the base class of requests that wait; queued.py has those that cannot begin yet
replies.py       sends the answers
"""
