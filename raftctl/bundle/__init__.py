"""Bundles: the answers of a cluster's nodes at one moment, in a file that commands can read. Begin with format.py.

format.py      what a bundle contains
gather.py      asks the nodes for that data
archive.py     writes the zip file, and reads it as untrusted input
recording.py   answers requests from a bundle, so that commands work unchanged
"""
