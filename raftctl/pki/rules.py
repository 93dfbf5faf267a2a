"""The rules that the `tls` commands and `deploy` share: lifetimes, due dates, hosts, and the guard against lockout."""

import ipaddress
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import RefusedError
lazy from raftnode.wire.tls import Certificate

NODE_DAYS: Final = 365
CLIENT_DAYS: Final = 90
"""How long certificates last by default."""
RENEW_DAYS: Final = 30
DAY_S: Final = 86400.0
SERIAL_DIGITS_MIN: Final = 8
"""Fewer hexadecimal digits, such as db01, are a name, unless a certificate with that serial number is known."""
SECRET: Final = r"[A-Za-z0-9_-]{43}"
"""The form of a token's secret."""


def lifetime_days(certificate: Certificate) -> int:
    """Return how long a certificate lasts. Its renewal lasts as long."""
    return max(1, int((certificate.not_after - certificate.not_before) // DAY_S))


def is_due(certificate: Certificate, authorities: Collection[Certificate], now: float) -> bool:
    """Return whether to renew a certificate now, which is no later than a node would warn of it.

    No certificate outlasts the CA, so a renewal would not help one that ends with it.
    """
    last = max(authority.not_after for authority in authorities)
    return certificate.not_after < last and now > certificate.due_at(RENEW_DAYS * DAY_S)


def certificate_host(host: str) -> str:
    """Return a host as a certificate has it."""
    try:
        return str(ipaddress.ip_address(host.strip("[]").partition("%")[0]))
    except ValueError:
        return host.rstrip(".")


def check_no_lockout(
    serials: Mapping[str, str], revoked: Collection[str], options: Sequence[object], then: str = ""
) -> None:
    """Raise RefusedError if these revocations would lock out a member, which may cost the cluster its quorum.

    `serials` has the certificate that each member will use. The advice has the `options`, and ends with `then`.
    """
    if names := [name for name, serial in serials.items() if serial in revoked]:
        raise RefusedError(
            f"revoking the current certificate of {', '.join(names)} would lock a member out",
            "the other nodes would refuse it at once",
            advise("remove the member, or first renew it", "tls renew", *names, *options) + then,
        )
