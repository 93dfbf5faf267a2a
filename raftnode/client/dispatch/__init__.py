"""Gets a request to a node that can answer it, and retries if that is safe. Begin with dispatcher.py.

dispatcher.py     follows the leader, and retries
discovery.py      asks the known nodes for the members and the leader
pacing.py         repeats that search, and spends its pauses at a surviving node
balancer.py       looks for the leader behind a load balancer
leader_search.py  asks for the leader's list of members without a client
fanout.py         sends one request to many nodes at once
redial.py         decides when such a request dials an address again
session.py        numbers the writes, so that each is applied once
network.py        what the dispatcher needs from a network; blocking.py and async_network.py provide it
lanes.py          the connections of the asyncio network
"""
