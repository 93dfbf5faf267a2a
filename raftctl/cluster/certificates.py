"""Finds problems of certificates, tokens and TLS settings in the nodes' status."""

import time
from collections.abc import Iterable, Iterator
from typing import Any, Final

from raftctl.cluster.problems import Problem
from raftctl.output.text import escape_text
from raftnode.cli_common.advice import raftctl
from raftnode.config.values import rfc3339
from raftnode.wire.client import NodeStatus, TlsStatus

SOON_DAYS: Final = 14
"""A cluster is degraded when a node's certificate ends within this time, if the node does not say when to renew it."""

AUTHORITY_SOON_DAYS: Final = 30
"""The same for its authority, which takes longer to replace: every node and client needs new files, twice."""

ROTATE: Final = raftctl("tls init --rotate trust")
"""The first step in replacing the authority."""


def certificate_problems(statuses: Iterable[NodeStatus], now: float | None = None) -> Iterator[Problem]:
    """Give the nodes whose certificates or authorities end soon or have ended, with the dates. `now`: None means now.

    A certificate that ends with its authority is left out, because a new one would not last longer.
    """
    now = time.time() if now is None else now
    today, soon, authority_soon = (rfc3339(now + days * 86400) for days in (0, SOON_DAYS, AUTHORITY_SOON_DAYS))
    authorities: dict[str, list[str]] = {}
    for status in statuses:
        if (tls := status.tls) is None:
            continue
        name, until = escape_text(status.node_name), escape_text(tls.until)
        # Times in this form can be compared as text.
        if tls.authority_until and tls.authority_until <= authority_soon:
            authorities.setdefault(escape_text(tls.authority_until), []).append(name)
        is_due = tls.renew_at <= today if tls.renew_at else until <= soon
        if until and is_due and tls.until != tls.authority_until:
            code, verb = _expiry(until, today)
            fact, renew = f"{name}'s certificate {verb} on {until[:10]}", raftctl("tls renew", status.node_name)
            yield Problem(f"certificate.{code}", status.node_name, fact, "issue a new one", renew)
    for until, names in authorities.items():
        code, verb = _expiry(until, today)
        fact = f"the CA certificate of {', '.join(names)} {verb} on {until[:10]}"
        advice = "replace it: " + ROTATE + " (see ROTATE THE CA in raft-operations(7))"
        yield Problem(f"authority.{code}", "", fact, advice)


def _expiry(until: str, today: str) -> tuple[str, str]:
    """Return the last word of the problem's code, and the verb of its text."""
    return ("ended", "expired") if until <= today else ("ends", "expires")


def reload_problems(statuses: Iterable[NodeStatus]) -> Iterator[Problem]:
    """Give the nodes that cannot use their new settings or TLS files, with the reason and what to do."""
    for status in statuses:
        for failure in status.reload_failures:
            name = escape_text(status.node_name)
            text = f"{name} still uses its previous settings or TLS files: {escape_text(failure)}"
            yield Problem("reload.failed", status.node_name, text, cause=escape_text(failure))


def inherited_problem(statuses: Iterable[NodeStatus]) -> str:
    """Return the warning about nodes that run without TLS only because 0.1.0 did; empty: there are none.

    This does not make a cluster degraded, because after an upgrade, scripts would then wait in vain for a healthy one.
    """
    names = ", ".join(escape_text(s.node_name) for s in statuses if s.tls is not None and s.tls.inherited)
    return names and (
        f"{names}: anyone who can reach the port can read and change all data, as with version 0.1.0; to fix that, see "
        "MOVE A RUNNING CLUSTER TO TLS in raft-operations(7)"
    )


def client_problems(
    statuses: Iterable[NodeStatus], now: float | None = None, of_gateways: Iterable[tuple[str, str, str]] = ()
) -> Iterator[Problem]:
    """Give the recent clients whose certificates or tokens end soon or have ended. `now`: None means the current time.

    They do not make a cluster degraded, because it works, and some of the clients may no longer be used.
    `of_gateways` adds the gateways' clients, in the form of `Gateway.ending`.
    """
    today = rfc3339(time.time() if now is None else now)
    certificates: dict[str, str] = {}
    tokens: dict[str, str] = {}
    for status in statuses:
        if status.tls is not None:
            for found, said in ((certificates, status.tls.ending_certificates), (tokens, status.tls.ending_tokens)):
                # The newest certificate counts: some nodes may have seen only an older one.
                found |= {name: max(until, found.get(name, "")) for name, until in said.items()}
    for kind, name, until in of_gateways:
        found = tokens if kind == "token" else certificates
        found[name] = max(until, found.get(name, ""))
    for kind, ending in (("certificate", certificates), ("token", tokens)):
        for name, until in sorted(ending.items(), key=lambda item: item[1]):
            (code, verb), shown = _expiry(until, today), escape_text(name)
            token = raftctl("tls token", name, "--role", "ROLE", "--file", "FILE")
            make = raftctl("tls renew", name) if kind == "certificate" else token
            fact = f"the {kind} of client {shown} {verb} on {escape_text(until[:10])}"
            yield Problem(f"client.{kind}-{code}", name, fact, "issue a new one", make)


def tls_record(tls: TlsStatus | None) -> dict[str, Any] | None:
    """Return a node's TLS status as JSON; None: it gave none."""
    if tls is None:
        return None
    return {
        "mode": tls.mode,
        "until": tls.until or None,
        "access": tls.access or None,
        "clients": tls.clients,
        "plain_clients": tls.plain_clients,
        "last_plain": tls.last_plain or None,
        "plain_peers": tls.plain_peers,
        "authority_until": tls.authority_until or None,
        "inherited": tls.inherited,
        "ending_certificates": tls.ending_certificates,
        "ending_tokens": tls.ending_tokens,
    }
