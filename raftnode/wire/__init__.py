"""Frames and messages. Everything that arrives is checked here. Begin with frame.py, then hello.py and client.py.

raftnode-protocol(7) describes the formats.
"""
