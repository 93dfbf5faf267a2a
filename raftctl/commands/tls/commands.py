"""raftctl tls node, gateway, client and renew: make certificates."""

import ipaddress
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import CLUSTER_FILE
from raftctl.commands.tls.issued import (
    DIRECTORY,
    DRY_RUN,
    check_new_client,
    find_pki,
    issue,
    say_what_still_works,
)
from raftctl.commands.tls.rights import PREFIX, READ, ROLE, WRITE, RightOptions, client_identity, with_present_rights
from raftctl.deploy.tls_install import INSTALL, USER, installing
from raftctl.deploy.tls_places import find_places, learn_revocations, own_cluster_file
from raftctl.pki.rules import CLIENT_DAYS, NODE_DAYS, certificate_host, lifetime_days
from raftnode.cli_common.advice import advise, raftctl
from raftnode.cli_common.errors import NotFound, RefusedError, UsageError
from raftnode.cli_common.text import did_you_mean, nearest
from raftnode.command_line.command import Arg, Opt
from raftnode.wire.address import parse_node_name
from raftnode.wire.gateway import GATEWAY_SUFFIX, gateway_identity
from raftnode.wire.identity import NODE, Identity
from raftnode.wire.tls import Certificate
lazy from raftctl.commands.tls.narrowing import replace_rights
lazy from raftctl.pki.directory import Pki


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
    issue(ctx, authority, wanted, cluster_file, installs=install_)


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
    issue(ctx, authority, wanted, cluster_file, gateways=gateways, installs=install_)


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


@command("tls client", connects=True)
def client(
    ctx: CommandContext,
    name: Annotated[str, Arg("NAME", "The person or program, as the nodes' events name it.")],
    *,
    role: Annotated[tuple[str, ...], ROLE] = (),
    read: Annotated[tuple[str, ...], READ] = (),
    write: Annotated[tuple[str, ...], WRITE] = (),
    prefix: Annotated[tuple[str, ...], PREFIX] = (),
    days: Annotated[int, Opt("--days", "How long the certificate is valid.", "N", bounds=(1, 3650))] = CLIENT_DAYS,
    replace: Annotated[bool, Opt("--replace", "Change its rights, and revoke what has more.")] = False,
    keep_rights: Annotated[bool, Opt("--keep-rights", "With --replace, only add rights, and revoke nothing.")] = False,
    offline: Annotated[bool, Opt("--offline", "Only write the CA's directory, and ask no node.")] = False,
    cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml",
    pki: Annotated[str | None, DIRECTORY] = None,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Issue a certificate for a client, in the subdirectory NAME of --pki.

    Nothing has to be copied to the nodes. --read and --write grant some keys, and need no role. The roles are:

    - monitor: Read the status, the events and the list of clients.
    - reader: Read all keys.
    - writer: Read and write all keys.
    - operator: Read the status, change members and take snapshots, but see no data.
    - backup: Read the status, and copy the log and the snapshots.
    - admin: Everything.

    --replace revokes each certificate and token of this name that has a right that the new certificate lacks, if the
    CA's directory or the recent clients show it. It then has the exit codes of `raftctl tls revoke`.

    Example: raftctl tls client billing --read config/ --write billing/ -f demo
    """
    authority = find_pki(cluster_file, pki)
    identity = client_identity(ctx, authority.cluster, name, RightOptions(role, prefix, read, write))
    if replace and not keep_rights:
        replace_rights(ctx, authority, identity, days)
    else:
        silence = learn_revocations(ctx, authority, cluster_file)
        identity = with_present_rights(authority, identity) if keep_rights else identity
        issue(ctx, authority, [(identity, days)], cluster_file, silence=silence)
    if not dry_run:
        say_what_still_works(ctx, authority, identity)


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
    """Renew certificates, with the same names and rights, and new keys.

    The old certificates stay valid until they expire, unless you revoke them. A client whose certificate is revoked is
    refused. If a certificate is damaged, the others are still renewed, and the exit code is 3.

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
    silence = learn_revocations(ctx, authority, cluster_file)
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
    for name in names:
        if name in current and name not in servers and authority.is_revoked(current[name]):
            check_new_client(authority, name, needs_directory=False)
            raise RefusedError(
                f"the certificate of {name} is revoked, so it is not renewed",
                "somebody did that on purpose, perhaps to take rights away; nothing was renewed",
                "ask why; then issue one with the rights that it should have: "
                + raftctl("tls client", name, "--role", "ROLE", "--replace", *authority.option),
                code="E_REVOKED",
            )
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
        issue(ctx, authority, wanted, cluster_file, gateways=renewed, renews=True, installs=install_, silence=silence)
    if damage is not None:
        raise damage


def _name_absent_clients(ctx: CommandContext, authority: Pki) -> None:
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


def _without_member(ctx: CommandContext, authority: Pki, chosen: Sequence[Certificate], cluster_file: str) -> list[str]:
    """Return the names of the chosen nodes and gateways without a member. The list is empty if no node answers."""
    node_of = {name: name.removesuffix(GATEWAY_SUFFIX) for name in authority.gateways}
    nodes = [c.identity.name for c in chosen if c.identity.kind == NODE or c.identity.name in node_of]
    places = find_places(ctx, authority, own_cluster_file(ctx, authority, cluster_file)) if nodes else None
    return (
        []
        if places is None or places.silent
        else [name for name in nodes if node_of.get(name, name) not in places.found]
    )
