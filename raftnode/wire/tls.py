"""TLS as a filter for bytes: between a transport and the frames, in the daemon and in the client alike.

    stream = TlsStream(Credentials("/var/lib/raftnode/tls").accepting)
    frames = stream.receive(data_from_the_network)       # plain bytes, for a FrameDecoder
    transport.write(stream.data_to_send())               # the handshake continues
    transport.write(stream.protect(encode_frame(answer)))

It does no I/O. OpenSSL proves that a certificate comes from the cluster's authority. The owner and the dates are
checked here, so that a refusal can name them.

A session ticket lets a client connect again at half the cost. The ticket contains the client's certificate, so a
resumed connection has the same `certificate` and gets the same checks. Only the `Credentials` that issued a ticket can
decrypt it, so all tickets end when a node loads its files again.
"""

import math
import os
import ssl
import struct
import sys
import time
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from functools import cached_property
from typing import Final, NamedTuple, cast

from raftnode.wire import pem
from raftnode.wire.files import exposure, open_regular, read_limited
from raftnode.wire.hello import REJECT_TLS_CA, REJECT_TLS_EXPIRED, REJECT_TLS_NAME, REJECT_TLS_NOT_YET, REJECT_TLS_PLAIN
from raftnode.wire.identity import CLIENT, NODE, READ_SCHEME, SCHEME, Identity, parse_identity

CA_FILE: Final = "ca.crt"
"""The certificates of the authorities that are trusted; several while one replaces another."""

SKEW_S: Final = 300.0
"""How far clocks may differ when a certificate has just been made."""

SOON_S: Final = 14 * 86400.0
"""How long before its end to renew a client's certificate; at most a third of its lifetime."""

HANDSHAKE_BYTE: Final = 0x16
"""The first byte of a TLS connection; a frame begins with 0x00."""

GREETING_BYTES_MAX: Final = 8 * 1024
"""The most bytes of a ClientHello, with which a handshake begins."""

MARKS_MAX: Final = 7
"""How many authorities a greeting can name: a server name has at most 255 characters."""

TICKET_LABEL: Final = ".ticket"
"""The end of the server name if the caller wants a ticket. Issuing one makes a handshake a quarter more expensive."""

_RESUMABLE_BYTES_MAX: Final = 4 * 1024
"""A side with more bytes of certificates keeps no ticket, because its next handshake could exceed the size limits."""

_NO_CHECK_TIME: Final = 0x200000
_NO_COMPRESSED_CERTIFICATES: Final = 1 << 33 if ssl.OPENSSL_VERSION_INFO >= (3, 2) and sys.maxsize > 1 << 32 else 0
"""SSL_OP_NO_RX_CERTIFICATE_COMPRESSION: if compressed, 250 similar certificates would fit HANDSHAKE_BYTES_MAX."""

_NO_ROOT: Final = 2
_WRONG_PURPOSE: Final = 26
_UNKNOWN_ISSUER: Final = (7, 18, 19, 20, 21)
"""OpenSSL's X509_V_ERR codes. With 7, a trusted CA has only the same name as the issuer."""

_UNRECOGNIZED_NAME: Final = bytes((21, 3, 3, 0, 2, 2, 112))
"""The alert for a caller that names none of the authorities (RFC 8446, section 6.2), as a record."""

_OTHER_FORMS: Final = {b"0\x82": "DER", b"0\x81": "DER", b"0w": "DER", b"\xff\xfe": "UTF-16", b"\xfe\xff": "UTF-16"}
"""The first bytes of files that are not PEM text."""

_VERSION: Final = 0xA0
_EXTENSIONS: Final = 0xA3
_URI: Final = 0x86
_UTC_TIME: Final = 0x17
"""DER's tags for these parts of a certificate (RFC 5280, section 4.1)."""

_ALTERNATIVE_NAMES: Final = (0x06, b"\x55\x1d\x11")
"""The object identifier of the extension subjectAltName, 2.5.29.17."""

_PIECE_BYTES: Final = 16 * 1024
"""The most data that one record holds."""

_HEADER_BYTES: Final = 5
"""A record begins with its kind, the version 0x03.., and the length of what follows in two bytes."""

