"""One node's whole behavior, without sockets and with the clock passed in: the daemon and the simulation run this code.

Everything that arrives is queued. One turn (`replica.py`) handles it in the order that durability requires:

    messages of peers           peers.py, scheduler.py
    requests of clients         requests/router.py, after access.py has checked their rights
    the core                    raftnode/core
    messages without promises   are sent now
    one write and one fsync     durability.py: group commit
    messages with promises      are sent now: what they promise is durable
    committed entries           the state machine, then the answers: requests/writes.py, reads.py (read index)
    new role, leader, members   transitions.py adapts the other parts

A leader applies and answers before the fsync, if the committed entries are on its disk already.

A request that cannot be answered at once waits as a ticket (requests/pending.py), unless it is a write or a read.

The parts share one `ReplicaContext` (`component.py`). They reach the outside world only through `Transport`
(`component.py`), `Process` (`process.py`) and the storage. These parts are not in the list above:

    who may connect             admission.py, removals.py, connectivity.py
    members and addresses       address_book.py, applied_config.py, conf_change.py
    who can store an entry      failure_detector.py: the leader's failure detector
    who leads next              leadership_transfer.py: leadership transfer; shutdown.py
    damaged files               scrubbing.py finds them, healing.py replaces them
    flow control of writes      requests/writes.py, inflight.py
    watches and locks           requests/polls.py, lock_queues.py
    long turns                  stalls.py
    keys that expire            requests/expiry.py, cluster_clock.py
    members of older versions   levels.py
    reports to operators        status.py, events.py, audit.py, outages.py
"""
