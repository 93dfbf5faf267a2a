"""A port in front of scripted nodes, which plays a balancer with round robin, or a firewall."""

import contextlib
import itertools
import select
import socket
import threading
import time
from collections.abc import Sequence

from raftnode.wire.address import parse_address

LOOK_S = 0.005


class Relay:
    """Leads each connection to the next of `targets`. Connections are numbered from 0. Close it after use."""

    def __init__(self, targets: Sequence[str]) -> None:
        self.connections = 0
        self.held: set[int] = set()
        """The connections on which nothing moves."""
        self.holds_all = False
        self._targets = itertools.cycle(targets)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._is_closed = False
        self._threads = [threading.Thread(target=self._accept, daemon=True)]
        self._threads[0].start()

    def forget(self) -> None:
        """Silence the present connections, as a firewall does that has lost its state."""
        self.held = set(range(self.connections))

    def close(self) -> None:
        self._is_closed = True
        self._listener.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join()
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                near, _ = self._listener.accept()
                arguments = near, next(self._targets), self.connections
                self.connections += 1
                self._threads.append(threading.Thread(target=self._carry, args=arguments, daemon=True))
                self._threads[-1].start()

    def _carry(self, near: socket.socket, target: str, number: int) -> None:
        with near, contextlib.suppress(OSError), socket.create_connection(parse_address(target)) as far:
            poll = select.poll()
            for end in (near, far):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                poll.register(end, select.POLLIN)
            while not self._is_closed:
                for descriptor, _ in poll.poll(50):
                    source, sink = (near, far) if descriptor == near.fileno() else (far, near)
                    while (self.holds_all or number in self.held) and not self._is_closed:
                        time.sleep(LOOK_S)
                    if not (data := source.recv(65536)):
                        return
                    sink.sendall(data)
