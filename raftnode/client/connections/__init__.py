"""One connection to one node. Begin with protocol.py, which has no I/O.

protocol.py           bytes in, answers out; also with nodes of other versions
connection.py         the protocol over a socket; pool.py keeps such connections between calls
async_connection.py   the protocol in an event loop; timeouts.py has its time limits
dialer.py             looks up a host, and connects; async_dialer.py does so in an event loop
sockets.py            socket options, and the reasons why sockets fail
failure_detector.py   decides when a silent node has failed
liveness.py           decides whether a silent connection may be used again
long_poll.py          requests that wait at their node; staleness.py tracks how old their watch may be
round_trips.py        measures the distance to the nodes, and leaves time for their answers
guard.py              admits only the nodes of one cluster; membership.py has its members
restores.py           decides whether a restored cluster has replaced that one
program_name.py       the name that the nodes show for this program
member_address.py     an address that admits only one member
tls.py                the client's credentials, and the nodes that it accepts; token_file.py reads a token
"""
