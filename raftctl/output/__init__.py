"""Prints results as tables, JSON or names. Begin with output.py."""
