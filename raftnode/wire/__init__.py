"""Frames and messages. Everything that arrives is checked here. Begin with frame.py, then hello.py and client.py.

between clients and nodes   client.py; details.py, limits.py, past.py and digests.py have answers for operators
to clients that watch       progress.py
who is connected            traffic.py, for nodes and gateways
the store's commands        kv.py, txn.py and leases.py; calls.py has those of an embedded machine
the store's other queries   usage.py measures keys; replay.py copies the store for a gateway
between nodes               peer.py; versions.py says which nodes are too old
in the log and snapshots    entries.py, snapshot.py; window.py limits the chunks of a snapshot in flight
security                    tls.py, pem.py, identity.py, revocations.py; rights.py combines and compares rights
reasons for programs        codes.py; legacy.py derives them from old events and bundles
names                       address.py for nodes, slots.py for the keys of a lock, gateway.py for gateways
text for people             describe.py for entries, counted.py for numbers
shared by both programs     tolerance.py computes the fault tolerance; files.py reads the files that people edit

raftnode-protocol(7) describes the formats.
"""
