"""Bundles: the answers of a cluster's nodes at one moment, in a file that commands can read. Begin with format.py."""