_record_length: Final = struct.Struct(">3xH").unpack_from

_RECORD_BYTES_MAX: Final = _HEADER_BYTES + _PIECE_BYTES + 256

HANDSHAKE_BYTES_MAX: Final = 12 * 1024
"""How much the other side may send in a handshake. With 250 certificates it would take 50 times as long as usual."""

RECORDS_EMPTY_MAX: Final = 32
"""The most records without data on one connection. Each request for new keys takes 25 us, and they are rare."""


class TlsError(Exception):
    """The TLS connection failed. `code` is one of the REJECT constants; "" for broken bytes.

    `by_other`: the other side refuses this one, not the reverse. `cause` is that of `Rejected`.
    """

    def __init__(self, code: str, reason: str, *, by_other: bool = False, cause: str = "") -> None:
        self.code, self.reason, self.by_other, self.cause = code, reason, by_other, cause
        super().__init__(reason)


class CredentialsError(Exception):
    """A directory of credentials cannot be used; the message names the file and what is wrong with it."""


class Certificate(NamedTuple):
    """The fields of a certificate. Times are in seconds since 1970."""

    uris: tuple[str, ...]
    issuer: str
    serial: str
    """In hexadecimal digits, as `openssl x509 -serial` prints it."""
    not_before: float
    not_after: float
    authority_ends: float = math.inf
    """When the certificate of the trusted authority that vouches for it ends, if known."""
    has_hosts: bool = False
    """Whether it names a host or an IP address. Only this tells a gateway from a client with a gateway's name."""

    @property
    def ends(self) -> float:
        """When it or its authority expires. The authority counts because a stolen CA key could sign for any period."""
        return min(self.not_after, self.authority_ends)

    @property
    def identity(self) -> Identity:
        """Its owner. Raises TlsError unless exactly one URI names the owner."""
        found = [uri for uri in self.uris if uri.startswith(SCHEME)]
        if len(found) != 1:
            raise TlsError(REJECT_TLS_NAME, f"certificate {self.serial} has {len(found)} {SCHEME} URIs instead of one")
        reading = [uri for uri in self.uris if uri.startswith(READ_SCHEME)]
        if len(reading) > 1:
            raise TlsError(REJECT_TLS_NAME, f"certificate {self.serial} has more than one {READ_SCHEME} URI")
        try:
            return parse_identity(found[0], *reading)
        except ValueError as error:
            raise TlsError(
                REJECT_TLS_NAME, f"the URI {found[0][:200]!r} of certificate {self.serial} {error}"
            ) from None

    @property
    def renew_at(self) -> float:
        """When to renew it: when less than SOON_S and less than a third of its lifetime are left."""
        return self.due_at(SOON_S)

    def due_at(self, notice_s: float) -> float:
        """Return when `notice_s` seconds are left, or a third of its lifetime if that is less."""
        return self.not_after - min(notice_s, (self.not_after - self.not_before) / 3)

    def ends_soon(self, now: float) -> bool:
        """Return whether to renew it. False if it ends with its authority, because a new one would not last longer."""
        return self.not_after < self.authority_ends and now > self.renew_at

    def check_dates(self, now: float, grace: float = 0.0, clock: str = "the clock here") -> None:
        """Raise TlsError unless the certificate is valid `now`, or ended less than `grace` seconds ago.

        `clock` names the clock in the error's text, which may be read on another machine.
        """
        if now > self.ends + grace:
            whose = "" if self.not_after < self.authority_ends else f"{self.issuer}, the CA of "
            raise TlsError(
                REJECT_TLS_EXPIRED,
                f"{whose}certificate {self.serial} was valid until {_date(self.ends)}; {clock} says {_date(now)}",
            )
        if now < self.not_before - SKEW_S:
            raise TlsError(
                REJECT_TLS_NOT_YET,
                f"certificate {self.serial} is valid from {_date(self.not_before)}; {clock} says {_date(now)}",
            )


_UNREADABLE: Final = Certificate((), "", "(unreadable)", 0.0, 0.0)
"""Stands for a certificate with names that are not text. The library does not return them, so it has no owner."""


