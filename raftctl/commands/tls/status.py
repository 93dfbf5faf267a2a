"""raftctl tls status: the use of TLS in a running cluster, or the certificates of an authority."""

import time
from collections.abc import Mapping, Sequence
from typing import Annotated, Any, NamedTuple

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cluster.access import OF_GATEWAYS, KnownAccess, access_problems, differing_nodes, look_at_access
from raftctl.cluster.certificates import certificate_problems, client_problems, reload_problems
from raftctl.cluster.fetch import fetch_view
from raftctl.cluster.gateway_health import Gateway
from raftctl.cluster.gateway_summary import gateways_of
from raftctl.cluster.gateways import ASK_S
from raftctl.cluster.view import View
from raftctl.output.report import Column, Report
from raftctl.output.rights import grants, rights_record
from raftctl.output.text import escape_text
from raftctl.pki import open_pki
from raftnode.command_line.command import Opt
from raftnode.config.values import rfc3339
from raftnode.wire.client import TlsStatus
lazy from raftctl.commands.tls.issued import certificate_record
lazy from raftctl.diagnosis.remedies import ask_remedies
lazy from raftctl.pki.directory import Pki

COLUMNS = (
    *map(Column, ("NAME", "MODE", "UNTIL", "LINKS", "CLIENTS", "PLAIN")),
    Column("LAST PLAIN", is_time=True),
    Column("ACCESS"),
)


@command("tls status", connects=True, from_bundle=True, timeout=2.0)
def status(
    ctx: CommandContext,
    *,
    pki: Annotated[
        str | None, Opt("--pki", "List what the CA in this directory has issued, instead of asking nodes.", "DIR")
    ] = None,
) -> None:
    """Show how each node uses TLS, and who still connects without it.

    - MODE: required, optional (with and without TLS) or off.
    - UNTIL: When the node's certificate expires, or its CA's if that is earlier.
    - LINKS: Whether all connections to other nodes use TLS, or which do not.
    - CLIENTS: How many clients are connected with TLS.
    - PLAIN: How many clients are connected without TLS.
    - LAST PLAIN: When a client last connected without TLS, and from where.
    - ACCESS: The beginning of the SHA-256 of the node's access.toml. It should match the CA's copy on all nodes.

    Warnings go to standard error. In JSON, `gateways` lists the gateways.

    Example: raftctl tls status
    """
    if pki is not None:
        authority = open_pki(pki)
        ctx.output.emit(issued_report(authority, time.time()))
        if warning := authority.access.warning:
            ctx.note(warning)
        if damage := authority.damage():
            raise damage
        return
    with ctx.cluster() as cluster:
        view, now = fetch_view(cluster), cluster.now
        known = look_at_access(cluster, view, ctx.authority)
    view.warn_if_stale(ctx.output.warn)
    gateways = gateways_of(cluster, view, ASK_S)
    ctx.output.emit(nodes_report(view, known, gateways))
    for member in view.members:
        if member.is_unforwarded:
            ctx.note(member.absence)
    statuses = [member.status for member in view.members if member.status is not None]
    problems = [
        *certificate_problems(statuses, now),
        *reload_problems(statuses),
        *access_problems(view, gateways, known),
    ]
    for problem in map(ask_remedies(ctx, view, problems).adapt, problems) if problems else ():
        ctx.note(problem.text)
    for problem in client_problems(statuses, now):
        if problem.subject != ctx.owner:
            ctx.note(problem.text)
    for each in gateways:
        if not each.answers and each.url.startswith("https://"):
            ctx.note(escape_text(f"cannot compare the access.toml of the gateway of {each.member}: {each.reason}"))


def nodes_report(view: View, access: KnownAccess, gateways: Sequence[Gateway] = ()) -> Report:
    """Return how each node uses TLS."""
    names = {member.id: member.name for member in view.members}
    found = {member.id: member.status.tls for member in view.members if member.status is not None}
    differing = differing_nodes(view, access)
    nodes: list[dict[str, Any]] = []
    for member in view.members:
        tls = found.get(member.id)
        known = {"id": member.id, "name": member.name, "answers": member.id in found}
        nodes.append({**known, **_tls_record(tls, names), "access_differs": member.name in differing})
    complete = all(node["mode"] in ("required", "optional") and not is_plain(node) for node in nodes)
    data = {
        "cluster": {"id": view.cluster_id, "name": view.name},
        "complete": complete,
        "nodes": nodes,
        "gateways": _gateway_records(view, gateways, access),
    }
    title = f"cluster {view.name}  {_summary(nodes, complete=complete)}"
    rows = [_row(node) for node in nodes]
    return Report("tls.status", data, title, COLUMNS, rows, "nodes", "tls.node", [node["name"] for node in nodes])


