"""raftctl kv: reads, writes, watches, imports and exports keys. Begin with get.py and writes.py."""