class Context(ssl.SSLContext):
    """Shared by all connections of one side: its certificate, the authorities that it trusts, and their marks."""

    marks: tuple[str, ...] = ()
    """The last 16 bytes of each trusted authority's certificate, which only its holders know.

    The dialing side sends them in its greeting, as the server name. The other side answers only if it trusts one of
    them too, because its own certificate names the cluster and the node, which strangers should not learn. Without
    marks it answers everyone.
    """

    authorities_end: Mapping[str, float] = {}
    """When the certificate of each trusted authority ends, by its name."""

    def recognize(self) -> None:
        """Set the marks and the ends from the authorities that were loaded."""
        found = sorted((a.not_after, a.issuer) for a in map(_certificate, self.get_ca_certs()) if a is not None)
        self.authorities_end = {issuer: end for end, issuer in found}
        self.marks = tuple(der[-16:].hex() for der in self.get_ca_certs(binary_form=True))


class TlsStream:
    """One connection's TLS. After a TlsError the connection must be closed; `data_to_send()` may hold an alert."""

    __slots__ = (
        "_context",
        "_empty",
        "_greeting",
        "_handshake_bytes",
        "_held",
        "_incoming",
        "_is_resumable",
        "_outgoing",
        "_rest",
        "_server_side",
        "_tls",
        "_wants_ticket",
        "certificate",
        "has_begun",
        "has_ended",
        "is_open",
    )

    def __init__(self, context: Context, ticket: ssl.SSLSession | None = None, *, wants_ticket: bool = False) -> None:
        """`context` is one of a `Credentials`: `accepting` for the side that was dialed, or `dialing`.

        The dialing side may offer the `ticket` of an earlier stream with the same context, or ask for a new ticket.
        """
        self.certificate: Certificate | None = None
        """The other side's certificate, once the connection is open; None for a client without one."""
        self.has_begun = False
        """Whether the library has begun the handshake, which costs memory and computing time."""
        self.is_open = False
        """Whether the handshake is over. After that, a dialed node may still refuse this side's certificate."""
        self.has_ended = False
        """Whether the other side has ended TLS in order (close_notify)."""
        self._server_side = context.protocol is ssl.PROTOCOL_TLS_SERVER
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._context = context
        self._greeting: bytes | None = b"" if self._server_side else None
        """What the caller has sent so far; None once it is recognized."""
        self._held: list[bytes] = []
        self._rest = b""
        """The beginning of a record whose end has not come yet."""
        self._handshake_bytes = self._empty = 0
        self._wants_ticket, self._is_resumable = wants_ticket, False
        if not self._server_side:
            name = ".".join(context.marks[:MARKS_MAX]) + (TICKET_LABEL if wants_ticket else "")
            # As bytes: for text, the library loads its tables of other alphabets.
            self._wrap(name.encode() or None, ticket)
            self._shake_hands()

    @property
    def is_resumed(self) -> bool:
        """Whether the handshake used a ticket instead of certificates."""
        return self.is_open and bool(self._tls.session_reused)

    @property
    def ticket(self) -> ssl.SSLSession | None:
        """The ticket that the dialing side asked for, which arrives before the first data; None: it has none."""
        session = self._tls.session if self._wants_ticket and self._is_resumable else None
        return session if session is not None and session.has_ticket else None

    def receive(self, data: bytes) -> bytes:
        """Return the plain bytes in what arrived from the network. Raises TlsError."""
        if (
            _HEADER_BYTES < len(data) <= _RECORD_BYTES_MAX
            and _record_length(data)[0] == len(data) - _HEADER_BYTES
            and self.is_open
            and not (self._rest or self.has_ended)
        ):
            # Exactly one record: the usual case for a request or an answer.
            return self._read(data)
        if not self.has_begun:
            data = self.recognize(data)
            if not data:
                return b""
            # Python sets this only on a context. The library copies it into the new connection.
            self._context.num_tickets = int(self._wants_ticket)
            self._wrap()
        data = self._rest + data
        if not self._server_side and not self.is_open and data[:1] == b"\0":
            raise TlsError(REJECT_TLS_PLAIN, "the node there does not use TLS")
        plain: list[bytes] = []
        start = 0
        while start < len(data) and not self.has_ended:
            end = _record_end(data, start)
            if end > len(data):
                break
            # One record at a time: the library's buffers never shrink, and an idle connection keeps them.
            if self.is_open:
                plain.append(self._read(data[start:end]))
            else:
                self._incoming.write(data[start:end])
                self._handshake_bytes += end - start
                self._shake_hands()
            start = end
        self._rest = data[start:]
        return b"".join(plain)

    def _wrap(self, name: bytes | None = None, ticket: ssl.SSLSession | None = None) -> None:
        self._tls = self._context.wrap_bio(self._incoming, self._outgoing, self._server_side, name, ticket)
        self.has_begun = True

    def recognize(self, data: bytes) -> bytes:
        """Return all received bytes if the caller has named an authority, and b"" before that. Raises TlsError.

        This lets the program delay the handshake, which begins when `receive()` gets the returned bytes.
        """
        if self._greeting is None:
            return data
        greeting, marks = self._greeting + data, self._context.marks
        size = _HEADER_BYTES + int.from_bytes(greeting[3:_HEADER_BYTES])
        if marks and (len(greeting) < _HEADER_BYTES or len(greeting) < size <= GREETING_BYTES_MAX):
            self._greeting = greeting
            return b""
        if marks and not any(mark.encode() in greeting[:size] for mark in marks):
            self._outgoing.write(_UNRECOGNIZED_NAME)
            raise TlsError(REJECT_TLS_CA, "it does not know this cluster's CA")
        self._greeting, self._wants_ticket = None, TICKET_LABEL.encode() in greeting[:size]
        return greeting

    def _read(self, record: bytes) -> bytes:
        """Return the data in one record."""
        self._incoming.write(record)
        try:
            # The library allocates as many bytes as it is asked for, and the data is shorter than its record.
            if piece := self._tls.read(len(record)):
                return piece
            self.has_ended = True
        except ssl.SSLWantReadError:
            self._empty += 1
            if self._empty > RECORDS_EMPTY_MAX:
                reason = f"TLS failed: the other side sent more than {RECORDS_EMPTY_MAX} records without data"
                raise TlsError("", reason) from None
        except ssl.SSLZeroReturnError:
            # The library raises this in place of an empty read if this side has ended the connection too.
            self.has_ended = True
        except ssl.SSLError as error:
            raise self._failure(error) from error
        return b""

    def protect(self, data: bytes) -> bytes:
        """Return the bytes to write for `data`. During the handshake the data is kept, and returned later."""
        if not self.is_open:
            self._held.append(data)
            return self._outgoing.read()
        try:
            if len(data) <= _PIECE_BYTES:
                self._tls.write(data)
                return self._outgoing.read()
            pieces: list[bytes] = []
            view = memoryview(data)
            for start in range(0, len(data), _PIECE_BYTES):
                self._tls.write(view[start : start + _PIECE_BYTES])
                pieces.append(self._outgoing.read())
            return b"".join(pieces)
        except ssl.SSLError as error:
            raise self._failure(error) from error

    def data_to_send(self) -> bytes:
        """Return the handshake's bytes, and the data that was kept until it was over."""
        return self._outgoing.read()

    def end(self) -> bytes:
        """Return the bytes that end TLS in order (close_notify)."""
        if self.is_open:
            try:
                self._tls.unwrap()
            except ssl.SSLError:
                pass  # it would wait for the other side to end too, which is not needed
        return self._outgoing.read()

    def _shake_hands(self) -> None:
        """Continue the handshake."""
        if self._handshake_bytes > HANDSHAKE_BYTES_MAX:
            limit = f"{HANDSHAKE_BYTES_MAX} bytes of certificates"
            raise TlsError("", f"TLS failed: the other side sent more than {limit}")
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return
        except ssl.SSLError as error:
            raise self._failure(error) from error
        try:
            certificate, ends = _certificate(self._tls.getpeercert()), self._context.authorities_end
            if certificate is not None and ends:
                # An unknown issuer is an intermediate authority: one of the trusted ones vouches for it.
                certificate = certificate._replace(authority_ends=ends.get(certificate.issuer, max(ends.values())))
            self.certificate = certificate
        except ValueError, ssl.SSLError:
            self.certificate = _UNREADABLE
        self.is_open, self._is_resumable = True, self._outgoing.pending <= _RESUMABLE_BYTES_MAX
        held, self._held = b"".join(self._held), []
        if held:
            self._tls.write(held)

    def _failure(self, error: ssl.SSLError) -> TlsError:
        """Translate an error of the library."""
        reason = error.reason or str(error)
        if isinstance(error, ssl.SSLCertVerificationError):
            return TlsError(REJECT_TLS_CA, f"its certificate is not trusted here: {self._flaw(error)}")
        if reason == "TLSV1_UNRECOGNIZED_NAME":
            return TlsError(REJECT_TLS_CA, "it belongs to another CA")
        if reason in ("TLSV1_ALERT_UNKNOWN_CA", "SSLV3_ALERT_BAD_CERTIFICATE", "SSLV3_ALERT_CERTIFICATE_UNKNOWN"):
            return TlsError(REJECT_TLS_CA, "it does not trust this side's certificate", by_other=True)
        if reason == "SSLV3_ALERT_UNSUPPORTED_CERTIFICATE":
            purpose = "serverAuth" if self._server_side else "clientAuth"
            text = f"it refuses this side's certificate, whose extended key usage must have {purpose}"
            return TlsError(REJECT_TLS_CA, text, by_other=True)
        if reason == "TLSV1_ALERT_DECRYPT_ERROR":
            return TlsError(REJECT_TLS_CA, "it refuses this side's certificate", by_other=True)
        if reason == "WRONG_VERSION_NUMBER" and not self._server_side:
            return TlsError("", "its response is not TLS: is it a node, and does it use TLS?")
        return TlsError("", f"TLS failed: {reason.lower().replace('_', ' ')}")

    def _flaw(self, error: ssl.SSLCertVerificationError) -> str:
        """Return why the other side's certificate is refused."""
        if error.verify_code == _WRONG_PURPOSE:
            purpose = "clientAuth" if self._server_side else "serverAuth"
            return f"its extended key usage must have {purpose}, and its key usage digitalSignature"
        if error.verify_code == _NO_ROOT:
            return f"{CA_FILE} has an intermediate CA of it, but lacks the root CA above that"
        return error.verify_message


