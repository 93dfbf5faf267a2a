"""The steps of a revocation, for `tls revoke` and `tls client --replace`.

Every check comes first, including the nodes' dry run, so a refusal changes nothing. Then pki/access.toml is written,
and only then are the nodes told. After an interruption, the next run carries the file's revocations over.
"""

from collections.abc import Collection, Mapping
from functools import partial
from typing import Any, NamedTuple, Protocol

from raftctl.cli.context import CommandContext
from raftctl.cluster.gateway_probe import ask_gateways
from raftctl.cluster.revocations import Lack, Spread, Survey, carry_over, spread, survey, try_out
from raftctl.commands.tls.revoke_subject import Evidence, Subject
from raftctl.commands.tls.revoke_target import (
    TO_TLS,
    Home,
    Link,
    caller_of,
    connect,
    home_of_credentials,
    keep_access,
)
from raftctl.deploy.tls_install import install, install_options
from raftnode.cli_common.advice import Advice, advise, join, raftctl
from raftnode.cli_common.errors import (
    CommandError,
    NotAllowedError,
    RefusedError,
    UnknownOutcomeError,
    Unreachable,
)
from raftnode.cli_common.text import name_list
from raftnode.client.deadline import Deadline
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.revocations import by_name, by_serial, key_and_value, subject_of, summary_of
lazy from raftctl.pki.directory import Pki


class Order(Protocol):
    """What a command revokes, and how it reports that."""

    def subject(self, pki: Pki | None, evidence: Evidence, link: Link | None) -> Subject:
        """Return what to revoke. Raises CommandError, and nothing is changed."""

    def begin(self) -> None:
        """Make the command's other changes. Every check has passed, and nothing is revoked yet."""

    def report(self, state: str, *, changes: bool, new: Collection[str], fields: Mapping[str, Any]) -> None:
        """Print the result. `state`, such as "is revoked", is empty in a dry run. `fields` are for JSON."""

    def again(self, pki: Pki | None, subject: Subject, **changes: Any) -> Advice:
        """Return the `tls revoke` that repeats the revocation, with these values of its options."""


def revoke_everywhere(ctx: CommandContext, home: Home, order: Order) -> None:
    """Revoke in the CA's file, and on all nodes and gateways. Call `choose_target()` first. Raises CommandError."""
    install_, dry_run = ctx.option("install_"), ctx.option("dry_run")
    try:
        # The second turn has other credentials.
        while not _revoke_at_nodes(ctx, home, order):
            pass
    except (Unreachable, NotAllowedError) as error:
        if home.pki is None or not (isinstance(error, Unreachable) or error.code == "E_TLS_PLAIN"):
            raise
        if not install_ and (dry_run or not isinstance(error, Unreachable)):
            error.what += ", so nothing was revoked"
            if error.code == "E_TLS_PLAIN":
                error.next_step = TO_TLS
            error.next_step += f"; or only write {home.pki.access_file}: " + ctx.command_line(offline=True)
            raise
        subject = revoke_offline(ctx, home, order)
        if not install_:
            raise UnknownOutcomeError(
                "no node has the revocation, so nothing is in effect yet",
                f"{error.what}: {error.why}",
                error.next_step + "; then repeat: " + order.again(home.pki, subject),
                code="E_NOT_COPIED",
            ) from error
        if not dry_run:
            install(ctx, home.pki, ctx.option("cluster_file"), files=home.pki.access_file.name)


def revoke_offline(ctx: CommandContext, home: Home, order: Order) -> Subject:
    """Write only the CA's file. The nodes' checks follow when its revocations are carried over."""
    pki = home.pki
    assert pki is not None, "`find_home()` has checked that"
    subject = order.subject(pki, Evidence(pki), None)
    server = pki.current.get(subject.server)
    if server and by_serial(server.serial) in subject.revocations and subject.server not in pki.gateways:
        if not ctx.option("offline") and home.file and home.file.node(subject.server):
            raise _lockout(ctx, pki, subject.server, {server.serial})
        locks_out = f"warning: if {subject.server} is a member, a copy of this file locks it out; first renew it"
        ctx.output.warn(ctx.render(advise(locks_out, "tls renew", subject.server, *pki.option)))
    new = subject.revocations - pki.access.revocations
    order.begin()
    if not ctx.option("dry_run"):
        pki.add_revocations(new)
    _report(ctx, order, pki, f"is revoked in {pki.access_file}", new, changes=bool(new))
    if ctx.option("offline") and not ctx.option("dry_run"):
        again = order.again(pki, subject, offline=False)
        ctx.note("nothing is in effect yet; copy that file to each node and gateway, or tell the nodes: " + again)
    _finish(ctx, pki, subject)
    return subject


