"""The key-value store, with transactions, TTLs and watches. Begin with machine.py."""