class Credentials:
    """The files with which one side proves its identity, in one directory.

    A node's directory has ca.crt, node.crt and node.key; a client's ca.crt and, unless it has a token, client.crt and
    client.key.
    """

    def __init__(self, directory: str | os.PathLike[str]) -> None:
        """Load the files. Raises CredentialsError."""
        # Not `pathlib`: loading it would take a command as long as the handshake.
        self.directory = os.fspath(directory)
        # A key alone is enough: it shows which certificate is missing.
        self.kind = NODE if any(os.path.lexists(f"{self.directory}/{NODE}.{end}") for end in ("crt", "key")) else CLIENT
        self._certificate, self._key = (f"{self.directory}/{self.kind}.{ending}" for ending in ("crt", "key"))
        self.is_anonymous = self.kind == CLIENT and not any(map(os.path.exists, (self._certificate, self._key)))
        """There is no certificate: the caller has a token."""
        self._authorities = f"{self.directory}/{CA_FILE}"
        self.dialing = self._context(ssl.PROTOCOL_TLS_CLIENT)
        """For connections that this side opens."""
        self._recognize(self.dialing)
        self.tickets: dict[str, ssl.SSLSession | None] = {}
        """The addresses that a client has connected to with these files, each with its ticket if it has one."""

    @cached_property
    def trusted(self) -> tuple[Certificate, ...]:
        """The certificates of the authorities that are trusted."""
        return tuple(filter(None, map(_certificate, self.dialing.get_ca_certs())))

    @cached_property
    def accepting(self) -> Context:
        """For connections that others open here. A client without a certificate gets through the handshake."""
        context = self._accepting()
        self._recognize(context)
        return context

    def _recognize(self, context: Context) -> None:
        try:
            context.recognize()
        except (ValueError, ssl.SSLError) as error:
            raise CredentialsError(f"{self._authorities} has a certificate that cannot be read: {error}") from error

    def _accepting(self, trusted: str = "") -> Context:
        context = self._context(ssl.PROTOCOL_TLS_SERVER, trusted)
        context.verify_mode = ssl.CERT_OPTIONAL
        return context

    @cached_property
    def certificate(self) -> Certificate:
        """This side's own certificate, as the other side of a connection sees it.

        It comes from a handshake with itself, in memory, which proves that the files work. Raises CredentialsError.
        """
        try:
            # A client's certificate need not serve for accepting, so the dialing side cannot insist on that here.
            found = self._shown_to(self.accepting, verifies=self.kind == NODE)
            assert found.identity is not None, "`identity` raises if the certificate has no owner"
        except TlsError as error:
            raise CredentialsError(self._why_unusable(error)) from error
        return found

    def _why_unusable(self, error: TlsError) -> str:
        """Explain the failure of the handshake with itself."""
        if self.missing_root:
            return self.missing_root
        cause = error.__cause__
        if not isinstance(cause, ssl.SSLCertVerificationError):
            return f"{self._certificate} cannot be used: {error.reason}"
        why = error.reason.partition(": ")[2]
        # Newer versions of OpenSSL also report an unknown issuer for a malformed certificate, which has no `issuer`.
        if cause.verify_code not in _UNKNOWN_ISSUER or not self.issuer:
            return f"{self._certificate} cannot be used: {why}"
        return (
            f"{self._certificate} was issued by {self.issuer}, which {self._authorities} does not trust: {why}"
            f"{self.missing_link}"
        )

    @cached_property
    def issuer(self) -> str:
        """The authority that signed this side's certificate, trusted here or not; "" if unknown."""
        try:
            context = self._accepting(self._certificate)
            context.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN
            return self._shown_to(context, verifies=False).issuer
        except TlsError, CredentialsError:
            return ""

    @cached_property
    def missing_link(self) -> str:
        """Advice to append to a refusal if these files lack the issuer's certificate; else ""."""
        own = self._accepting(self._certificate).get_ca_certs() if self.issuer else []
        known = {_name(found["subject"]) for found in (*own, *self.dialing.get_ca_certs())}
        if not self.issuer or self.issuer in known:
            return ""
        return f"; if {self.issuer} is an intermediate CA, add its certificate to {self._certificate}"

    @cached_property
    def missing_root(self) -> str:
        """The cause of every refusal if all trusted CAs are intermediate ones, which OpenSSL does not accept; or ""."""
        found = self.dialing.get_ca_certs()
        if not found or any(each["subject"] == each["issuer"] for each in found):
            return ""
        missing = {_name(each["issuer"]) for each in found} - {_name(each["subject"]) for each in found}
        return (
            f"{self._authorities} has no root CA, only intermediate ones; "
            f"add the certificate of {', '.join(sorted(missing))}, and those above it"
        )

    def _shown_to(self, accepting: Context, *, verifies: bool) -> Certificate:
        """Return the certificate that this side shows when it dials. Raises TlsError."""
        dialing = self.dialing
        if not verifies:
            dialing = self._context(ssl.PROTOCOL_TLS_CLIENT)
            dialing.verify_mode = ssl.CERT_NONE
            dialing.marks = self.dialing.marks
        one, other = TlsStream(dialing), TlsStream(accepting)
        other.receive(one.data_to_send())
        one.receive(other.data_to_send())
        other.receive(one.data_to_send())
        assert other.certificate is not None, "a side with a certificate sends it"
        return other.certificate

    @cached_property
    def owner(self) -> Identity | None:
        """The owner named in this side's own certificate; None without one. Raises CredentialsError.

        This reads only the first URI from the file. `certificate` has more, but its handshake would make a command
        6% slower, and importing `cryptography` 47%.
        """
        if self.is_anonymous:
            return None
        uris = _der_uris(self._der)
        if len(uris) != 1:
            raise CredentialsError(f"{self._certificate} has {len(uris)} {SCHEME} URIs instead of one")
        uri = uris[0]
        try:
            return parse_identity(uri)
        except ValueError as error:
            raise CredentialsError(f"{self._certificate} has no valid owner: its URI {uri[:200]!r} {error}") from error

    @cached_property
    def dates(self) -> Certificate | None:
        """This side's own certificate with only its dates, read from the file as `owner` is; None without one."""
        if self.is_anonymous:
            return None
        try:
            begins, ends = _der_dates(self._der)
        except ValueError:
            return None  # A date such as February 30: the nodes judge it.
        return Certificate((), "", "", begins, ends, max(self.dialing.authorities_end.values(), default=math.inf))

    @cached_property
    def _der(self) -> bytes:
        """This side's own certificate, as DER. It is the one with a raft:// URI, and need not be the first."""
        try:
            found = list(map(ssl.PEM_cert_to_DER_cert, _certificates_in(self._certificate))) or [b""]
            return next(filter(_der_uris, found), found[0])
        except ValueError as error:
            raise CredentialsError(f"{self._certificate} is not a PEM file of certificates: {error}") from error

    def _context(self, protocol: ssl._SSLMethod, trusted: str = "") -> Context:
        """Return a new context. `trusted`: a file of trusted certificates to use in place of the authorities'."""
        context = Context(protocol)
        context.check_hostname = False
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        # Some systems prefer a curve with which a handshake takes three times as long.
        context.set_ecdh_curve("prime256v1")
        # `Certificate.check_dates()` checks the dates, so that a refusal can name them and nodes get a grace period.
        context.verify_flags |= ssl.VerifyFlags(_NO_CHECK_TIME)
        context.options |= ssl.Options(_NO_COMPRESSED_CERTIFICATES)
        authorities = trusted or self._authorities
        try:
            context.load_verify_locations(cadata="".join(_certificates_in(authorities)))
        except (ssl.SSLError, ValueError) as error:
            raise CredentialsError(f"{authorities} holds no certificates: {error}") from error
        if not self.is_anonymous:
            _load_pair(context, self._certificate, self._key)
        return context


