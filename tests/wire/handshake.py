"""Runs a TLS handshake in memory."""

from raftnode.wire.tls import TlsStream


def shake_hands(dialing: TlsStream, accepting: TlsStream) -> None:
    """Carry what both say until neither has anything to say."""
    while said := dialing.data_to_send():
        accepting.receive(said)
        if answer := accepting.data_to_send():
            dialing.receive(answer)
