"""tls client --replace: revokes the older certificates and the tokens that have a right that the new one lacks.

The revocation is checked first, then the certificate is replaced, and then the others are revoked. A repetition finds
them again, and finishes an interrupted command.
"""

from functools import cache, partial

from raftctl.cli.context import CommandContext
from raftctl.cluster.clients_report import last_start
from raftctl.commands.tls.issued import check_holder, holders_report, issue, say_whose, write_certificates
from raftctl.commands.tls.revoke_target import Home, choose_target, find_home, prefer_admin
from raftctl.commands.tls.revoking import finish, make_revocation
from raftctl.deploy.tls_places import learn_revocations
from raftctl.pki.evidence import Evidence, by_serials, has_expired
from raftnode.wire.identity import CLIENT, Identity
from raftnode.wire.rights import includes
lazy from raftctl.pki.directory import Pki


def replace_rights(ctx: CommandContext, pki: Pki, identity: Identity, days: int) -> None:
    """Give a client a certificate with these rights, and end its wider credentials. Raises CommandError."""
    name, cluster_file, offline = identity.name, ctx.option("cluster_file"), ctx.option("offline")
    check_holder(ctx, pki, identity, pki.current.get(name))
    wider = _wider(identity, Evidence(pki))
    # Only the nodes know of a colleague's renewal, but certificates are also made before a cluster runs.
    silence = "" if wider else learn_revocations(ctx, pki, cluster_file)
    if not wider and (offline or silence or not ctx.names_endpoints):
        if not offline:
            why = silence or "no node was named"
            ctx.output.warn(f"warning: only {pki.directory} was checked for wider credentials of {name}: {why}")
        issue(ctx, pki, [(identity, days)], cluster_file, silence="")
        return
    home = Home(pki, None)
    if not offline:
        home = find_home(ctx, cluster_file, ctx.option("pki"), needs_pki=True)._replace(pki=pki)
        choose_target(ctx, home)
        prefer_admin(ctx, pki, wider)
    write = cache(partial(write_certificates, ctx, pki, [(identity, days)], {}))
    outcome = make_revocation(ctx, home, partial(_wider, identity), write)
    is_dry = ctx.option("dry_run")
    lines = [f"{'would revoke' if is_dry else 'revoking'} the older {outcome.describe(each)}" for each in outcome.ended]
    changes = bool(outcome.new or write().new)
    ctx.output.emit(holders_report(ctx, pki, write(), changes=changes, also="\n".join(lines), **outcome.fields))
    if any(not listing.missing for listing in outcome.evidence.listings):
        ctx.note(f"{last_start(outcome.evidence.listings)}; a colleague's certificate may be only in their pki/")
    if not is_dry:
        say_whose(ctx, name, pki.directory / name)
    finish(ctx, outcome, ctx.command_line(offline=False))
    # A damaged record may be that of a wider certificate.
    if damage := pki.damage():
        raise damage


def _wider(identity: Identity, evidence: Evidence) -> frozenset[str]:
    """Return the revocations that leave a client no more than these rights."""
    assert evidence.pki is not None, "it issues the new certificate"
    own = (each for each in evidence.named(identity.name) if each.identity.kind == CLIENT)
    wider = [each for each in own if not includes(identity, each.identity)]
    current = evidence.pki.current.get(identity.name)
    widens = current is not None and includes(identity, current.identity) and not includes(current.identity, identity)
    # A repetition waits for the nodes' confirmations again, but a widening need not.
    if all(map(has_expired, wider)) or (widens and not any(map(evidence.works, wider))):
        return frozenset()
    # The expired ones count too, because an outdated copy of the CA's directory could renew them.
    return by_serials(wider)
