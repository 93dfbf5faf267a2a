"""Reads and writes the key-value store, and loads it for `cluster bench`. Begin with requests.py."""
