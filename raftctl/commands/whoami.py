"""raftctl whoami: this client's name and rights."""

import time
from datetime import datetime

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.output.report import Report
from raftctl.output.rights import key_limits, rights_record
from raftctl.output.text import escape_text
from raftctl.pki.rules import SERIAL_DIGITS_MIN
from raftnode.wire.client import CallerResult, GetCaller, GetStatus
from raftnode.wire.counted import counted
from raftnode.wire.identity import Identity, Right, parse_identity


@command("whoami", connects=True)
def whoami(ctx: CommandContext) -> None:
    """Show your identity and permissions in the cluster.

    `raftctl tls revoke` accepts the serial number of the certificate or token.

    Example: raftctl whoami
    """
    with ctx.cluster() as cluster:
        if ctx.trust is None:
            name = cluster.call_any(GetStatus(0)).status.cluster_name
            text = f"anonymous: the connection to {escape_text(name)} does not use TLS, so every client has full access"
            ctx.output.emit(Report("whoami", {"name": None, "cluster": name, "tls": False}, text))
            return
        caller = cluster.call_any(GetCaller(0))
    identity = parse_identity(caller.uri, caller.read_uri)
    rights = [str(right.name).lower() for right in Right if right in identity.rights and right is not Right.CONNECT]
    ctx.output.emit(
        Report(
            "whoami",
            {
                "name": identity.name,
                "kind": identity.kind,
                "cluster": identity.cluster,
                "tls": True,
                "by": caller.by,
                "serial": caller.serial or None,
                "until": caller.until or None,
                **rights_record(identity),
                "rights": rights,
            },
            describe(identity, caller, rights, time.time()),
            names=[identity.name],
        )
    )


def describe(identity: Identity, caller: CallerResult, rights: list[str], now: float) -> str:
    """Return the caller in one line: `alice of prod, by token 7EAC04F1 until 2027-02-23 (90 days), may: read`."""
    # `tls revoke` would take fewer digits for a name.
    proof = f"{caller.by} {caller.serial.zfill(SERIAL_DIGITS_MIN)}" if caller.serial else caller.by
    if caller.until:
        left = datetime.fromisoformat(caller.until).timestamp() - now
        proof += f" until {caller.until[:10]} ({counted(round(left / 86400), 'day') if left > 0 else 'expired'})"
    limit = f"; {key_limits(identity)}" if identity.prefixes else ""
    return f"{identity} of {identity.cluster}, by {proof}, may: {', '.join(rights) or 'nothing'}{limit}"
