"""The configuration files: node.toml, cluster.toml and access.toml. Begin with settings.py.

settings.py          node.toml
cluster_file.py      cluster.toml
access_file.py       access.toml
gateway_options.py   the options of a gateway that its clients notice
values.py            parses numbers, durations and times
event_types.py       every type of event, with its log level
data_files.py        the names of a data directory's files
tls_path.py          finds a node's TLS files
deployed.py          reads what `raftctl deploy` leaves beside them
memory_limit.py      finds how much memory this process may use
memory_budget.py     divides that memory
disk_space.py        decides when a disk is low
paths.py             looks up paths, and tells a denied permission from a missing file
system.py            directory locks, the machine's id, and systemd
"""
