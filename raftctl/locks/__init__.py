"""Holds a lock, and runs a program under it. Begin with running.py; environment.py has the fenced writes."""
