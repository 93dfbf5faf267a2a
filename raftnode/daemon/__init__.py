"""Sockets, timers and signals around a replica. Begin with server.py, which assembles a node, and loop.py.

run.py     `raftnode run`; join.py is `raftnode join`
loop.py    the event loop that drives the replica
network/   connections to peers and clients
tls/       who may connect
http/      metrics and probes
"""
