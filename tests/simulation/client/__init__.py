"""The real clients, unchanged, against real replicas in virtual time. Begin with contract.py.

contract.py  what a client promises, and the checks of it
story.py     the table of stories, and the random ones
run.py       plays a story: a program lives through a fault
world.py     a cluster, a route and a program's calls, for a story or a test to direct
faults.py    what can happen to the nodes and the network
routes.py    direct addresses, forwarded ports, balancers, and a distant site
tcp.py       the client's sockets
inbound.py   a node's end of a connection
kernel.py    clocks, threads, poll() and the event loop

Work takes no time here, and a thread runs until it waits. So overload and data races need tests on real sockets.
"""
