"""raftctl tls node, gateway, client, token, renew and revoke: make and revoke certificates and tokens."""

import datetime
import hashlib
import ipaddress
import re
import secrets
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Final

from raftctl.cli.command import Arg, Opt, command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import CLUSTER_FILE
from raftctl.commands.tls.issued import (
    DIRECTORY,
    DRY_RUN,
    PREFIX,
    ROLE,
    check_new_client,
    client_identity,
    find_pki,
    grants,
    issue,
    say_if_literal,
    say_whose,
)
from raftctl.deploy.tls_install import INSTALL, USER, install, install_options, installing
from raftctl.deploy.tls_places import NodeMachine, NodeMachines, find_places, own_caller, own_cluster_file
from raftctl.local.atomic_write import destination, is_standard_output
from raftctl.output.report import Report
from raftctl.pki.rules import CLIENT_DAYS, NODE_DAYS, certificate_host, check_no_lockout, lifetime_days
from raftnode.cli_common.advice import advise, raftctl
from raftnode.cli_common.errors import NotFound, UnknownOutcomeError, UsageError
from raftnode.cli_common.text import did_you_mean, nearest
from raftnode.client.deadline import Deadline
from raftnode.config.access_file import Token, render_revoked, render_token
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.values import rfc3339
from raftnode.wire.address import parse_node_name
from raftnode.wire.gateway import GATEWAY_SUFFIX, gateway_identity
from raftnode.wire.identity import NODE, Caller, Identity, parse_serial
from raftnode.wire.tls import Certificate

if TYPE_CHECKING:
    from raftctl.pki.directory import Pki


