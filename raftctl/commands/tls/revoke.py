"""raftctl tls revoke: ends the access of a client, a certificate or a token."""

from collections.abc import Collection, Mapping
from functools import partial
from typing import Annotated, Any

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import CLUSTER_FILE
from raftctl.cluster.revocations import ASK_S
from raftctl.cluster.traffic import read_gateways, read_nodes
from raftctl.commands.tls.issued import DIRECTORY, DRY_RUN
from raftctl.commands.tls.revoke_subject import Evidence, Subject
from raftctl.commands.tls.revoke_target import Link, choose_target, find_home
from raftctl.commands.tls.revoking import revoke_everywhere, revoke_offline
from raftctl.deploy.tls_install import USER, installing
from raftctl.output.report import Report
from raftnode.cli_common.advice import Advice, advise
from raftnode.cli_common.errors import NotFound, UsageError
from raftnode.cli_common.text import name_list
from raftnode.command_line.command import Arg, Opt
from raftnode.wire.revocations import by_name, subject_of
lazy from raftctl.pki.directory import Pki


@command("tls revoke", connects=True, from_file=True, timeout=15.0)
@installing
def revoke(
    ctx: CommandContext,
    which: Annotated[
        str, Arg("HOLDER|SERIAL", "A client, node or gateway, or the serial number of a certificate or token.")
    ],
    *,
    unknown: Annotated[bool, Opt("--unknown", "Revoke it even if neither the CA nor the nodes know it.")] = False,
    offline: Annotated[bool, Opt("--offline", "Only write the CA's access.toml, and ask no node.")] = False,
    cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml",
    pki: Annotated[str | None, DIRECTORY] = None,
    install_: Annotated[bool, Opt("--install", "Also install access.toml over ssh, as an upgrade may need.")] = False,
    user: Annotated[str | None, USER] = None,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Revoke a client, a certificate or a token on all nodes and gateways. This cannot be undone.

    It needs only an admin's credentials. A client's name is refused for good, with every certificate and token. A
    gateway or a former member loses its certificates, and can get a new one. The command refuses the certificate that a
    member uses.

    The exit code is 0 if every member has stored the revocation, and every running gateway enforces it. Otherwise it is
    7, and the members pass the revocation on by themselves.

    With the CA's directory, the command also writes its access.toml, and shares that file's other revocations. See
    REVOKE A CERTIFICATE in raft-operations(7).

    Example: raftctl tls revoke billing -f demo/cluster.toml
    """
    if offline and install_:
        raise UsageError("--offline and --install exclude each other", "nothing was revoked", "give only one")
    home = find_home(ctx, cluster_file, pki, needs_pki=offline or install_)
    order = _Named(ctx, which)
    if offline:
        revoke_offline(ctx, home, order)
        return
    choose_target(ctx, home, installs=install_)
    revoke_everywhere(ctx, home, order)


class _Named:
    """The `Order` for the name or serial number on the command line."""

    def __init__(self, ctx: CommandContext, which: str) -> None:
        self._ctx, self._which = ctx, which

    def subject(self, pki: Pki | None, evidence: Evidence, link: Link | None) -> Subject:
        return _find_subject(self._ctx, pki, evidence, self._which, link)

    def begin(self) -> None:
        """This command changes nothing else."""

    def report(self, state: str, *, changes: bool, new: Collection[str], fields: Mapping[str, Any]) -> None:
        record, line = self._ctx.changed(changes, f"{self._which} {state}".rstrip(), **fields)
        self._ctx.output.emit(Report("tls.revoke", record, line, names=sorted(map(subject_of, new))))

    def again(self, pki: Pki | None, subject: Subject, **changes: Any) -> Advice:
        """Name a server by its serial number, because its name would then also revoke a newer certificate."""
        if not subject.is_by_name:
            return self._ctx.command_line(**changes)
        # A repetition carries the others over from the CA's file, except the one that a gateway uses.
        newest = pki.current.get(subject.server) if pki else None
        which = newest.serial if newest else subject_of(min(subject.revocations))
        return self._ctx.command_line(which=which, **changes)


def _find_subject(ctx: CommandContext, pki: Pki | None, evidence: Evidence, which: str, link: Link | None) -> Subject:
    """Return what to revoke. Raises NotFound for a name without evidence, unless the user insists."""
    unknown = ctx.option("unknown")
    subject = evidence.subject(which, unknown=unknown, recent_clients=partial(_recent_clients, link))
    if subject.is_known or unknown:
        return subject
    sources = [str(pki.directory)] if pki else []
    sources += ["the nodes"] if link else []
    if by_name(which) not in subject.revocations:
        check = f"warning: this serial number is not known to {name_list(sources)}; check that its holder is refused"
        ctx.output.warn(check)
        return subject
    if pki is not None and (damage := pki.damage()):
        raise damage
    # Suggest no similar name: its certificate is probably in use.
    look = advise("see all", "tls status", *pki.option) if pki else advise("see the recent clients", "clients")
    raise NotFound(
        f"no client, node or certificate {which!r} is known",
        f"this name is not known to {name_list(sources)}; nothing was revoked",
        look + "; only if it is spelled correctly: " + ctx.command_line(unknown=True),
    )


def _recent_clients(link: Link | None) -> set[str]:
    if link is None:
        return set()
    cluster, view = link.cluster, link.view
    listings = [*read_nodes(cluster, view.members, ASK_S), *read_gateways(cluster, view, view.members, ASK_S)]
    return {row.client for listing in listings for row in listing.rows if row.client}
