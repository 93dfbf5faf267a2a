"""Sockets, timers and signals around a replica. Begin with server.py, which assembles a node, and loop.py.

start.py   `raftnode run`, and run.py its process; join.py is `raftnode join`
boot/      `raftnode run --cluster-file`, which also joins or forms a cluster
loop.py    the event loop that drives the replica
network/   connections to peers and clients
tls/       who may connect
http/      metrics and probes
"""
