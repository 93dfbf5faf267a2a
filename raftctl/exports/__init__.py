"""Exports keys from the present, the past or a snapshot, and imports them. Begin with export_file.py.

export_sources.py reads the keys of an export, and import_writes.py writes them. `kv restore` does both, with the keys
that deletions.py finds in the parts of the log that deletion_search.py chooses.
"""
