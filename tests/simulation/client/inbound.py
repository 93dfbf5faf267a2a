"""A node's end of a client's connection, in place of the daemon's `InboundConnection`, and a model of TLS."""

from collections import deque
from types import SimpleNamespace

from msgspec.structs import replace

from raftnode.client.backoff import PATIENCE_S
from raftnode.client.connections.member_address import is_expected
from raftnode.wire.client import GetStatus, StatusResult, Watch, decode_answer, decode_request
from raftnode.wire.frame import FrameDecoder, encode_frame
from raftnode.wire.hello import REJECT_DENIED, Rejected, decode_hello
from tests.support.replicas import SimulatedConnection

END = b""
CLIENT_HELLO = b"\x16"


class Inbound:
    """The replica takes it for a scripted client, and so uses `caller`, `name`, `reports` and `take()`."""

    caller, name = None, "client"

    def __init__(self, sock, node):
        self.node = sock.net.cluster.nodes[node]
        self.reports = SimpleNamespace(append=lambda timed: self._send(timed[1]))
        self._socket, self._net = sock, sock.net
        self._key = SimulatedConnection(self, node, 0, sock.fileno())
        self._decoder, self._unread = FrameDecoder(), deque()
        self._is_open, self._is_welcomed = True, False
        self._net.inbound.append(self)
        self._net.clock.after(PATIENCE_S + sock.round_trip_s, self._end_slow_handshake)

    def __hash__(self):
        return self._socket.fileno()

    def _end_slow_handshake(self):
        if not self._is_welcomed and not self.node.paused:
            self.close()

    def arrive(self, data):
        if self._is_open:
            self._unread.append(data)
            self.read()
        else:
            self._socket.to_client.send(END)

    def read(self):
        while self._unread and self._is_open and not self.node.paused:
            data = self._unread.popleft()
            if data == END:
                self.close()
            elif data == CLIENT_HELLO:
                self._net.clock.after(self._net.handshake_s, self._socket.to_client.send, bytes([self.node.id]))
            else:
                for body in self._decoder.feed(data):
                    (self._serve if self._is_welcomed else self._greet)(body)

    def _greet(self, body):
        if self.node.id in self._net.denying:
            self._send(Rejected(REJECT_DENIED, "the certificate is revoked"))
            self.close()
            return
        self._is_welcomed = True
        self._send(self.node.replica.check_hello(decode_hello(body)), "Welcome")

    def _serve(self, body):
        request = decode_request(body)
        self._socket.log(f"n{self.node.id} gets", request)
        self._net.requests.append((self._net.clock.now, self.node.id, request))
        if self.node.id in self._net.impatient and isinstance(request, Watch):
            request = replace(request, hold_ms=0)
        if self.node.id in self._net.impatient and isinstance(request, GetStatus):
            request = replace(request, wait_ms=0)
        self.node.replica.receive_client(self._key, request)
        self.node.schedule_turn(0.0)

    def take(self, _, body):
        summary = answer = decode_answer(body)
        if isinstance(answer, StatusResult):
            status = answer.status
            summary = f"status {answer.id}: leader {status.leader_id}, {status.applied_index=}, {status.is_behind=}"
        self._send(answer, summary)

    def _send(self, message, summary=None):
        if self._is_open:
            self._socket.log(f"n{self.node.id} sends", summary or message)
            self._socket.to_client.send(encode_frame(message))

    def close(self, *, is_silent=False):
        if self._is_open:
            self._is_open = False
            self._net.inbound.remove(self)
            self.node.guard(lambda replica: replica.client_gone(self._key))
            if not is_silent:
                self._socket.to_client.send(END)


class Handshake:
    """Replaces the client's TLS with one more round trip. Its answer names the node, as a certificate does."""

    def __init__(self, address):
        self._address = address
        self._hello, self._held = CLIENT_HELLO, b""
        self._is_done = False

    def protect(self, data):
        self._held += data
        if self._is_done:
            data, self._held = self._held, b""
        else:
            data, self._hello = self._hello, b""
        return data

    def receive(self, data):
        if self._is_done:
            return data
        if not is_expected(self._address, data[0]):
            raise self._address.other_node(f"n{data[0]}")
        self._is_done = True
        return data[1:]

    def end(self):
        return b""
