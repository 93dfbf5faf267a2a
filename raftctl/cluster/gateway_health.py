"""Asks the etcd gateways that the nodes list, and finds their problems. For `status`, `tls status` and `doctor`.

None of these makes a cluster degraded, because scripts wait for a healthy cluster before they start its gateways.
"""

import http.client
import socket
import ssl
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from raftctl.cluster.gateways import ASK_S, read_metrics
from raftctl.cluster.problems import Problem
from raftctl.cluster.view import DOWN, HEALTHY, Member, View
from raftctl.output.text import escape_text
from raftnode.cli_common.advice import raftctl
from raftnode.config.values import rfc3339
from raftnode.wire.address import is_loopback, parse_address
from raftnode.wire.gateway import CLIENT_END_METRIC, HEALTHY_METRIC, LEVEL_METRIC, RECENT_REFUSALS_METRIC, TLS_METRIC
from raftnode.wire.kv import RANGE_LEVEL

UNHEALTHY: Final = "unhealthy"
UNREACHABLE: Final = "unreachable"
UNKNOWN: Final = "unknown"
REMOVED: Final = "gateway.removed"
ONLY_LOCAL: Final = "it serves only its own machine"


class Gateway(NamedTuple):
    """One gateway at one moment."""

    member_id: int
    member: str
    """The name of its node; empty: that node was removed."""
    url: str
    state: str
    reason: str = ""
    ending: tuple[tuple[str, str, str], ...] = ()
    """Its clients whose access ends soon: "certificate" or "token", the name, and the end (RFC 3339)."""
    access: str | None = None
    """The SHA-256 of its access.toml, or "" if it has none. None if it did not answer, or serves without TLS."""
    is_reached: bool = False
    """Whether any program has answered at its URL."""
    refusals: tuple[tuple[str, int], ...] = ()
    """Each of its limits, with the number of recent refusals; empty: unknown."""

    @property
    def is_silent(self) -> bool:
        return self.state in (DOWN, UNREACHABLE) and not self.is_reached

    @property
    def answers(self) -> bool:
        return self.state in (HEALTHY, UNHEALTHY)

    def record(self) -> dict[str, Any]:
        """Return the gateway as JSON."""
        ending = [{"kind": kind, "name": name, "until": until} for kind, name, until in self.ending]
        known = {"member_id": self.member_id, "member": self.member or None, "url": self.url, "state": self.state}
        return known | {"reason": self.reason or None, "ending": ending}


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
    except (OSError, ValueError):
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
        access = next((sample.labels["access"] for sample in samples if sample.name == TLS_METRIC), None)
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
    if next((sample.value for sample in samples if sample.name == LEVEL_METRIC), RANGE_LEVEL) < level:
        state, reason = UNHEALTHY, f"its version is too old for feature level {level}: upgrade and restart it"
    return gateway._replace(state=state, reason=reason, ending=ending, access=access, refusals=refusals)


def gateway_problems(gateways: Sequence[Gateway]) -> Iterator[Problem]:
    """Give the gateways that do not serve, and those that still run for a removed node."""
    for each in gateways:
        if not each.member:
            fact = f"the node with id {each.member_id} was removed, but its gateway still runs at {each.url}"
            yield Problem(REMOVED, "", escape_text(fact), "stop it, and revoke its certificate if it has one")
        elif each.state not in (HEALTHY, UNKNOWN):
            fact = escape_text(f"the gateway of {each.member} at {each.url} is {each.state}: {each.reason}")
            problem = Problem(f"gateway.{each.state}", each.member, fact)
            forget = raftctl("member forget-gateway", each.member)
            advice = "start it; or if it was retired" if each.state == DOWN else "if it was retired"
            yield problem if each.answers else problem._replace(advice=advice, command=forget)


def gateway_access_problem(view: View, gateways: Sequence[Gateway], present: str) -> Problem | None:
    """Return the problem that gateways use another access.toml, or None. Such a gateway still counts as up.

    `present` is the result of `present_access()`. Without it, a gateway must have the same file as one of the nodes.
    """
    of_nodes = (member.status.tls for member in view.members if member.status is not None)
    expected = {present} if present else {tls.access for tls in of_nodes if tls is not None and tls.mode != "off"}
    names = tuple(each.member for each in gateways if each.member and each.access not in (None, *expected))
    if not expected or not names:
        return None
    subject = f"the gateway of {names[0]} has" if len(names) == 1 else f"the gateways of {', '.join(names)} have"
    if present:
        fact = f"{subject} not loaded the CA's current access.toml: revoked clients may still be accepted there"
    else:
        fact = f"{subject} another access.toml than the nodes: the older copy may still admit revoked clients"
    advice, command = "see how to copy the CA's file there", raftctl("tls gateway", *names)
    return Problem("gateway.access-differs", "", escape_text(fact), advice, command, members=names)
