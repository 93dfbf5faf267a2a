"""Parses a command line, and shows help. Begin with registry.py, the table of commands, and command.py."""