@command("tls node", connects=True)
@installing
def node(
    ctx: CommandContext,
    names: Annotated[tuple[str, ...], Arg("NODE", "The nodes' names, as in the cluster file or in raftnode join.")],
    *,
    cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml",
    pki: Annotated[str | None, DIRECTORY] = None,
    days: Annotated[int, Opt("--days", "How long the certificates are valid.", "N", bounds=(1, 3650))] = NODE_DAYS,
    install_: Annotated[bool, INSTALL] = False,
    user: Annotated[str | None, USER] = None,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Issue certificates for nodes, each in a subdirectory of the CA's directory that is named after the node.

    A node that has a valid certificate keeps it. See MAKE CERTIFICATES in raft-operations(7).

    Example: raftctl tls node n1 n2 n3 -f demo/cluster.toml
    """
    _check_names(names)
    authority = find_pki(cluster_file, pki)
    wanted = [(Identity(authority.cluster, NODE, name), days) for name in dict.fromkeys(names)]
    issue(ctx, authority, wanted, cluster_file, installs=install_, dry_run=dry_run)


def _check_names(names: Sequence[str]) -> None:
    for name in names:
        try:
            parse_node_name(name)
        except ValueError as error:
            raise UsageError(
                f"{name!r} is not a valid node name", f"a name {error}", "give its name, such as n1"
            ) from error


@command("tls gateway", connects=True)
@installing
def gateway(
    ctx: CommandContext,
    names: Annotated[tuple[str, ...], Arg("NODE", "The nodes beside which the gateways run.")],
    *,
    host: Annotated[
        tuple[str, ...], Opt("--host", "Another name or IP address that clients use. May be repeated.", "HOST")
    ] = (),
    cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml",
    pki: Annotated[str | None, DIRECTORY] = None,
    days: Annotated[int, Opt("--days", "How long the certificates are valid.", "N", bounds=(1, 3650))] = NODE_DAYS,
    install_: Annotated[bool, INSTALL] = False,
    user: Annotated[str | None, USER] = None,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Issue certificates for etcd gateways, each in the subdirectory NODE-gateway of the CA's directory.

    A certificate names the node's host and all hosts of the previous one. A gateway keeps a valid certificate that has
    these hosts. --install copies the directory to /etc/raftnode-gateway/tls on the node's machine.

    Example: raftctl tls gateway n1 n2 n3 --host etcd.example.org -f demo/cluster.toml
    """
    _check_names([*names, *(name + GATEWAY_SUFFIX for name in names)])
    hosts = list(map(_parse_host, host))
    authority = find_pki(cluster_file, pki)
    wanted = [(gateway_identity(authority.cluster, name), days) for name in dict.fromkeys(names)]
    gateways = {identity.name: hosts for identity, _ in wanted}
    for name in gateways.keys() - authority.gateways:
        authority.check_name(name)
    issue(ctx, authority, wanted, cluster_file, gateways=gateways, installs=install_, dry_run=dry_run)


def _parse_host(text: str) -> str:
    """Return a host as a certificate has it. Raises UsageError."""
    host = certificate_host(text)
    with suppress(ValueError):
        return str(ipaddress.ip_address(host))
    if not re.fullmatch(r"(\*\.)?([A-Za-z0-9_-]{1,63}(\.|$))+", host):
        raise UsageError(
            f"--host cannot be {text!r}",
            "it is neither a DNS name nor an IP address",
            "give a host without a scheme or a port",
        )
    return host


@command("tls client")
def client(
    ctx: CommandContext,
    name: Annotated[str, Arg("NAME", "The name of the person or program, as the nodes' events show it.")],
    *,
    role: Annotated[tuple[str, ...], ROLE] = (),
    prefix: Annotated[tuple[str, ...], PREFIX] = (),
    days: Annotated[int, Opt("--days", "How long the certificate is valid.", "N", bounds=(1, 3650))] = CLIENT_DAYS,
    replace: Annotated[
        bool, Opt("--replace", "Replace the client's certificate if it has other roles or prefixes.")
    ] = False,
    cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml",
    pki: Annotated[str | None, DIRECTORY] = None,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Issue a certificate for a client, in a subdirectory of the CA's directory that is named after the client.

    Nothing has to be copied to the nodes. The roles are:

    - monitor: Read the status, the events and the list of clients.
    - reader: Read keys.
    - writer: Read and write keys.
    - operator: Read the status, change members and take snapshots, but see no data.
    - backup: Read the status, and copy the log and the snapshots.
    - admin: Everything.

    Example: raftctl tls client billing --role writer --prefix billing/ --days 30 -f demo/cluster.toml
    """
    authority = find_pki(cluster_file, pki)
    identity = client_identity(authority.cluster, name, role, prefix)
    say_if_literal(ctx, prefix)
    issue(ctx, authority, [(identity, days)], cluster_file, replaces=replace, dry_run=dry_run)


@command("tls token", connects=True)
@installing
def token(
    ctx: CommandContext,
    name: Annotated[str, Arg("NAME", "The program's name, as the nodes' events show it.")],
    *,
    role: Annotated[tuple[str, ...], ROLE] = (),
    prefix: Annotated[tuple[str, ...], PREFIX] = (),
    days: Annotated[int, Opt("--days", "How long the token is valid.", "N", bounds=(1, 3650))] = CLIENT_DAYS,
    file: Annotated[
        str | None, Opt("--file", "Write the token to this new file, or to standard output for -.", "FILE")
    ] = None,
    cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml",
    pki: Annotated[str | None, DIRECTORY] = None,
    install_: Annotated[bool, INSTALL] = False,
    user: Annotated[str | None, USER] = None,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Issue a token: a secret for a program that cannot use a certificate.

    The token is written only once, by default to NAME/token in the CA's directory. Its SHA-256 and its permissions are
    added to the CA's access.toml; the token is valid on nodes that have a copy of that file.

    To replace a token, issue a second one with --file; both are valid until they expire.

    Example: raftctl tls token ci --role writer --prefix ci/ -f demo/cluster.toml
    """
    authority = find_pki(cluster_file, pki)
    authority.check_exists()
    identity = client_identity("", name, role, prefix)
    say_if_literal(ctx, prefix)
    until = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(days=days)
    place = file or str(authority.directory / name / "token")
    if not dry_run:
        secret = secrets.token_urlsafe(32)
        entry = render_token(Token(identity, hashlib.sha256(secret.encode()).hexdigest(), until))
    with nullcontext() if dry_run else authority.changing():
        check_new_client(authority, name, needs_directory=file is None)
        if not dry_run:
            with (
                authority.token_directory(name)
                if file is None
                else destination(ctx.output, file, replace=False) as write
            ):
                authority.add_access(entry)
                write(f"{secret}\n".encode())
    emit = ctx.output.emit_beside if is_standard_output(place) and not dry_run else ctx.output.emit
    record, line = ctx.changed(
        True,
        f"token for {name}: {grants(identity)}, until {until:%Y-%m-%d}",
        f"would make a token for {name}: {grants(identity)}",
        name=name,
        roles=list(identity.roles),
        until=rfc3339(until.timestamp()),
        file=place,
    )
    emit(Report("tls.token", record, line, names=[name]))
    if dry_run:
        return
    if file is None:
        say_whose(ctx, name, authority.directory / name)
    if install_:
        install(ctx, authority, cluster_file, files=authority.access_file.name)
    else:
        places = find_places(ctx, authority, own_cluster_file(ctx, authority, cluster_file))
        ctx.note("it is valid on the nodes that have the new access.toml:", *places.copy_access(authority))


@command("tls renew", connects=True)
@installing
def renew(
    ctx: CommandContext,
    names: Annotated[tuple[str, ...], Arg("HOLDER", "The nodes, gateways and clients.")] = (),
    *,
    every: Annotated[bool, Opt("--all", "Every member and gateway, and every client that is still valid.")] = False,
    days: Annotated[
        int | None,
        Opt(
            "--days",
            "How long the certificates are valid.",
            "N",
            bounds=(1, 3650),
            default_text="as long as the old ones",
        ),
    ] = None,
    cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml",
    pki: Annotated[str | None, DIRECTORY] = None,
    install_: Annotated[bool, INSTALL] = False,
    user: Annotated[str | None, USER] = None,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Renew certificates, with the same names and roles, and new keys.

    The old certificates stay valid until they expire, unless you revoke them. If a certificate is damaged, the others
    are still renewed, and the exit code is 3.

    Example: raftctl tls renew n1 billing -f demo/cluster.toml
    """
    if every == bool(names):
        raise UsageError(
            "it is not clear which certificates to renew",
            "give either names or --all",
            advise("list the certificates", "tls status --pki DIR"),
        )
    authority = find_pki(cluster_file, pki)
    authority.check_exists()
    current = authority.current
    damage = authority.damage(*names)
    if missing := [name for name in names if name not in current and authority.damage(name) is None]:
        raise NotFound(
            f"{', '.join(missing)} has no certificate",
            f"{authority.directory} has certificates for: {', '.join(current) or 'none'}",
            advise(f"{did_you_mean(nearest(missing[0], current))}issue one", "tls node NAME")
            + ", or "
            + raftctl("tls client NAME"),
        )
    gateways = authority.gateways
    servers = {*gateways, *(name for name, found in current.items() if found.identity.kind == NODE)}
    chosen = [
        found
        for name, found in current.items()
        if name in names
        or (every and not authority.is_revoked(found) and (name in servers or authority.is_valid(found)))
    ]
    if every and (revoked := [name for name, found in current.items() if authority.is_revoked(found)]):
        ctx.note(f"left out, because {'it was' if len(revoked) == 1 else 'they were'} revoked: {', '.join(revoked)}")
    if every and (gone := _without_member(ctx, authority, chosen, cluster_file)):
        chosen = [found for found in chosen if found.identity.name not in gone]
        option = authority.option
        ctx.note(
            f"left out, because no member has that name: {', '.join(gone)}",
            advise("if such a node will join, renew its certificate by name", "tls renew", *gone, *option),
            *(advise(f"if {name} is gone for good, revoke it", "tls revoke", name, *option) for name in gone),
        )
    if every:
        _name_absent_clients(ctx, authority)
    wanted = [(c.identity, days or lifetime_days(c)) for c in chosen]
    if wanted or damage is None:
        renewed = {identity.name: () for identity, _ in wanted if identity.name in gateways}
        issue(ctx, authority, wanted, cluster_file, gateways=renewed, renews=True, installs=install_, dry_run=dry_run)
    if damage is not None:
        raise damage


def _name_absent_clients(ctx: CommandContext, authority: "Pki") -> None:
    """Name the clients whose directories are elsewhere, such as those that a colleague has issued."""
    absent = authority.absent_clients(authority.authority_names)
    clients = [client for client in absent if authority.damage(client.name) is None]
    if clients:
        names = ", ".join(client.name for client in clients)
        ctx.note(
            f"left out, because {authority.directory} does not have their files: {names}",
            "renew them where they were issued, or issue new certificates here:",
            *("  " + authority.client_command(client) for client in clients),
        )


def _without_member(
    ctx: CommandContext, authority: "Pki", chosen: Sequence[Certificate], cluster_file: str
) -> list[str]:
    """Return the names of the chosen nodes and gateways without a member. The list is empty if no node answers."""
    node_of = {name: name.removesuffix(GATEWAY_SUFFIX) for name in authority.gateways}
    nodes = [c.identity.name for c in chosen if c.identity.kind == NODE or c.identity.name in node_of]
    places = find_places(ctx, authority, own_cluster_file(ctx, authority, cluster_file)) if nodes else None
    return (
        []
        if places is None or places.silent
        else [name for name in nodes if node_of.get(name, name) not in places.found]
    )


TLS_POLL_S: Final = 0.5


@command("tls revoke", connects=True, from_file=True, timeout=15.0)
@installing
def revoke(
    ctx: CommandContext,
    which: Annotated[str, Arg("HOLDER|SERIAL", "A client or node, or the serial number of one certificate.")],
    *,
    cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml",
    pki: Annotated[str | None, DIRECTORY] = None,
    install_: Annotated[bool, INSTALL] = False,
    user: Annotated[str | None, USER] = None,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Revoke a client, a node's certificates, or one certificate, in the CA's access.toml.

    If you revoke a client, its name is refused with every certificate and token. If you revoke a node or a gateway, its
    current certificates are refused, and it can get a new one. This takes effect on nodes and gateways that have the
    new access.toml: see REVOKE A CERTIFICATE in raft-operations(7). Clients do not read that file, so they still trust
    the key of a revoked node or gateway.

    Without --install, repeat the command, for a node with the serial number. It exits with 7 and names the nodes if any
    do not confirm the new file in time, because those may still accept the client.

    Example: raftctl tls revoke billing -f demo/cluster.toml
    """
    authority = find_pki(cluster_file, pki)
    authority.check_exists()
    file = own_cluster_file(ctx, authority, cluster_file)
    own = own_caller(ctx, authority)
    with nullcontext() if dry_run else authority.changing():
        access, named = authority.access, _entries(authority, which)
        entries = [
            (key, value)
            for key, value in named
            if not (value in access.revoked_serials if key == "serial" else access.names(value))
        ]
        if install_ and (member := _node_of(authority, named)) is not None:
            _check_not_member(ctx, authority, member, file)
        if own is not None and _revokes(entries, own):
            make = raftctl("tls client NAME --role admin", *authority.option)
            ctx.note(
                f"warning: you are {own.identity.name}: nodes that get the new access.toml refuse you; make other "
                "credentials before you copy it: " + make
            )
        if entries and not dry_run:
            authority.add_access("\n".join(render_revoked(key, value) for key, value in entries))
    if install_ and not dry_run:
        install(ctx, authority, cluster_file, files=authority.access_file.name)
    digest = "" if dry_run else authority.access.digest
    places = None if dry_run else _look(ctx, authority, file, "" if entries else digest)
    node = _node_of(authority, named)
    if entries and node is not None:
        _warn_if_member(ctx, node, places or find_places(ctx, authority, file), cluster_file, pki)
    if places is not None and own is not None and _revokes(named, own):
        # A node that refuses the revoked certificate has the file.
        places.found = {n: replace(p, access=digest) if p.refuses else p for n, p in places.found.items()}
    record, line = ctx.changed(
        bool(entries),
        which if dry_run else f"{which} is revoked",
        file=str(authority.access_file),
        revoked=[{key: value} for key, value in entries],
    )
    if places is not None:
        record["nodes"] = [{"name": name, "has_file": place.has(digest)} for name, place in places.found.items()]
        record["gateways"] = [{"name": name, "has_file": place.has(digest)} for name, place in places.gateways.items()]
    ctx.output.emit(Report("tls.revoke", record, line, names=[value for _, value in entries]))
    if _has_server(authority, named):
        ctx.note("if the key was stolen, clients still trust it: see AFTER A STOLEN NODE KEY in raft-operations(7)")
    pending = None
    if places is not None:
        # Repeating the command with the node's name would also revoke a newer certificate.
        check = ctx.command_line() if node is None else ctx.command_line(which=node.serial)
        pending = _say_where_it_holds(ctx, authority, places, digest, which, check, is_repeated=not entries)
    is_node = any(c.identity.name == which and c.identity.kind == NODE for c in authority.issued)
    if is_node and (damage := authority.damage()):
        raise damage  # the damaged file may be another certificate of this node
    if pending is not None:
        raise pending


def _revokes(entries: Sequence[tuple[str, str]], caller: Caller) -> bool:
    """Return whether these entries of access.toml, each a key and its value, revoke a caller."""
    names = [value.lower() for key, value in entries if key == "name" and caller.identity.kind != NODE]
    return caller.identity.name.lower() in names or ("serial", caller.serial) in entries


def _node_of(authority: "Pki", entries: Sequence[tuple[str, str]]) -> Certificate | None:
    """Return the present certificate of a node, if it is among these entries of access.toml."""
    nodes = (found for found in authority.current.values() if found.identity.kind == NODE)
    return next((found for found in nodes if ("serial", found.serial) in entries), None)


def _has_server(authority: "Pki", entries: Sequence[tuple[str, str]]) -> bool:
    """Return whether these entries of access.toml have a present or former certificate of a node or a gateway."""
    owners = [found.identity for found in authority.issued if ("serial", found.serial) in entries]
    return any(owner.kind == NODE or owner.name in authority.gateways for owner in owners)


def _check_not_member(ctx: CommandContext, authority: "Pki", revoked: Certificate, file: ClusterFile | None) -> None:
    """Raise RefusedError if --install would lock out a member, which may cost the cluster its quorum."""
    name = revoked.identity.name
    if name in find_places(ctx, authority, file).found:
        options = install_options(ctx, authority)
        then = advise("; then revoke the old certificate", "tls revoke", revoked.serial, *options)
        check_no_lockout({name: revoked.serial}, [revoked.serial], options, then)


def _warn_if_member(
    ctx: CommandContext, revoked: Certificate, places: NodeMachines, cluster_file: str, pki: str | None
) -> None:
    """Warn that the others will cut off a member whose present certificate is revoked."""
    name = revoked.identity.name
    if not places.silent and name in places.found:
        where = ["--pki", pki] if pki else []
        where += ["-f", cluster_file] if cluster_file != "cluster.toml" else []
        ctx.note(
            f"warning: {name} is a member: copying the new access.toml to the nodes locks it out; unless you "
            "remove it, first give it a new certificate, with this command and those that it prints: "
            + raftctl("tls renew", name, *where)
        )


def _look(ctx: CommandContext, authority: "Pki", file: ClusterFile | None, digest: str) -> NodeMachines:
    """Return where the nodes are. With `digest`, wait until all of them use the access.toml with this SHA-256."""

    def is_late(place: NodeMachine) -> bool:
        # Without TLS, a node reads no access.toml.
        return place.mode != "off" and place.has(digest) is False

    deadline = Deadline(ctx.timeout)
    places = find_places(ctx, authority, file)
    if digest and (late := [name for name, place in places.servers.items() if is_late(place)]) and ctx.timeout > 1:
        ctx.note(f"waiting up to {ctx.timeout:g} s for the new access.toml on {', '.join(late)}")
    while digest and any(map(is_late, places.servers.values())) and deadline.pause(TLS_POLL_S):
        places = find_places(ctx, authority, file)
    return places


def _say_where_it_holds(
    ctx: CommandContext,
    authority: "Pki",
    places: NodeMachines,
    digest: str,
    which: str,
    check: str,
    *,
    is_repeated: bool,
) -> UnknownOutcomeError | None:
    """Say whether a revocation holds on every node, and if not, how to copy the new access.toml there.

    Return the error if the command was repeated and a node may still not have the revocation. The first run does
    not fail, so that a script can continue and copy the file.
    """
    found = places.servers
    if stopped := [name for name, place in found.items() if place.is_stopped]:
        found = {name: place for name, place in found.items() if name not in stopped}
        if not ctx.option("install_"):
            copies = places.copy(dict.fromkeys(stopped, authority.directory), authority.access_file.name)
            ctx.note(f"not running: {', '.join(stopped)}; copy the new access.toml there before a start:", *copies)
    unprotected = [name for name, place in found.items() if place.mode == "off"]
    silent = [name for name, place in found.items() if place.access is None]
    late = [name for name, place in found.items() if not place.has(digest) and name not in (*unprotected, *silent)]
    if optional := [name for name, place in found.items() if place.mode == "optional"]:
        ctx.note(f"warning: callers without TLS are admitted by {', '.join(optional)}, without authentication")
    admitting = [name for name in found if name in (*unprotected, *silent, *late)]
    if found and not admitting:
        refusing = ", ".join(name for name, place in found.items() if place.refuses)
        holder = "node and running gateway" if places.gateways else "node"
        ctx.note(
            f"the revocation is in effect: the nodes that were asked refuse {which}: {refusing}"
            if places.silent
            else f"the revocation is in effect: every {holder} has the new access.toml"
        )
        return None
    lacking = ", ".join(name for name in admitting if name not in silent)
    said = [f"the revocation is not yet in effect on {lacking}"] if lacking else []
    if silent or not found:
        why = "" if places.silent else " (no answer)"
        said.append(f"it is not known whether the revocation is in effect on {', '.join(silent) or 'the nodes'}{why}")
    again = "then check again: " + check
    is_error = is_repeated and ctx.names_endpoints
    ctx.note(
        f"{'; '.join(said)}; copy the new access.toml there:",
        *places.copy_access(authority, digest),
        *([] if is_error else [again]),
    )
    if not is_error:
        return None
    reasons = [
        f"{', '.join(names)}: {reason}"
        for names, reason in (
            (late, "without the new access.toml"),
            (unprotected, "without TLS, and open to everybody"),
            (silent, "no answer"),
        )
        if names
    ]
    return UnknownOutcomeError(
        f"{which} is revoked, but may still be admitted by {', '.join(admitting) or 'the nodes'}",
        "; ".join(reasons) if not places.silent or any(place.refuses for place in found.values()) else places.silent,
        f"copy {authority.access_file} to them; " + again,
        code="E_NOT_COPIED",
    )


def _entries(authority: "Pki", which: str) -> list[tuple[str, str]]:
    """Return the entries of access.toml that revoke a name or a serial number. Raises NotFound."""
    owned = [c for c in authority.issued if c.identity.name == which]
    clients = {c.identity.name for c in owned if c.identity.kind != NODE}.difference(authority.gateways)
    clients |= {token.identity.name for token in authority.access.tokens}
    if which in clients or authority.access.names(which):
        return [("name", which)]
    if owned:
        return [("serial", c.serial) for c in owned if authority.is_valid(c) or authority.is_revoked(c)]
    if re.fullmatch(r"[0-9A-Fa-f:]{8,60}", which):
        with suppress(ValueError):
            return [("serial", parse_serial(which))]
    if damage := authority.damage():
        raise damage
    # Suggest no similar name: its certificate is probably in use.
    raise NotFound(
        f"there is no client, node or certificate {which!r}",
        f"no certificate in {authority.directory} has this name or serial number",
        advise("see all", "tls status", *authority.option),
    )