def _record_end(data: bytes, start: int) -> int:
    """Return where the record at `start` ends. If it is not a record, pass only its header to the library."""
    header = data[start : start + _HEADER_BYTES]
    size = _HEADER_BYTES + int.from_bytes(header[3:])
    return start + (size if header[1:2] == b"\3" and size <= _RECORD_BYTES_MAX else _HEADER_BYTES)


def _read(path: str) -> str:
    """Return a file of certificates, whose comments may have any encoding. Raises CredentialsError."""
    try:
        with open(path, "rb", opener=open_regular) as file:
            data = read_limited(file)
    except OSError as error:
        raise CredentialsError(f"{path} cannot be read: {error.strerror}") from error
    except ValueError as error:
        raise CredentialsError(f"{path} {error}") from error
    if b"-----BEGIN" not in data and (form := _OTHER_FORMS.get(data[:2])):
        raise CredentialsError(f"{path} must be PEM text, not {form}")
    return data.decode("ascii", "replace")


def _certificates_in(path: str, text: str | None = None) -> list[str]:
    """Return the certificates in a file, whose text may be known. Raises CredentialsError."""
    try:
        return pem.certificates(_read(path) if text is None else text)
    except ValueError as error:
        raise CredentialsError(f"{path} cannot be used: {error}") from error


