"""raftctl tls revoke: ends the access of a client, a certificate or a token."""

from collections.abc import Iterable
from typing import Annotated, Any

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import CLUSTER_FILE
from raftctl.cluster.revocations import carry_over
from raftctl.commands.tls.issued import DIRECTORY, DRY_RUN
from raftctl.commands.tls.revoke_subject import find_subject, shown
from raftctl.commands.tls.revoke_target import Home, choose_target, find_home, other_admin
from raftctl.commands.tls.revoking import Outcome, finish, make_revocation, unlisted_clients
from raftctl.deploy.tls_install import USER, install_options
from raftctl.output.report import Report
from raftctl.pki.admins import admin_name
from raftctl.pki.evidence import Evidence
from raftnode.cli_common.advice import Advice, advise, join, raftctl
from raftnode.cli_common.errors import CommandError, NotFound, RefusedError, UsageError
from raftnode.cli_common.text import name_list
from raftnode.command_line.command import Arg, Opt
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.identity import NODE
from raftnode.wire.revocations import by_name, by_serial, key_and_value, subject_of


@command("tls revoke", connects=True, from_file=True, timeout=15.0)
def revoke(
    ctx: CommandContext,
    which: Annotated[
        str | None, Arg("HOLDER|SERIAL", "A client, node or gateway, or the serial number of a certificate or token.")
    ] = None,
    *,
    unknown: Annotated[bool, Opt("--unknown", "Revoke it even if it matches nothing that is known.")] = False,
    offline: Annotated[bool, Opt("--offline", "Only write the CA's access.toml, and ask no node.")] = False,
    from_file: Annotated[bool, Opt("--from-file", "Share the revocations that only access.toml has.")] = False,
    cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml",
    pki: Annotated[str | None, DIRECTORY] = None,
    user: Annotated[str | None, USER._replace(help="The ssh login for forwarding ports.")] = None,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Revoke a client, a certificate or a token on all nodes and gateways. This cannot be undone.

    It needs only an admin's credentials. A client's name is refused for good, with every certificate and token. A
    gateway or a former member loses its certificates, and can get a new one. The command refuses the certificate that a
    member uses.

    The argument must match a credential of the CA's directory, of a member or of a recent client. A serial number may
    be hexadecimal or decimal, and a token also matches by its secret or its SHA-256. The result names each credential
    that ends, which JSON has in `credentials`. `known` is false if nothing has matched.

    The exit code is 0 if every member has stored the revocation, and every running gateway enforces it. With 7, the
    members pass it on by themselves. With the CA's directory, the command adds the members' list to its access.toml.
    See REVOKE A CERTIFICATE in raft-operations(7).

    Example: raftctl tls revoke billing -f demo/cluster.toml
    """
    if from_file and (which is not None or unknown or offline):
        raise UsageError("--from-file takes no argument, --unknown or --offline", "nothing was done", "give only one")
    if which is None and not from_file:
        advice = "give a name or a serial number; put -- before a value that begins with a dash"
        raise UsageError("it is not clear what to revoke", "nothing was revoked", advice)
    home = find_home(ctx, cluster_file, pki, needs_pki=offline)
    if which is None:
        _share_files(ctx, home)
    else:
        _revoke(ctx, home, which.strip())


def _revoke(ctx: CommandContext, home: Home, which: str) -> None:
    def choose(evidence: Evidence) -> frozenset[str]:
        ctx.show_option("which", shown(evidence, which))
        subject = find_subject(evidence, which)
        if not subject.is_known and not ctx.option("unknown"):
            raise _not_found(ctx, evidence, which)
        _check_lockout(ctx, evidence, subject.label, subject.revocations)
        return subject.revocations

    ctx.show_option("which", shown(Evidence(home.pki), which))
    if not ctx.option("offline"):
        choose_target(ctx, home)
    outcome = make_revocation(ctx, home, choose)
    evidence = outcome.evidence
    label, revocations, is_known = find_subject(evidence, which)
    what = label if is_known else f"the {key_and_value(min(revocations))[0]} {label}"
    _report(ctx, outcome, what, "" if is_known else "nothing known matched; ", known=is_known)
    servers = [each for each in evidence.matching(revocations) if evidence.is_server(each)]
    in_use = [each for each in servers if each.serial in evidence.present.get(each.identity.name, ())]
    for gateway in {each.identity.name for each in in_use if each.identity.kind != NODE}:
        renew = raftctl("tls gateway", gateway.removesuffix(GATEWAY_SUFFIX), "--install")
        ctx.note(f"the nodes refuse {gateway} until it has a new certificate" + ctx.at_authority(renew))
    if servers:
        ctx.note("if the key was stolen, clients still trust it: see AFTER A STOLEN NODE KEY in raft-operations(7)")
    # A server's name would later also revoke a newer certificate.
    finish(ctx, outcome, _revoking(ctx, map(subject_of, revocations), offline=False))
    if servers and evidence.named(label) and evidence.pki is not None and (damage := evidence.pki.damage()):
        raise damage


def _revoking(ctx: CommandContext, subjects: Iterable[str], **changes: Any) -> Advice:
    return join("; ", (ctx.command_line(which=subject, **changes) for subject in sorted(subjects)))


def _not_found(ctx: CommandContext, evidence: Evidence, which: str) -> CommandError:
    pki = evidence.pki
    if pki is not None and (damage := pki.damage()):
        return damage
    sources = [str(pki.directory)] if pki else []
    sources += ["the members", "the recent clients"] if evidence.found else []
    gaps = f"; {unlisted_clients(evidence)}" if evidence.gaps else ""
    # Suggest nothing similar: that credential is probably in use.
    look = advise("see all", "tls status", *pki.option) if pki else advise("see the recent clients", "clients -o json")
    return NotFound(
        f"no client, node, certificate or token {which!r} is known; nothing was revoked",
        f"it is not in {name_list(sources)}{gaps}",
        look + "; only if it is complete and spelled correctly: " + ctx.command_line(unknown=True),
    )


def _check_lockout(ctx: CommandContext, evidence: Evidence, label: str, revocations: frozenset[str]) -> None:
    """Raise RefusedError if a member would be locked out. Without the nodes, only warn, also of the last admin.

    A member's name does not revoke only its earlier certificates, because a stolen present key would then seem revoked.
    """
    pki, new = evidence.pki, revocations - evidence.revoked
    if evidence.found is None and pki is not None:
        if pki.admins and not other_admin(pki, revocations):
            what = f"warning: {pki.directory} then has no valid admin; issue one"
            ctx.output.warn(
                ctx.render(advise(what, "tls client", admin_name(pki, new), "--role", "admin", *pki.option))
            )
        for name, found in pki.current.items():
            if found.identity.kind == NODE and by_serial(found.serial) in revocations:
                locks_out = f"warning: if {name} is a member, a copy of this file locks it out; first renew it"
                ctx.output.warn(ctx.render(advise(locks_out, "tls renew", name, *pki.option)))
    for member in evidence.members:
        if label != member and new.isdisjoint(map(by_serial, evidence.present[member])):
            continue
        if pki is None:
            advice = advise("first renew it, on the machine that has the CA", "tls renew", member, "--install")
        else:
            advice = advise("first renew it", "tls renew", member, *install_options(ctx, pki))
        advice += "; then revoke the old certificate: "
        advice += _revoking(ctx, evidence.present[member] or ["SERIAL"], dry_run=False)
        if earlier := evidence.earlier(member):
            advice += "; its earlier certificates can be revoked now: " + _revoking(ctx, earlier, dry_run=False)
        raise RefusedError(
            f"revoking the present certificate of {member} would lock a member out",
            "the other nodes would refuse it at once, and that cannot be undone; nothing was revoked",
            advice + advise("; or remove the member, which revokes them all", "member remove", member),
        )


def _share_files(ctx: CommandContext, home: Home) -> None:
    """Give the members' list the revocations in the CA's access.toml, and in those of the members."""
    skipped: dict[str, str] = {}

    def choose(evidence: Evidence) -> frozenset[str]:
        nonlocal skipped
        assert evidence.found is not None, "--offline is refused"
        in_files = evidence.found.unshared.union(evidence.pki.access.revocations if evidence.pki else ())
        _, skipped = carry_over(evidence.found, in_files, evidence.present)
        return in_files.difference(skipped)

    choose_target(ctx, home)
    outcome = make_revocation(ctx, home, choose)
    pki = outcome.evidence.pki
    for revocation, holder in skipped.items():
        advice = f"warning: {holder} uses {subject_of(revocation)}, so that is not shared; delete it from the file"
        if revocation != by_name(holder):
            options = install_options(ctx, pki) if pki else ("--install",)
            advice = advise(f"{advice}, or renew it and repeat this", "tls renew", holder, *options)
        ctx.output.warn(ctx.render(advice))
    records = [dict([key_and_value(revocation)], holder=holder) for revocation, holder in skipped.items()]
    _report(ctx, outcome, ", ".join(sorted(map(subject_of, outcome.new))), skipped=records)
    finish(ctx, outcome, ctx.command_line())


def _report(ctx: CommandContext, outcome: Outcome, label: str, remark: str = "", **fields: Any) -> None:
    text = f"would revoke {label}" if ctx.option("dry_run") and outcome.new else f"{label} {outcome.state}"
    lines = [
        remark + text if label else "nothing is left to share",
        *(f"  {outcome.describe(each)}" for each in outcome.ended),
    ]
    record, line = ctx.changed(bool(outcome.new), "\n".join(lines), **outcome.fields, **fields)
    ctx.output.emit(Report("tls.revoke", record, line, names=sorted(map(subject_of, outcome.new))))
