"""Shared by the commands that make certificates and tokens."""

import os
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raftctl.cli.command import Opt
from raftctl.cli.context import CommandContext
from raftctl.deploy.state import CLUSTER_FILE, State, load_state
from raftctl.deploy.tls_install import install
from raftctl.deploy.tls_places import find_places, learn_revocations, own_cluster_file
from raftctl.output.report import Column, Report
from raftctl.output.rights import grants, rights_record
from raftctl.pki import open_pki, pki_beside
from raftctl.pki.rules import certificate_host
from raftctl.recovery.rescue import HOST
from raftnode.cli_common.advice import advise_shell, raftctl
from raftnode.cli_common.errors import RefusedError, UsageError
from raftnode.cli_common.text import quote
from raftnode.config.values import rfc3339
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.identity import CLIENT, NODE, Identity
from raftnode.wire.tls import Certificate

if TYPE_CHECKING:
    from raftctl.pki.directory import Pki

DIRECTORY: Final = Opt("--pki", "The CA's directory.", "DIR", default_text="pki next to the cluster file")
DRY_RUN: Final = Opt("--dry-run", "Show what would be done, and do nothing.")


def find_pki(cluster_file: str, directory: str | None) -> "Pki":
    """Return the authority in `directory`, or else the one beside the cluster file. Raises CommandError."""
    if not directory and not cluster_file:
        # The working directory may have another cluster's CA.
        raise UsageError("--cluster-file is empty", "a shell variable may be unset", "give the file or its directory")
    directory = directory or pki_beside(cluster_file)
    own = Path(directory).resolve()
    state = State()
    if own.name == "pki":
        state = load_state(own.with_name(CLUSTER_FILE))
    return open_pki(directory, lambda: state.lost_authorities)


def issue(
    ctx: CommandContext,
    pki: "Pki",
    wanted: Sequence[tuple[Identity, int]],
    cluster_file: str,
    *,
    gateways: Mapping[str, Sequence[str]] | None = None,
    renews: bool = False,
    replaces: bool = False,
    installs: bool = False,
    dry_run: bool = False,
) -> None:
    """Issue a certificate for each identity and number of days, print them all, and say what to copy where.

    A holder keeps a valid certificate, unless the command `renews` it, or `replaces` a client's with other rights.
    `gateways` has further hosts for the holders that are or become gateways. Raises CommandError.
    """
    gateways = gateways or {}
    nodes = [identity.name for identity, _ in wanted if identity.kind == NODE]
    # `tls renew` has asked before it chose the holders.
    silence = "" if renews else learn_revocations(ctx, pki, cluster_file)
    hosts = _hosts(ctx, pki, nodes, gateways, cluster_file) if gateways or (nodes and not dry_run) else {}
    with nullcontext() if dry_run else pki.changing():
        current = pki.current
        for identity, _ in wanted:
            _check(pki, identity, current.get(identity.name), replaces=replaces)
        former = {identity.name: current.get(identity.name) for identity, _ in wanted}
        new = [
            (identity, days)
            for identity, days in wanted
            if renews
            or (found := former[identity.name]) is None
            or found.identity != identity
            or not pki.is_usable(found)
            or (identity.name in gateways and not set(hosts[identity.name]) <= set(pki.hosts_of(identity.name)))
        ]
        if new and dry_run:
            pki.check_can_sign()
        elif new:
            signer = pki.signer
            for identity, days in new:
                current[identity.name] = pki.issue(identity, days, signer, *hosts.get(identity.name, ()))
    names = [identity.name for identity, _ in new]
    if silence and (kept := [name for name in former if name not in names]):
        ctx.note(f"only {pki.access_file} was checked for a revocation of {', '.join(kept)}: {silence}")
    for name in names:
        if (old := former[name]) is not None and pki.is_revoked(old):
            ctx.note(
                f"warning: somebody revoked the certificate of {name} on purpose, and a new one undoes that; before "
                f"you copy it, find out why, and check that {name} should have access and its machine can be trusted"
            )
    schema = ctx.command.path.replace(" ", ".")
    if dry_run:
        would = f"would issue certificates for {', '.join(names)}" if names else "all certificates exist already"
        record, line = ctx.changed(bool(names), would=would)
        ctx.output.emit(Report(schema, {**record, "names": names}, line, names=names))
        return
    ctx.output.emit(_issued_report(ctx, schema, pki, [current[identity.name] for identity, _ in wanted], names))
    # A new node gets its first certificate when its machine is set up.
    servers = [*nodes, *gateways]
    if not installs:
        _say_what_to_copy(ctx, pki, [*(name for name in nodes if former[name] is not None), *gateways], cluster_file)
    for name in former:
        if name not in servers:
            say_whose(ctx, name, pki.directory / name)
    if installs and servers:
        install(ctx, pki, cluster_file, servers)
    for name in names if replaces else ():
        if (old := former[name]) is not None:
            revoke = raftctl("tls revoke", old.serial, *pki.option)
            ctx.note(f"the old certificate expires on {rfc3339(old.not_after)[:10]}; to revoke it now: " + revoke)


