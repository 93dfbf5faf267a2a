"""Creates data directories, and advises on those that are missing or unusable. Begin with format.py.

format.py      writes a new data directory
join.py        `raftnode join`: adds a member to a running cluster, and writes its data directory
claim.py       decides whether an existing directory is a given member's
lost_data.py   decides whether a node without data may be formatted; peer_records.py reads its neighbors
peer_query.py  asks the running nodes for that decision, and explains their refusals
ownership.py   explains a denied permission by the owners of files
"""