def _gateway_records(view: View, gateways: Sequence[Gateway], access: KnownAccess) -> list[dict[str, Any]]:
    problems = access_problems(view, gateways, access)
    late = {name for problem in problems if problem.code in OF_GATEWAYS for name in problem.members}
    return [
        each.record() | {"answers": each.answers, "access": each.access or None, "access_differs": each.member in late}
        for each in gateways
    ]


def _tls_record(tls: TlsStatus | None, names: Mapping[int, str]) -> dict[str, Any]:
    """Return a node's use of TLS as JSON. If it is not known, every value is None."""
    if tls is None:
        return dict.fromkeys(_tls_record(TlsStatus("off"), names))
    return {
        "mode": tls.mode,
        "until": tls.until or None,
        "plain_links": [names.get(peer, str(peer)) for peer in tls.plain_peers],
        "clients": tls.clients,
        "plain_clients": tls.plain_clients,
        "last_plain": tls.last_plain or None,
        "access": tls.access or None,
        "authority_until": tls.authority_until or None,
        "revocations": tls.revocations and tls.revocations.shared_count,
    }


def _summary(nodes: Sequence[Mapping[str, Any]], *, complete: bool) -> str:
    if complete:
        return "all connections use TLS"
    if any(node["answers"] and (node["mode"] in (None, "off") or is_plain(node)) for node in nodes):
        return "not all connections use TLS"
    silent = ", ".join(node["name"] for node in nodes if not node["answers"])
    return f"no answer from {silent}; all other connections use TLS"


def is_plain(node: Mapping[str, Any]) -> bool:
    """Return whether a node has connections without TLS."""
    return bool(node["plain_links"] or node["plain_clients"])


def _links(node: Mapping[str, Any]) -> str:
    if node["mode"] == "off":
        return "plain"
    return f"plain: {', '.join(node['plain_links'])}" if node["plain_links"] else "tls"


def _row(node: Mapping[str, Any]) -> Sequence[str | None]:
    if node["mode"] is None:
        return [node["name"], *[None] * 7]
    digest = node["access"]
    return [
        node["name"],
        node["mode"],
        node["until"] and node["until"][:10],
        _links(node),
        str(node["clients"]),
        str(node["plain_clients"]),
        node["last_plain"],
        (digest[:8] if digest else "none") + (" (differs)" if node["access_differs"] else ""),
    ]


def issued_report(pki: Pki, now: float) -> Report:
    """Return the list of the CAs, followed by the certificates and tokens, sorted by name."""
    access = pki.access
    current = {found.serial for found in pki.current.values()}
    listed = []
    for found in pki.issued:
        state = "revoked" if pki.is_revoked(found) else "valid" if found.serial in current else "replaced"
        is_trusted = not pki.has_forgotten_ca(found)
        listed.append(_Listed(certificate_record(found), grants(found.identity), found.not_after, state, is_trusted))
    for token in access.tokens:
        name = token.identity.name
        state = "revoked" if access.names(name) or token.serial in access.revoked_serials else "valid"
        record = {"name": name, "kind": "token", **rights_record(token.identity), "serial": token.serial}
        listed.append(_Listed(record, f"{grants(token.identity)} (token)", token.ends_at, state))
    listed.sort(key=lambda each: each.record["name"].lower())
    authorities = [
        _Listed({"name": found.issuer, "kind": "authority", "serial": found.serial}, "sign the others", found.not_after)
        for found in pki.authorities
    ]
    items, rows = [], []
    for each in (*authorities, *listed):
        item = each.item(now)
        items.append(item)
        # The name of a CA begins with that of its cluster.
        name, until = item["name"].rpartition(", ")[2], item["until"] and item["until"][:10]
        rows.append([name, each.may, until, _state(item), item["serial"]])
    data = {"directory": str(pki.directory), "certificates": items}
    columns = [Column(title) for title in ("NAME", "MAY", "UNTIL", "STATE", "SERIAL")]
    names = [item["name"] for item in items]
    return Report("tls.issued", data, "", columns, rows, "certificates", "tls.certificate", names)


class _Listed(NamedTuple):
    """A certificate or token in the CA's directory."""

    record: Mapping[str, Any]
    may: str
    until: float | None
    state: str = "valid"
    is_trusted: bool = True
    """Whether ca.crt still has its CA."""

    def item(self, now: float) -> dict[str, Any]:
        """Return it as JSON."""
        has_expired = self.until is not None and self.until <= now
        state = "expired" if has_expired and self.state != "revoked" else self.state
        until = None if self.until is None else rfc3339(self.until)
        works = self.is_trusted and state in ("valid", "replaced")
        return {**self.record, "until": until, "state": state, "works": works}


def _state(item: Mapping[str, Any]) -> str:
    state: str = item["state"]
    if item["works"]:
        return "replaced, still works" if state == "replaced" else state
    return state if state in ("revoked", "expired") else "CA forgotten"
