"""tls client --replace: revokes the older certificates that have a right that the new one lacks.

The revocation is checked first, then the certificate is replaced, and then the older ones are revoked. The CA's
directory records every certificate, so a repetition finds them again, and finishes an interrupted command.
"""

import time
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from raftctl.cli.context import CommandContext
from raftctl.commands.tls.issued import Issued, check_holder, holders_report, say_whose, write_certificates
from raftctl.commands.tls.revoke_subject import Evidence, Subject
from raftctl.deploy.state import CLUSTER_FILE
from raftctl.output.rights import grants
from raftnode.cli_common.advice import Advice, raftctl
from raftnode.config.values import rfc3339
from raftnode.wire.identity import CLIENT, Caller, Identity
from raftnode.wire.revocations import by_serial
from raftnode.wire.rights import includes
from raftnode.wire.tls import Certificate
lazy from raftctl.commands.tls.revoke_target import Home, Link, choose_target, find_home, prefer_admin
lazy from raftctl.commands.tls.revoking import revoke_everywhere, revoke_offline
lazy from raftctl.pki.directory import Pki


def wider_certificates(pki: Pki, identity: Identity) -> list[Certificate]:
    """Return the certificates that must be revoked before a client has no more than these rights."""
    wider = [found for found in _certificates_of(pki, identity.name) if not includes(identity, found.identity)]
    current = pki.current.get(identity.name)
    widens = current is not None and includes(identity, current.identity) and not includes(current.identity, identity)
    # access.toml does not show whether the nodes have a revocation. So a repetition asks them, but a widening need not.
    return [] if widens and all(map(pki.is_revoked, wider)) else wider


def _certificates_of(pki: Pki, name: str) -> list[Certificate]:
    """Return a client's certificates that have not expired. The current one may come from another program."""
    known = {found.serial: found for found in (*pki.issued, *pki.current.values())}
    own = (found for found in known.values() if (found.identity.kind, found.identity.name) == (CLIENT, name))
    return [found for found in own if found.not_after > time.time()]


def narrow(ctx: CommandContext, pki: Pki, identity: Identity, days: int, wider: Sequence[Certificate]) -> None:
    """Give a client a certificate with these rights, and revoke the `wider` ones. Raises CommandError."""
    order = _Narrowing(ctx, pki, identity, days, wider)
    check_holder(ctx, pki, identity, pki.current.get(identity.name))
    if ctx.option("offline"):
        revoke_offline(ctx, Home(pki, None), order)
    else:
        home = find_home(ctx, ctx.option("cluster_file"), ctx.option("pki"), needs_pki=True)._replace(pki=pki)
        choose_target(ctx, home, installs=False)
        prefer_admin(ctx, pki, order.revocations)
        revoke_everywhere(ctx, home, order)
    # A damaged record may be that of a wider certificate.
    if damage := pki.damage():
        raise damage


class _Narrowing:
    """The `Order` that replaces a client's certificate."""

    def __init__(
        self, ctx: CommandContext, pki: Pki, identity: Identity, days: int, wider: Sequence[Certificate]
    ) -> None:
        self._ctx, self._pki, self._identity, self._days, self._wider = ctx, pki, identity, days, wider
        self.revocations = frozenset(by_serial(found.serial) for found in wider)
        self._issued: Issued | None = None

    def subject(self, pki: Pki | None, evidence: Evidence, link: Link | None) -> Subject:
        self._pki.learn(evidence.shared)
        return Subject(self.revocations)

    def begin(self) -> None:
        self._issued = self._issued or write_certificates(self._ctx, self._pki, [(self._identity, self._days)], {})

    def report(self, state: str, *, changes: bool, new: Collection[str], fields: Mapping[str, Any]) -> None:
        ctx, name, issued = self._ctx, self._identity.name, self._issued
        assert issued is not None, "`begin()` comes first"
        lines = []
        for found in self._wider:
            older = f"the older certificate {found.serial} ({grants(found.identity)})"
            lines.append(f"{older} {state}" if state else f"would revoke {older}")
        changes = changes or bool(issued.new)
        ctx.output.emit(holders_report(ctx, self._pki, issued, changes=changes, also="\n".join(lines), **fields))
        if state:
            say_whose(ctx, name, self._pki.directory / name)

    def again(self, pki: Pki | None, subject: Subject, **changes: Any) -> Advice:
        """One serial number is enough, because `tls revoke` also shares the others in the CA's file."""
        options = ["--install"] if changes.get("install_") else []
        if (cluster_file := self._ctx.option("cluster_file")) != CLUSTER_FILE:
            options += ["-f", cluster_file]
        return raftctl("tls revoke", self._wider[-1].serial, *options, *self._pki.option)


def say_what_still_works(ctx: CommandContext, pki: Pki, identity: Identity) -> None:
    """Name a client's older certificates and its tokens, which the new certificate does not end."""
    current = pki.current[identity.name]
    for found in _certificates_of(pki, identity.name):
        if found.serial != current.serial and pki.is_usable(found):
            until = rfc3339(found.not_after)[:10]
            works = f"an older certificate ({grants(found.identity)}) still works until {until}; to revoke it now: "
            ctx.note(works + raftctl("tls revoke", found.serial, *pki.option))
    for token in pki.access.tokens:
        is_live = token.ends_at is None or token.ends_at > time.time()
        is_wider = token.identity.name == identity.name and not includes(identity, token.identity)
        if is_wider and is_live and not pki.revokes(Caller(token.identity, serial=token.serial)):
            works = f"warning: a token of {identity.name} ({grants(token.identity)}) has more rights; to revoke it: "
            ctx.note(works + raftctl("tls revoke", token.serial, *pki.option))
