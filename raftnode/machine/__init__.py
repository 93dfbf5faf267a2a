"""State machines, which apply the committed entries. Begin with protocol.py, their interface.

kv/         the key-value store
sessions/   exactly-once writes around any machine
"""
