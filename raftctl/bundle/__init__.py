"""Bundles: the answers of a cluster's nodes at one moment, in a file for commands to read. Begin with recording.py."""
