"""One node's whole behavior, without sockets and with the clock passed in: the daemon and the simulation run this code.

Begin with replica.py. Everything that arrives is queued, and one turn handles it in the order that durability requires:

    messages of peers           peers.py, snapshots/scheduler.py
    requests of clients         requests/router.py, after access.py has checked their rights; denials.py says why not
    the core                    raftnode/core
    messages without promises   are sent now
    one write and one fsync     durability.py: group commit
    messages with promises      are sent now: what they promise is durable
    committed entries           the state machine, then the answers: requests/writes.py, requests/reads.py
    new role, leader, members   transitions.py adapts the other components

A leader applies and answers before the fsync, if the committed entries are on its disk already.

The components share one `ReplicaContext` (`component.py`). They reach the outside world only through `Transport`
(`component.py`), `Process` (`process.py`) and the storage.

    requests/     answers clients: writes, the read index, watches, locks, and keys that expire
    leadership/   the failure detector, and leadership transfer
    membership/   the members, their addresses, and who may connect
    revocations/  the list of revoked certificates and tokens that the members share
    snapshots/    takes and sends snapshots, retains the past, and repairs damaged files
    reporting/    status and events
    levels.py     feature levels, for members of older versions
    stalls.py     pauses of the process, and heartbeats during long turns
    readiness.py  whether the node has caught up since its start
    freshness.py  whether the node is current now, for its watchers
    shutdown.py   an orderly stop
    timers.py     all deadlines

backlog.py has the committed entries that wait to be applied, and committed_log.py serves the log to clients.
log_times.py remembers the times of its entries, for searches by time.
"""
