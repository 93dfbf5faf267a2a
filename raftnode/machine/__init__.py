"""State machines, which apply the committed entries. Begin with protocol.py, their interface.

kv/         the key-value store
sessions/   exactly-once writes around any machine
stream.py   how the machines write a snapshot
errors.py   the failures of a program's machine
"""
