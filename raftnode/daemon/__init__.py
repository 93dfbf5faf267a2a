"""Sockets, timers and signals around a replica. Begin with run.py, which starts a node, and loop.py, which drives it.

network/   connections to peers and clients
tls/       who may connect
http/      metrics and probes
"""
