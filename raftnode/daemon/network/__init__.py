"""A node's connections to peers and clients. Begin with connections.py.

connections.py        what inbound.py and outbound.py share
listener.py           the node's port; new_address.py adds another
links.py              one connection to each peer, redialed with backoff
flow_control.py       when a connection is not read
inflight.py           flow control: limits the open requests of one client
buffer_budget.py      flow control: limits the memory for all clients
connection_limit.py   limits the number of connections
duplicate_nodes.py    notices two processes that run as one member
"""
