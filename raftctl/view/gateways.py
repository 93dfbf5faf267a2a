"""What the store and the gateways themselves say about the gateways."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar
from urllib.parse import urlsplit

from raftctl.cluster import Cluster
from raftnode.cli_common.errors import CommandError
from raftnode.client.keys.paging import Paginator
from raftnode.client.keys.reading import expect
from raftnode.wire import kv
from raftnode.wire.client import Consistency, GetCaller, Read, TlsStatus
from raftnode.wire.gateway import LEASE, MARK, MEMBER, TLS_METRIC
from raftnode.wire.identity import Identity, Right, parse_identity

if TYPE_CHECKING:
    from prometheus_client.samples import Sample

ASK_S: Final = 2.0
METRICS_BYTES_MAX: Final = 1 << 20
REAP_S: Final = 1.0
"""A running gateway deletes the keys of an ended lease within this time."""
CHECKED_MAX: Final = 100

R = TypeVar("R")


def gateway_urls(cluster: Cluster, address: str) -> dict[bytes, str] | None:
    """Return the URL of each gateway that has ever run, by its key; None if the node at `address` does not say."""
    try:
        if not _may_read(cluster, address):
            return None
        return {item.key: item.value.decode(errors="replace") for item in _listed(cluster, address, MEMBER)}
    except CommandError:
        return None


def waiting_key(cluster: Cluster, leader: str) -> bytes | None:
    """Return a key whose lease has ended and that no gateway deletes; None if there is none, or it is not known."""
    try:
        marks = list(_listed(cluster, leader, MARK)) if _may_read(cluster, leader) else []
        leases = {item.key.removeprefix(LEASE) for item in _listed(cluster, leader, LEASE)} if marks else set()
        parts = ((*mark.key.removeprefix(MARK).partition(b"/"), mark.mod_revision) for mark in marks)
        ended = [(key, revision) for lease, _, key, revision in parts if lease not in leases]
        if ended:
            cluster.pause(REAP_S)
        for key, revision in ended[:CHECKED_MAX]:
            found = _read(cluster, leader, kv.Get(key))
            if isinstance(found, kv.GetResult) and found.item is not None and found.item.mod_revision == revision:
                return key
    except CommandError:
        # The other checks report a leader that does not answer.
        return None
    return None


def _may_read(cluster: Cluster, address: str) -> bool:
    """Return whether the caller may read all keys. A refused read would add an event to the node's history."""
    if not cluster.uses_tls or not (uri := cluster.call_any(GetCaller(0), address).uri):
        return True
    identity = parse_identity(uri)
    return Right.READ in identity.rights and not identity.prefixes


def _read(cluster: Cluster, address: str, query: kv.KvQuery) -> kv.KvResult:
    return kv.decode_result(cluster.call_any(Read(0, kv.encode(query), Consistency.LOCAL), address).result)


def _listed(cluster: Cluster, address: str, prefix: bytes) -> Iterator[kv.KeyValue]:
    async def read(query: kv.KvQuery, expected: type[R]) -> R:
        return expect(cluster.call_any(Read(0, kv.encode(query), Consistency.LOCAL), address).result, expected)

    pages = Paginator(read, kv.List(prefix))
    while items := cluster.run(pages.next()):
        yield from items


def ask_tls(url: str, identity: Identity, authorities: Path) -> TlsStatus | None:
    """Return which TLS files the gateway at `url` uses; None if it does not answer, or is not `identity`.

    Raises ConnectionRefusedError if it is not running.
    """
    import http.client

    if url.startswith("http://"):
        return TlsStatus("off")
    try:
        labels = next((s.labels for s in read_metrics(url, str(authorities), identity) if s.name == TLS_METRIC), None)
    except ConnectionRefusedError:
        raise
    except (OSError, ValueError, http.client.HTTPException):
        return None
    if labels is None:
        return None
    return TlsStatus("required", access=labels["access"], serial=labels["serial"], trusted=labels["trusted"].split())


def read_metrics(url: str, authorities: str | None, identity: Identity | None = None) -> list["Sample"]:
    """Return the metrics at a gateway's URL; none if it is not `identity`. No credentials are sent.

    Raises OSError, ValueError or HTTPException.
    """
    import http.client
    import ssl

    from prometheus_client.parser import text_string_to_metric_families

    if url.startswith("http://"):
        connection = http.client.HTTPConnection(urlsplit(url).netloc, timeout=ASK_S)
    else:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(authorities)
        connection = http.client.HTTPSConnection(urlsplit(url).netloc, timeout=ASK_S, context=context)
    with closing(connection):
        connection.connect()
        shown = connection.sock.getpeercert() if isinstance(connection.sock, ssl.SSLSocket) else None
        if identity and ("URI", identity.uri) not in (shown or {}).get("subjectAltName", ()):
            return []
        connection.request("GET", "/metrics")
        with connection.getresponse() as response:
            text = response.read(METRICS_BYTES_MAX).decode() if response.status == http.client.OK else ""
    return [sample for family in text_string_to_metric_families(text) for sample in family.samples]