def _load_pair(context: ssl.SSLContext, certificate: str, key: str) -> None:
    """Load a certificate and its key. Raises CredentialsError."""
    texts = _read(certificate), _read(key)
    if not _certificates_in(certificate, texts[0]):
        raise CredentialsError(f"{certificate} holds no complete certificate")
    if not pem.private_key(texts[1]):
        raise CredentialsError(f"{key} holds no complete private key")

    def refuse() -> str:
        raise CredentialsError(f"{key} is password-protected, and a program cannot ask for the password")

    try:
        if reason := exposure(key, os.stat(key)):
            raise CredentialsError(reason)
        pem.load_pair(context, (certificate, key), texts, refuse)
    except pem.WrongKeyError as error:
        raise CredentialsError(f"{key} is not the key of {certificate}") from error
    except (pem.UnusualFileError, ssl.SSLError) as error:
        raise CredentialsError(f"{certificate} and {key} cannot be used: {error}") from error
    except OSError as error:
        # They were readable a moment ago, so they are being replaced.
        raise CredentialsError(f"{certificate} and {key} cannot be read: {error.strerror}") from error


def _certificate(found: ssl._PeerCertRetDictType | None) -> Certificate | None:
    """Convert the result of `SSLObject.getpeercert()`."""
    if not found:
        return None
    names = cast("tuple[tuple[str, str], ...]", found.get("subjectAltName", ()))
    return Certificate(
        uris=tuple(value for kind, value in names if kind == "URI"),
        issuer=_name(found["issuer"]),
        serial=str(found["serialNumber"]),
        not_before=_seconds(str(found["notBefore"])),
        not_after=_seconds(str(found["notAfter"])),
        has_hosts=any(kind in ("DNS", "IP Address") for kind, _ in names),
    )