def _hosts(
    ctx: CommandContext, pki: "Pki", nodes: Sequence[str], gateways: Mapping[str, Sequence[str]], cluster_file: str
) -> dict[str, list[str]]:
    """Return the hosts for the certificates: from the members' addresses, the cluster file or the old ones."""
    places = find_places(ctx, pki, own_cluster_file(ctx, pki, cluster_file))
    hosts = {name: pki.hosts_of(name) if (host := places.place(name).host) == HOST else [host] for name in nodes}
    for name, further in gateways.items():
        node = places.place(name.removesuffix(GATEWAY_SUFFIX))
        own = [] if node.host == HOST else [certificate_host(node.host)]
        if not own and further:
            ctx.note(f"warning: no address is known for {node.name}; repeat this when it is, to add its host")
        hosts[name] = list(dict.fromkeys((*own, *pki.hosts_of(name), *further)))
        if not hosts[name]:
            raise UsageError(
                f"no address is known for {node.name}",
                "it is neither a member nor in the cluster file, and a gateway's certificate must name its host",
                "correct the name, name the cluster with -f or -e, or give --host",
            )
    if unknown := [name for name, found in hosts.items() if not found]:
        ctx.note(
            f"warning: no address is known for {', '.join(unknown)}, so a new certificate names no host; only other "
            "TLS clients need that: add the node to the cluster file, then renew its certificate"
        )
    return hosts


def _say_what_to_copy(ctx: CommandContext, pki: "Pki", names: Sequence[str], cluster_file: str) -> None:
    """Say what to copy, even for certificates that already existed: the copying may have failed before."""
    nodes = {name: pki.directory / name for name in names}
    if nodes:
        places = find_places(ctx, pki, own_cluster_file(ctx, pki, cluster_file))
        if not places.silent and (non_members := [name for name in nodes if name not in places.servers]):
            ctx.note(
                f"warning: not a member: {', '.join(non_members)}; a node's certificate gives full access, so copy it "
                "only to a machine that will join"
            )
        ctx.note(
            "copy them to the nodes; nodes that already use TLS load them without a restart:", *places.copy(nodes, "*")
        )


def say_whose(ctx: CommandContext, name: str, directory: Path) -> None:
    """Say how a client uses its directory of credentials."""
    export = f"export RAFTCTL_CREDENTIALS={quote(os.path.abspath(directory))}"
    ctx.note(advise_shell(f"give that directory only to {name}", export))


def check_new_client(pki: "Pki", name: str, *, needs_directory: bool = True) -> None:
    """Raise CommandError if a client with this name cannot get a certificate or a token."""
    if pki.revokes_name(name):
        raise RefusedError(
            f"{name} was revoked",
            "the nodes refuse every client of this name, for good",
            "somebody did that on purpose: ask why; then give another name",
            code="E_REVOKED",
        )
    if needs_directory:
        pki.check_name(name)


def _check(pki: "Pki", identity: Identity, current: Certificate | None, *, replaces: bool) -> None:
    """Raise CommandError if this identity cannot get a certificate, or `current` has a different identity."""
    name = identity.name
    if identity.kind == CLIENT:
        check_new_client(pki, name, needs_directory=current is None)
    elif current is None:
        pki.check_name(name)
    if current is None or current.identity == identity:
        return
    is_client = identity.kind == CLIENT == current.identity.kind and name not in pki.gateways
    if not (is_client and replaces):
        raise RefusedError(
            f"{name} already has a different certificate",
            f"it is for {grants(current.identity)}, not for {grants(identity)}",
            "give another name" + (", or --replace to change its rights" if is_client else ""),
            code="E_EXISTS",
        )


def certificate_record(certificate: Certificate) -> dict[str, object]:
    """Return a certificate as JSON."""
    identity = certificate.identity
    return {
        "name": identity.name,
        "kind": identity.kind,
        "uri": identity.uri,
        **rights_record(identity),
        "serial": certificate.serial,
        "issuer": certificate.issuer,
        "from": rfc3339(certificate.not_before),
        "until": rfc3339(certificate.not_after),
    }


COLUMNS: Final = (*map(Column, ("NAME", "MAY", "UNTIL", "NEW", "DIRECTORY")), Column("SERIAL", wide=True))


def _issued_report(
    ctx: CommandContext, schema: str, pki: "Pki", found: Sequence[Certificate], new: Sequence[str]
) -> Report:
    """Return the report of the certificates `found`, of which those of the holders `new` were just issued."""
    names = [certificate.identity.name for certificate in found]
    records, rows = [], []
    for name, certificate in zip(names, found, strict=True):
        directory, until = str(pki.directory / name), rfc3339(certificate.not_after)[:10]
        records.append(certificate_record(certificate) | {"changed": name in new, "directory": directory})
        is_new = "yes" if name in new else "no"
        rows.append([name, grants(certificate.identity), until, is_new, directory, certificate.serial])
    record, line = ctx.changed(bool(new), certificates=records)
    return Report(schema, record, line, COLUMNS, rows, "certificates", "tls.certificate", names)
