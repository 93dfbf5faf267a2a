"""TLS, and who may connect. Begin with security.py.

security.py     identifies and admits the other side
files.py        reads the certificates and keys; watch.py reloads them
handshakes.py   keeps handshakes from delaying heartbeats
"""
