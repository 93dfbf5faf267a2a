"""The files and processes on this machine. Begin with contexts.py and processes.py."""
