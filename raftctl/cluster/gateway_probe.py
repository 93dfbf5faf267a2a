"""Asks the etcd gateways that the nodes list for their health. For `status`, `tls status` and `doctor`."""

import socket
import threading
import time
from collections.abc import Callable, Collection
from typing import Final
lazy import http.client
lazy import ssl
lazy from urllib.parse import urlsplit

from raftctl.cluster.gateway_health import UNHEALTHY, UNKNOWN, UNREACHABLE, Gateway
from raftctl.cluster.gateways import ASK_S, read_metrics
from raftctl.cluster.view import DOWN, HEALTHY, Member, View
from raftnode.config.values import rfc3339
from raftnode.wire.address import is_loopback, parse_address
from raftnode.wire.gateway import (
    CLIENT_END_METRIC,
    DENIED_METRIC,
    HEALTHY_METRIC,
    LEVEL_METRIC,
    RECENT_REFUSALS_METRIC,
    TLS_METRIC,
)
from raftnode.wire.kv import RANGE_LEVEL
from raftnode.wire.revocations import RevocationStatus

ONLY_LOCAL: Final = "it serves only its own machine"


def ask_gateways(
    view: View, authorities: str | None, within_s: float = ASK_S, stopped: Collection[str] = ()
) -> list[Gateway]:
    """Return the gateways of the members, and those of removed nodes that still answer. All are asked at once.

    `authorities` is the file with the cluster's CAs; None: the caller has none. `stopped` has the URLs of the gateways
    that were found stopped on this machine.
    """
    members, urls = {m.id: m for m in view.members}, view.gateway_urls
    current = {url for node, url in urls.items() if node in members}
    former = {url: node for node, url in sorted(urls.items()) if url not in current}
    found = {
        node: Gateway(node, members[node].name if node in members else "", url, UNREACHABLE, "no answer in time")
        for node, url in sorted(urls.items())
        if node in members or former.get(url) == node
    }

    def ask(node: int) -> None:
        if serves_only_its_machine(view, urls[node]):
            found[node] = found[node]._replace(state=UNKNOWN, reason=ONLY_LOCAL)
        else:
            found[node] = _ask(found[node], authorities, view.leader.level if view.leader else 1)

    def dial(node: int) -> None:
        if _accepts_connections(members[node].address):
            hidden.discard(node)

    until = time.monotonic() + within_s
    hidden = {m.id for m in view.members if m.id in found and _runs_out_of_reach(m)}
    # An endpoint may be only another name for a member, whose own address was then not awaited.
    dials = {node: _start(dial, node) for node in sorted(hidden) if members[node].answered_at}
    for thread in [_start(ask, node) for node in found]:
        thread.join(max(0.0, until - time.monotonic()))
    gateways = []
    for node, gateway in found.items():
        if gateway.is_silent and node in dials:
            dials[node].join(max(0.0, until - time.monotonic()))
        if gateway.is_silent and gateway.member and gateway.url in stopped:
            gateways.append(gateway._replace(state=DOWN, reason="it is not running"))
        elif gateway.is_silent and node in hidden:
            reason = "neither it nor its member's own address can be reached from here"
            gateways.append(gateway._replace(state=UNKNOWN, reason=reason))
        elif gateway.member or gateway.answers:
            gateways.append(gateway)
    return gateways


def serves_only_its_machine(view: View, url: str) -> bool:
    """Return whether a gateway's URL is on loopback, although the members are on other machines."""
    return _is_loopback(url) and not all(_is_loopback(f"//{m.address}") for m in view.members)


def _start(task: Callable[[int], None], node: int) -> threading.Thread:
    # A daemon thread, because neither a name lookup nor a trickling answer may delay the command's end.
    thread = threading.Thread(target=task, args=(node,), daemon=True)
    thread.start()
    return thread


def _accepts_connections(address: str) -> bool:
    try:
        socket.create_connection(parse_address(address), ASK_S).close()
    except OSError, ValueError:
        return False
    return True


def _runs_out_of_reach(member: Member) -> bool:
    """Return whether a member runs, but has not answered at its own address. Its gateway may be as hard to reach."""
    if member.status is not None:
        return bool(member.answered_at)
    return member.is_unforwarded or (member.up and (member.is_unreached or member.is_closed))


def _is_loopback(url: str) -> bool:
    try:
        return is_loopback(urlsplit(url).hostname or "")
    except ValueError:
        return False


def _ask(gateway: Gateway, authorities: str | None, level: int) -> Gateway:
    if authorities is None and gateway.url.startswith("https://"):
        return gateway._replace(state=UNKNOWN, reason="it uses TLS, and this command has no credentials")
    try:
        samples = read_metrics(gateway.url, authorities)
        ends = (sample for sample in samples if sample.name == CLIENT_END_METRIC)
        ending = tuple((end.labels["kind"], end.labels["client"], rfc3339(end.value)) for end in ends)
        tls = next((sample.labels for sample in samples if sample.name == TLS_METRIC), {})
        access = tls["access"] if tls else None
        digests = RevocationStatus(tls["shared"], tls["revocations"], tls["tokens"]) if "shared" in tls else None
        refusals = tuple((s.labels["limit"], int(s.value)) for s in samples if s.name == RECENT_REFUSALS_METRIC)
    except ConnectionRefusedError:
        return gateway._replace(state=DOWN, reason="nothing listens there, or a firewall rejects the connection")
    except (ssl.SSLError, ValueError, LookupError, OverflowError, http.client.HTTPException) as error:
        return gateway._replace(reason=str(error)[:200], is_reached=True)
    except OSError as error:
        return gateway._replace(reason=str(error)[:200])
    gateway = gateway._replace(is_reached=True)
    healthy = next((sample.value for sample in samples if sample.name == HEALTHY_METRIC), None)
    if healthy is None:
        return gateway._replace(state=DOWN, reason="another program answers there")
    state, reason = (HEALTHY, "") if healthy else (UNHEALTHY, "it reaches no leader, or is still copying the store")
    if any(sample.value for sample in samples if sample.name == DENIED_METRIC):
        state, reason, gateway = UNHEALTHY, "the nodes refuse its certificate", gateway._replace(is_denied=True)
    if next((sample.value for sample in samples if sample.name == LEVEL_METRIC), RANGE_LEVEL) < level:
        state, reason = UNHEALTHY, f"its version is too old for feature level {level}: upgrade and restart it"
    return gateway._replace(
        state=state, reason=reason, ending=ending, access=access, refusals=refusals, revocations=digests
    )
