"""Frames and messages. Everything that arrives is checked here. Begin with frame.py, then hello.py and client.py.

between clients and nodes   client.py; kv.py has the store's commands, and calls.py those of an embedded machine
between nodes               peer.py
in the log and snapshots    entries.py, snapshot.py
security                    tls.py, pem.py, identity.py
reasons for programs        codes.py; legacy.py derives them from the sentences of older nodes

raftnode-protocol(7) describes the formats.
"""
