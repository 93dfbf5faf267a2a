"""Answers the requests of clients. Begin with router.py, then writes.py and reads.py."""