def _name(found: object) -> str:
    """Return the name of a subject or an issuer, as `SSLObject.getpeercert()` has it."""
    parts = cast("tuple[tuple[tuple[str, str], ...], ...]", found)
    return ", ".join(value for part in parts for _, value in part)


def _seconds(text: str) -> float:
    """Parse a time such as `Jan  5 09:34:43 2018 GMT`. Raises ValueError."""
    try:
        return ssl.cert_time_to_seconds(text)
    except ValueError:
        raise ValueError(f"{text!r} is not a valid date") from None


def _der_elements(der: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the content of each element, without descending into it. Raises ValueError."""
    at = 0
    while at < len(der):
        tag, length = der[at : at + 2]
        at += 2
        if length & 0x80:
            # The other bits count the bytes that hold the length.
            start, at = at, at + (length & 0x7F)
            length = int.from_bytes(der[start:at])
        if at + length > len(der):
            raise ValueError("an element of its DER is cut off")
        yield tag, der[at : at + length]
        at += length


def _der_first(der: bytes) -> bytes:
    """Return the content of the first element. Raises ValueError."""
    for _, content in _der_elements(der):
        return content
    raise ValueError("an element of its DER is missing")


def _der_fields(der: bytes) -> list[tuple[int, bytes]]:
    """Return the signed fields of a certificate, beginning with the serial number. Raises ValueError."""
    return [field for field in _der_elements(_der_first(_der_first(der))) if field[0] != _VERSION]


def _der_uris(der: bytes) -> list[str]:
    """Return the URIs in a certificate that name its owner. Raises ValueError."""
    extensions = dict(_der_fields(der)).get(_EXTENSIONS)
    if extensions is None:
        return []
    for _, extension in _der_elements(_der_first(extensions)):
        identifier, *_critical, (_, value) = _der_elements(extension)
        if identifier == _ALTERNATIVE_NAMES:
            uris = [name.decode("ascii", "replace") for tag, name in _der_elements(_der_first(value)) if tag == _URI]
            return [uri for uri in uris if uri.startswith(SCHEME)]
    return []


def _der_dates(der: bytes) -> tuple[float, float]:
    """Return when a certificate begins and ends. Raises ValueError."""
    _serial, _algorithm, _issuer, (_, validity), *_others = _der_fields(der)
    begins, ends = _der_elements(validity)
    return _der_seconds(*begins), _der_seconds(*ends)


def _der_seconds(tag: int, text: bytes) -> float:
    """Parse YYMMDDhhmmssZ or YYYYMMDDhhmmssZ. Raises ValueError."""
    digits = text.removesuffix(b"Z")
    if tag == _UTC_TIME:
        digits = (b"20" if digits < b"50" else b"19") + digits
    if len(digits) != 14 or not digits.isdigit():
        raise ValueError("a date has an unusual form")
    month, day, hour, minute, second = (int(digits[at : at + 2]) for at in range(4, 14, 2))
    return datetime(int(digits[:4]), month, day, hour, minute, second, tzinfo=UTC).timestamp()


def _date(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%SZ", time.gmtime(seconds))
