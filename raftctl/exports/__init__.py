"""Exports keys from the present, the past or a snapshot, and imports them. Begin with export_file.py.

`kv export`:

    export_file.py        the file's format
    export_sources.py     reads the keys from the store, its history, a replay or a snapshot
    export_past.py        chooses the source for an earlier revision

`kv import`:

    input_file.py         lets the input be read twice: to check it, then to use it
    import_formats.py     the formats of --format
    json_stream.py        reads JSON of any size with bounded memory
    import_selection.py   chooses and renames the keys
    import_leases.py      leaves out the gateways' own keys
    import_writes.py      writes the keys that differ from the cluster's

`kv restore`, which exports deleted keys and imports them:

    deletion_search.py    chooses the parts of the log to search
    deletions.py          finds the deleted keys and their values there
"""
