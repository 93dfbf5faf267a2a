"""Shared by the commands that make certificates and tokens."""

import os
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Any, Final, NamedTuple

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
from raftnode.cli_common.text import name_list, quote
from raftnode.client.variables import CREDENTIALS
from raftnode.command_line.command import Opt
from raftnode.config.values import rfc3339
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.identity import CLIENT, NODE, Identity
from raftnode.wire.rights import includes
from raftnode.wire.tls import Certificate
lazy from raftctl.pki.directory import Pki

DIRECTORY: Final = Opt("--pki", "The CA's directory.", "DIR", default_text="pki next to the cluster file")
DRY_RUN: Final = Opt("--dry-run", "Show what would be done, and do nothing.")


def find_pki(cluster_file: str, directory: str | None) -> Pki:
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


class Issued(NamedTuple):
    """The holders' certificates by name, before and after a command. In a dry run, they are the same."""

    former: Mapping[str, Certificate | None]
    current: Mapping[str, Certificate]
    new: Sequence[str]
    """The holders that have got a new certificate, or would get it."""


def issue(
    ctx: CommandContext,
    pki: Pki,
    wanted: Sequence[tuple[Identity, int]],
    cluster_file: str,
    *,
    gateways: Mapping[str, Sequence[str]] | None = None,
    renews: bool = False,
    installs: bool = False,
    silence: str | None = None,
) -> None:
    """Issue a certificate for each identity and number of days, print them all, and say what to copy where.

    A holder keeps a valid certificate, unless the command `renews` it. `gateways` has further hosts for the holders
    that are or become gateways. `silence` is the result of an earlier `learn_revocations()`. Raises CommandError.
    """
    gateways, dry_run = gateways or {}, ctx.option("dry_run")
    nodes = [identity.name for identity, _ in wanted if identity.kind == NODE]
    silence = learn_revocations(ctx, pki, cluster_file) if silence is None else silence
    hosts = _hosts(ctx, pki, nodes, gateways, cluster_file) if gateways or (nodes and not dry_run) else {}
    issued = write_certificates(ctx, pki, wanted, hosts, renews=renews)
    servers = [*nodes, *gateways]
    # A server's new certificate has the same rights as ever. A client's may undo a narrowing.
    harmless = set(servers).intersection(issued.new)
    doubtful = [name for name, former in issued.former.items() if former and name not in harmless]
    warn_of_silence(ctx, pki, doubtful, silence)
    ctx.output.emit(holders_report(ctx, pki, issued, changes=bool(issued.new)))
    if dry_run:
        return
    # A new node gets its first certificate when its machine is set up.
    if not installs:
        renewed = [name for name in nodes if issued.former[name] is not None]
        _say_what_to_copy(ctx, pki, [*renewed, *gateways], cluster_file)
    for name in issued.former:
        if name not in servers:
            say_whose(ctx, name, pki.directory / name)
    if installs and servers:
        install(ctx, pki, cluster_file, servers)


def warn_of_silence(ctx: CommandContext, pki: Pki, names: Sequence[str], silence: str) -> None:
    """Say that these holders may be revoked, if `learn_revocations()` could not ask the nodes."""
    if silence and names:
        what = f"only {pki.access_file} was checked for a revocation of {name_list(names)}"
        ctx.output.warn(f"warning: {what}: {silence}")


def write_certificates(
    ctx: CommandContext,
    pki: Pki,
    wanted: Sequence[tuple[Identity, int]],
    hosts: Mapping[str, Sequence[str]],
    *,
    renews: bool = False,
) -> Issued:
    """Put the certificates that are due into the CA's directory, unless this is a dry run. Raises CommandError."""
    dry_run = ctx.option("dry_run")
    with nullcontext() if dry_run else pki.changing():
        current = pki.current
        former = {identity.name: current.get(identity.name) for identity, _ in wanted}
        for identity, _ in wanted:
            check_holder(ctx, pki, identity, former[identity.name])
        new = [
            (identity, days)
            for identity, days in wanted
            if renews or _is_due(pki, identity, former[identity.name], hosts.get(identity.name, ()))
        ]
        if new and dry_run:
            pki.check_can_sign()
        elif new:
            signer = pki.signer
            for identity, days in new:
                current[identity.name] = pki.issue(identity, days, signer, *hosts.get(identity.name, ()))
    names = [identity.name for identity, _ in new]
    for name in names:
        if (old := former[name]) is not None and pki.is_revoked(old):
            ctx.note(
                f"warning: somebody revoked the certificate of {name} on purpose, and a new one undoes that; before "
                f"you copy it, find out why, and check that {name} should have these rights, and that its machine can "
                "be trusted"
            )
    return Issued(former, current, names)


