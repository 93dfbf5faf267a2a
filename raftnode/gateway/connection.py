"""One client's connection: its bytes with or without TLS, its callers, and its share of the memory for requests."""

import asyncio
import time
from contextlib import suppress

from raftnode.gateway.caller import ANONYMOUS, Caller
from raftnode.gateway.errors import Code, EtcdError
from raftnode.gateway.limits import HELD_BYTES_MAX, UNIDENTIFIED_BYTES_MAX, UNIDENTIFIED_S, too_many
from raftnode.gateway.tls import GatewayTls
from raftnode.wire import identity
from raftnode.wire.tls import TlsError, TlsStream


class HeldBytes:
    """The bytes of requests that all connections hold."""

    total = 0


class Connection:
    """An accepted connection. Reading and writing raise OSError or TlsError."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, tls: GatewayTls | None, held: HeldBytes
    ) -> None:
        host, port, *_ = writer.get_extra_info("peername") or ("", 0)
        self.remote = f"{host}:{port}"
        self._reader, self._writer, self._all_held = reader, writer, held
        self._stream = TlsStream(tls.context) if tls else None
        self._security = tls.security if tls else None
        self._trust = tls.security.trust if tls else 0
        self._callers: dict[str, tuple[identity.Caller, Caller]] = {}
        """The callers so far, with their proofs, by token. The certificate's owner has the token ""."""
        self._is_identified = False
        self._opened = time.monotonic()
        self._held = 0

    async def receive(self) -> bytes:
        """Return the next bytes, or b"" at the end."""
        while data := await self._reader.read(1 << 16):
            if self._stream is None:
                self._is_identified = True
                return data
            try:
                data = self._stream.receive(data)
            finally:
                self._write_raw(self._stream.data_to_send())
            if self._stream.certificate is not None and not self._callers:
                self._identify("")
            if data or self._stream.has_ended:
                break
        return data

    def write(self, data: bytes) -> None:
        """Send bytes. Call `drain()` before more are produced."""
        if data and not self._writer.is_closing():
            self._write_raw(self._stream.protect(data) if self._stream else data)

    def _write_raw(self, data: bytes) -> None:
        if data and not self._writer.is_closing():
            self._writer.write(data)

    async def drain(self) -> None:
        """Wait until the client has taken most of what was written."""
        await self._writer.drain()

    async def finish(self) -> None:
        """Wait until the system has taken everything that was written."""
        if not self._writer.is_closing():
            self._writer.transport.set_write_buffer_limits(0)
            await self._writer.drain()

    def close(self) -> None:
        """Close at once. Bytes that the system has not taken yet are dropped."""
        if self._stream is not None:
            self._write_raw(self._stream.end())
        self._writer.transport.abort()

    @property
    def has_tls(self) -> bool:
        """Whether callers must prove who they are."""
        return self._stream is not None

    def caller(self, token: str) -> Caller:
        """Return the token's owner, or without a token the certificate's owner. Raises EtcdError."""
        if self._security is None:
            return ANONYMOUS
        if not token and "" not in self._callers:
            raise EtcdError(Code.INVALID_ARGUMENT, "user name is empty")
        try:
            proof, caller = self._callers.get(token) or self._identify(token)
            self._security.check(proof)
        except TlsError:
            if token:
                raise EtcdError(Code.UNAUTHENTICATED, "invalid auth token") from None
            raise EtcdError(Code.PERMISSION_DENIED, "permission denied") from None
        return caller

    def admit(self, token: str) -> None:
        """Lift the limits of an unidentified client if the token is valid. If it is not, `caller()` refuses it."""
        if token and self.has_tls and not self._is_identified:
            with suppress(TlsError):
                self._identify(token)

    def _identify(self, token: str) -> tuple[identity.Caller, Caller]:
        assert self._security is not None
        assert self._stream is not None
        proof = self._security.identify(None if token else self._stream.certificate, token, self._trust)
        self._callers[token], self._is_identified = (proof, Caller.of(proof.identity)), True
        return self._callers[token]

    def reason_to_close(self) -> str:
        """Return why the connection may not stay open, or "" if it may."""
        if not self._is_identified and time.monotonic() > self._opened + UNIDENTIFIED_S:
            return f"the client did not identify itself within {UNIDENTIFIED_S:g} s"
        if self._security is not None:
            try:
                for proof, _ in self._callers.values():
                    self._security.check(proof)
            except TlsError as error:
                return error.reason
        return ""

    def hold(self, size: int) -> None:
        """Count bytes of a request until `release()`. Raises EtcdError if there is no room."""
        if self._all_held.total + size > HELD_BYTES_MAX:
            raise too_many()
        if not self._is_identified and self._held + size > UNIDENTIFIED_BYTES_MAX:
            raise EtcdError(Code.INVALID_ARGUMENT, "user name is empty")
        self._held += size
        self._all_held.total += size

    def release(self, size: int) -> None:
        """Stop counting bytes that `hold()` has counted."""
        self._held -= size
        self._all_held.total -= size