class _Plan(NamedTuple):
    """What the nodes have accepted in a dry run."""

    subject: Subject
    carried: frozenset[str]
    """The other revocations of the CA's file that the shared list lacks."""
    skipped: Mapping[str, str]
    """Those that would lock out a member or its gateway, each with that holder."""

    @property
    def revocations(self) -> frozenset[str]:
        return self.subject.revocations | self.carried


def _revoke_at_nodes(ctx: CommandContext, home: Home, order: Order) -> bool:
    """Revoke it on the nodes. Return False if nothing was done, because the command has changed its credentials."""
    with connect(ctx, home) as link:
        pki = home.pki or (None if home.file else home_of_credentials(ctx, link.view).pki)
        found = survey(link.cluster, link.view)
        own = caller_of(ctx, link.cluster)
        evidence = Evidence(pki, found, own)
        subject = order.subject(pki, evidence, link)
        if member := evidence.locked_out(subject):
            raise _lockout(ctx, pki, member, evidence.present[member], evidence.earlier(member))
        others = pki.access.revocations - subject.revocations if pki else frozenset()
        plan = _Plan(subject, *carry_over(found, others, evidence.present))
        if keep_access(ctx, pki, own, plan.revocations | found.shared):
            return False
        plan = _tried_out(ctx, link, found, plan)
        _describe(ctx, pki, plan)
        new = subject.revocations - (found.shared & pki.access.revocations if pki else found.shared)
        fields = {"carried_over": _records(plan.carried), "skipped": _skipped_records(plan.skipped)}
        order.begin()
        if ctx.option("dry_run"):
            _report(ctx, order, pki, "", new, changes=bool(new or plan.carried), **fields)
            return True
        if pki is not None:
            pki.add_revocations(subject.revocations)
        result, with_file, failure = _put_in_force(ctx, link, found, pki, plan)
    state = "is not yet revoked everywhere" if result.missing else "is revoked"
    for kind, lacks in (("nodes", result.nodes), ("gateways", result.gateways)):
        fields[kind] = [_server_record(name, lack, with_file) for name, lack in lacks.items()]
    _report(ctx, order, pki, state, new, changes=bool(new or plan.carried), **fields)
    if not result.missing:
        ctx.note(f"in effect on {name_list([*result.nodes, *result.gateways])}")
    if subject.server in evidence.present and subject.server not in evidence.members:
        _note_gateway(ctx, subject, evidence.present[subject.server])
    _finish(ctx, pki, subject)
    if failure is not None:
        raise failure
    if result.missing:
        raise _not_everywhere(result, order.again(pki, subject))
    return True


def _lockout(
    ctx: CommandContext, pki: Pki | None, member: str, present: Collection[str], earlier: Collection[str] = ()
) -> RefusedError:
    """Return the refusal of a member's certificate.

    The member's name does not revoke only the `earlier` ones, because a stolen present key would then seem revoked.
    """

    def revoking(serials: Collection[str]) -> Advice:
        return join("; ", (ctx.command_line(which=serial, dry_run=False) for serial in sorted(serials)))

    if pki is None:
        advice = advise("first renew it, on the machine that has the CA", "tls renew", member, "--install")
    else:
        advice = advise("first renew it", "tls renew", member, *install_options(ctx, pki))
    advice += "; then revoke the old certificate: " + revoking(present or ["SERIAL"])
    if earlier:
        advice += "; its earlier certificates can be revoked now: " + revoking(earlier)
    return RefusedError(
        f"revoking the present certificate of {member} would lock a member out",
        "the other nodes would refuse it at once, and that cannot be undone; nothing was revoked",
        advice + advise("; or remove the member, which revokes them all", "member remove", member),
    )


def _tried_out(ctx: CommandContext, link: Link, found: Survey, plan: _Plan) -> _Plan:
    """Return the plan that the nodes accept. The file's other revocations must not prevent the one that was asked."""
    try:
        try_out(link.cluster, found, plan.revocations)
    except RefusedError as error:
        if not plan.carried:
            raise
        try_out(link.cluster, found, plan.subject.revocations)
        ctx.output.warn(f"warning: the other revocations of access.toml are not shared: {error.what}: {error.why}")
        return plan._replace(carried=frozenset())
    return plan


