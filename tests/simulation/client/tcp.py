"""The client's sockets: round trips, refusals, black holes and retransmissions."""

import errno
import itertools
import select
import socket
from collections import deque

from tests.simulation.client.inbound import END, Inbound
from tests.simulation.client.kernel import Source
from tests.simulation.client.routes import PROXY

SYN_RETRY_S = 1.0
RETRANSMIT_S = 0.2
"""Linux doubles both times after each try."""

PROXY_CONNECT_S = 1.0
"""How long a proxy waits for a machine that does not answer."""


class Net:
    """All connections between the program and the nodes. The cluster takes it for one of its clients."""

    def __init__(self, kernel, cluster, route, log):
        self.kernel, self.cluster, self.clock, self.route, self.log = kernel, cluster, cluster.clock, route, log
        self.is_cut = False
        """Whether all of the program's packets vanish."""
        self.unplugged = set()
        """The nodes whose packets vanish."""
        self.denying = set()
        """The nodes that refuse the program's credentials."""
        self.impatient = set()
        """The nodes that answer a status request without waiting, and send a watch no reports."""
        self.handshake_s = 0.002
        """How long a node needs for its part of a TLS handshake."""
        self.inbound = []
        self.dials = []
        """The time and the host of each dial."""
        self.requests = []
        """The time and the node of each request's arrival, and the request."""
        self.descriptors = itertools.count(1000)
        cluster.clients.append(self)

    def disconnected(self, node):
        for inbound in self.inbound.copy():
            if inbound.node.id == node:
                inbound.close(is_silent=node in self.unplugged)

    closed_by = disconnected


class Stream:
    """One direction of a connection."""

    def __init__(self, sock, deliver):
        self._socket, self._deliver, self._clock = sock, deliver, sock.net.clock
        self._unsent = deque()

    def send(self, data):
        self._unsent.append(data)
        if len(self._unsent) == 1:
            self._transmit(RETRANSMIT_S + self._socket.round_trip_s)

    def _transmit(self, retry_s):
        if self._socket.is_blocked:
            self._clock.after(retry_s, self._transmit, 2 * retry_s)
            return
        while self._unsent:
            self._clock.after(self._socket.round_trip_s / 2, self._deliver, self._unsent.popleft())


class Socket(Source):
    family, type, proto = socket.AF_INET, socket.SOCK_STREAM, 0

    def __init__(self, net, *_):
        self.net = net
        self.round_trip_s = net.route.round_trip_s
        self.is_forgotten = False
        """Whether a firewall drops this connection's packets."""
        self.node = self.inbound = None
        self.to_node, self.to_client = Stream(self, self._arrive_at_node), Stream(self, self._arrive)
        self._descriptor = next(net.descriptors)
        self._outcome = None
        """The error number of the dial, or None while it lasts."""
        self._unread, self._has_ended = b"", False
        net.kernel.sockets[self._descriptor] = self

    @property
    def is_blocked(self):
        return self.is_forgotten or self.net.is_cut or self.node in self.net.unplugged

    def log(self, *words):
        self.net.log(f"#{self._descriptor}", *words)

    def _dial(self, host, retry_s):
        net, route, node = self.net, self.net.route, int(host.rpartition(".")[2])
        if self._descriptor not in net.kernel.sockets:
            return
        self.round_trip_s = route.round_trip_to(node)
        is_dropped = route.own == "drop" or (route.own == "open" and node in net.unplugged)
        if host.startswith(PROXY) and not net.is_cut:
            self._dial_through_proxy(node or route.choose())
        elif net.is_cut or is_dropped:
            net.clock.after(retry_s, self._dial, host, 2 * retry_s)
        elif route.own == "open" and node in net.cluster.nodes and route.listens(node):
            self.node, self.inbound = node, Inbound(self, node)
            net.clock.after(self.round_trip_s, self._end_dial, 0)
        else:
            net.clock.after(self.round_trip_s, self._end_dial, errno.ECONNREFUSED)

    def _dial_through_proxy(self, node):
        """A proxy accepts every connection, and closes it if its node does not."""
        net = self.net
        net.clock.after(self.round_trip_s, self._end_dial, 0)
        if node in net.unplugged:
            net.clock.after(PROXY_CONNECT_S, self.to_client.send, END)
        elif node is None or not net.route.listens(node):
            net.clock.after(1.5 * self.round_trip_s, self.to_client.send, END)
        else:
            self.node, self.inbound = node, Inbound(self, node)

    def _end_dial(self, outcome):
        self.log("is refused" if outcome else f"reaches node {self.node}")
        self._outcome = outcome
        self.wake()

    def _arrive_at_node(self, data):
        if self.inbound is not None:
            self.inbound.arrive(data)

    def _arrive(self, data):
        self._unread += data
        self._has_ended |= data == END
        self.wake()

    def events(self):
        readable = select.POLLIN if self._unread or self._has_ended else 0
        return readable if self._outcome is None else readable | select.POLLOUT

    # The methods of a real socket.

    setblocking = setsockopt = getsockname = getpeername = lambda *_: None

    def connect_ex(self, target):
        self.log("dials", target[0])
        self.net.dials.append((self.net.clock.now, target[0]))
        self._dial(target[0], SYN_RETRY_S)
        return errno.EINPROGRESS

    def fileno(self):
        return self._descriptor

    def getsockopt(self, *_):
        return self._outcome

    def send(self, data):
        self.to_node.send(bytes(data))
        return len(data)

    def recv(self, _):
        if not self._unread and not self._has_ended:
            raise BlockingIOError
        data, self._unread = self._unread, b""
        return data

    def shutdown(self, _):
        self._arrive(END)

    def close(self):
        if self.net.kernel.sockets.pop(self._descriptor, None):
            self.log("is closed by the client")
            self.to_node.send(END)
