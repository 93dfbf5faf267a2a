"""TLS, and who may connect. Begin with security.py.

security.py     identifies and admits the other side
files.py        reads the certificates and keys
loader.py       loads changed files, also for gateways; watch.py calls it on a node, and warns before ends
handshakes.py   keeps handshakes from delaying heartbeats
"""
