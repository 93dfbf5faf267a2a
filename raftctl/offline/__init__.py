"""Reads data directories and snapshot files without their node. Begin with data_dir.py."""