def _is_due(pki: Pki, identity: Identity, found: Certificate | None, hosts: Sequence[str]) -> bool:
    """Return whether a holder needs a new certificate. Only a gateway's must have all `hosts`."""
    if found is None or not is_equivalent(found.identity, identity) or not pki.is_usable(found):
        return True
    return identity.kind == CLIENT and bool(hosts) and not set(hosts) <= set(pki.hosts_of(identity.name))


def is_equivalent(one: Identity, other: Identity) -> bool:
    """Return whether both have the same name and the same rights."""
    is_same_holder = (one.cluster, one.kind, one.name) == (other.cluster, other.kind, other.name)
    return is_same_holder and includes(one, other) and includes(other, one)


def _hosts(
    ctx: CommandContext, pki: Pki, nodes: Sequence[str], gateways: Mapping[str, Sequence[str]], cluster_file: str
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


def _say_what_to_copy(ctx: CommandContext, pki: Pki, names: Sequence[str], cluster_file: str) -> None:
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
    export = f"export {CREDENTIALS}={quote(os.path.abspath(directory))}"
    ctx.note(advise_shell(f"give that directory only to {name}", export))


def say_what_still_works(ctx: CommandContext, pki: Pki, identity: Identity) -> None:
    """Name a client's older certificates and its wider tokens, which the new certificate does not end."""
    current = pki.current[identity.name]
    for found in pki.issued:
        if found.identity.name == identity.name and found.serial != current.serial and pki.is_usable(found):
            until = rfc3339(found.not_after)[:10]
            works = f"an older certificate ({grants(found.identity)}) still works until {until}; to revoke it now: "
            ctx.note(works + raftctl("tls revoke", found.serial, *pki.option))
    say_wider_tokens(ctx, pki, identity)


def say_wider_tokens(ctx: CommandContext, pki: Pki, identity: Identity) -> None:
    """Name the valid tokens of a client that have a right that its new credentials lack."""
    for token in pki.valid_tokens:
        if token.identity.name == identity.name and not includes(identity, token.identity):
            works = f"warning: a token of {identity.name} ({grants(token.identity)}) has more rights; to revoke it: "
            ctx.note(works + raftctl("tls revoke", token.serial, *pki.option))


def check_new_client(pki: Pki, name: str, *, needs_directory: bool = True) -> None:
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
    else:
        pki.check_case(name)


def check_holder(ctx: CommandContext, pki: Pki, identity: Identity, current: Certificate | None) -> None:
    """Raise CommandError if this identity cannot get a certificate, or if `current` differs and must stay."""
    name = identity.name
    if identity.kind == CLIENT:
        check_new_client(pki, name, needs_directory=current is None)
    elif current is None:
        pki.check_name(name)
    if current is None or is_equivalent(current.identity, identity):
        return
    is_client = identity.kind == CLIENT == current.identity.kind and name not in pki.gateways
    if not (is_client and ctx.option("replace")):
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


def holders_report(
    ctx: CommandContext, pki: Pki, issued: Issued, *, changes: bool, also: str = "", **fields: Any
) -> Report:
    """Return the report of the holders' certificates. `also` and `fields` describe the command's other changes."""
    schema, new = ctx.command.path.replace(" ", "."), issued.new
    if ctx.option("dry_run"):
        would = f"would issue certificates for {', '.join(new)}" if new else "all certificates exist already"
        record, line = ctx.changed(changes, would=f"{would}; {also}" if also else would)
        return Report(schema, {**record, "names": new, **fields}, line, names=new)
    records, rows = [], []
    for name in issued.former:
        certificate = issued.current[name]
        directory, until = str(pki.directory / name), rfc3339(certificate.not_after)[:10]
        records.append(certificate_record(certificate) | {"changed": name in new, "directory": directory})
        is_new = "yes" if name in new else "no"
        rows.append([name, grants(certificate.identity), until, is_new, directory, certificate.serial])
    record, line = ctx.changed(changes, also, certificates=records, **fields)
    return Report(schema, record, line, COLUMNS, rows, "certificates", "tls.certificate", list(issued.former))