def _describe(ctx: CommandContext, pki: Pki | None, plan: _Plan) -> None:
    """Name the revocations of the CA's file that are carried over, and those that are not."""
    if pki is None:
        return
    if plan.carried and ctx.option("dry_run"):
        listed = ", ".join(sorted(map(subject_of, plan.carried)))
        ctx.note(f"would also share these revocations of {pki.access_file}: {listed}")
    elif plan.carried:
        ctx.note(f"also sharing these revocations of {pki.access_file}: {summary_of(plan.carried)}")
    for revocation, holder in plan.skipped.items():
        what = (
            f"warning: {pki.access_file} revokes {subject_of(revocation)}, which {holder} uses, so that is not shared"
        )
        advice: str = f"{what}; delete its [[revoked]] section"
        if revocation != by_name(holder):
            advice = advise(f"{advice}, or renew it", "tls renew", holder, *install_options(ctx, pki))
        ctx.output.warn(ctx.render(advice))


def _put_in_force(
    ctx: CommandContext, link: Link, found: Survey, pki: Pki | None, plan: _Plan
) -> tuple[Spread, dict[str, bool], CommandError | None]:
    """Send the revocations, and wait. Return where they hold, who has the CA's file, and the error of --install."""
    send = partial(spread, link.cluster, plan.revocations, found=found, is_stopped=link.is_stopped)
    failure, is_installed = None, False
    link.cluster.deadline = Deadline(ctx.timeout)
    if pki is not None and ctx.option("install_"):
        # Do not let ssh delay the revocation.
        send(enough=lambda _: True)
        try:
            install(ctx, pki, ctx.option("cluster_file"), files=pki.access_file.name)
            is_installed = True
        except CommandError as error:
            failure = error
        link.cluster.deadline = Deadline(0 if failure else ctx.timeout)
    elif awaited := [m.name for m in found.view.members if m.id in found.silent and m.status is None]:
        ctx.note(f"waiting up to {ctx.timeout:g} s for {name_list(awaited)}")
    result = send()
    if optional := [
        m.name for m in found.view.members if m.status and m.status.tls and m.status.tls.mode == "optional"
    ]:
        ctx.output.warn(f"warning: callers without TLS are admitted by {', '.join(optional)}, without authentication")
    if pki is None:
        return result, {}, failure
    with_file = dict.fromkeys((*result.nodes, *result.gateways), True) if is_installed else _with_file(link, pki)
    return result, with_file, failure


def _with_file(link: Link, pki: Pki) -> dict[str, bool]:
    """Return whether each node and gateway that answers uses the CA's present access.toml."""
    digests = {m.name: m.status.tls.access for m in link.view.members if m.status and m.status.tls}
    for gateway in ask_gateways(link.view, link.cluster.authorities):
        if gateway.access is not None:
            digests[gateway.member + GATEWAY_SUFFIX] = gateway.access
    return {name: digest == pki.access.digest for name, digest in digests.items()}


def _not_everywhere(result: Spread, again: Advice) -> UnknownOutcomeError:
    is_spreading = any(lack is None for lack in result.nodes.values())
    spreads = "the others get it as soon as they reach a member that has it" if is_spreading else "correct that"
    return UnknownOutcomeError(
        f"the revocation may not be in effect on {name_list(result.missing)}",
        result.why_missing,
        f"{spreads}; check again: " + again,
        code="E_NOT_COPIED",
    )


def _note_gateway(ctx: CommandContext, subject: Subject, present: Collection[str]) -> None:
    if not subject.revocations.isdisjoint(map(by_serial, present)):
        renew = raftctl("tls gateway", subject.server.removesuffix(GATEWAY_SUFFIX), "--install")
        ctx.note(f"the nodes refuse {subject.server} until it has a new certificate" + ctx.at_authority(renew))


def _finish(ctx: CommandContext, pki: Pki | None, subject: Subject) -> None:
    """Say what the revocation of a server's certificate leaves open. Raises CommandError if one may be missing."""
    if subject.server:
        ctx.note("if the key was stolen, clients still trust it: see AFTER A STOLEN NODE KEY in raft-operations(7)")
    if subject.is_by_name and pki is not None and (damage := pki.damage()):
        raise damage


def _report(
    ctx: CommandContext,
    order: Order,
    pki: Pki | None,
    state: str,
    new: Collection[str],
    *,
    changes: bool,
    **fields: Any,
) -> None:
    fields = {"file": str(pki.access_file) if pki else None, "revoked": _records(new), **fields}
    order.report("" if ctx.option("dry_run") else state, changes=changes, new=new, fields=fields)


def _records(revocations: Collection[str]) -> list[dict[str, Any]]:
    return [dict([key_and_value(revocation)]) for revocation in sorted(revocations)]


def _skipped_records(skipped: Mapping[str, str]) -> list[dict[str, Any]]:
    return [dict([key_and_value(revocation)], holder=holder) for revocation, holder in skipped.items()]


def _server_record(name: str, lack: Lack | None, with_file: Mapping[str, bool]) -> dict[str, Any]:
    return {"name": name, "in_effect": lack is None, "reason": lack, "has_file": with_file.get(name)}
