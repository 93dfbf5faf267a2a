"""How long a packet takes to a peer and back, from what the kernel says of the connection."""

import socket
import struct

from raftnode.daemon.network.outbound import IDLE_MS, SETTLED_SEGMENTS, measured_us, round_trip_us


def info(*, idle_ms: int, average_us: int, least_us: int, segments: int) -> bytes:
    """Return a struct tcp_info with these fields."""
    data = bytearray(160)
    for offset, value in ((44, idle_ms), (68, average_us), (148, least_us), (156, segments)):
        struct.pack_into("=I", data, offset, value)
    return bytes(data)


def test_an_idle_connection_tells_nothing_of_the_network() -> None:
    """Its last measurement may be from a failure that has ended long ago."""
    assert measured_us(info(idle_ms=IDLE_MS, average_us=150, least_us=100, segments=SETTLED_SEGMENTS)) == 150
    assert measured_us(info(idle_ms=IDLE_MS + 1, average_us=150, least_us=100, segments=SETTLED_SEGMENTS)) is None


def test_a_first_packet_that_waited_is_not_the_network() -> None:
    """After a cut, it waits for the hardware address of the other machine."""
    assert measured_us(info(idle_ms=0, average_us=1_056_000, least_us=100, segments=1)) == 100


def test_the_kernel_measures_a_real_connection() -> None:
    """The offsets are those of this kernel."""
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        accepted, _ = server.accept()
        with accepted:
            client.sendall(b"?")
            accepted.sendall(accepted.recv(1))
            client.recv(1)
            measured = round_trip_us(client)
    assert measured is not None
    assert 0 < measured < 10_000_000
