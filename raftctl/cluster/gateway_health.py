"""The state of an etcd gateway, as gateway_probe.py finds it, and its problems.

None of these makes a cluster degraded, because scripts wait for a healthy cluster before they start its gateways.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from raftctl.cluster.problems import Problem
from raftctl.cluster.view import DOWN, HEALTHY
from raftctl.output.text import escape_text
from raftnode.cli_common.advice import raftctl
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.revocations import RevocationStatus

UNHEALTHY: Final = "unhealthy"
UNREACHABLE: Final = "unreachable"
UNKNOWN: Final = "unknown"
REMOVED: Final = "gateway.removed"


class Gateway(NamedTuple):
    """One gateway at one moment."""

    member_id: int
    member: str
    """The name of its node; empty: that node was removed."""
    url: str
    state: str
    reason: str = ""
    ending: tuple[tuple[str, str, str], ...] = ()
    """Its clients whose access ends soon: "certificate" or "token", the name, and the end (RFC 3339)."""
    access: str | None = None
    """The SHA-256 of its access.toml, or "" if it has none. None if it did not answer, or serves without TLS."""
    is_reached: bool = False
    """Whether any program has answered at its URL."""
    refusals: tuple[tuple[str, int], ...] = ()
    """Each of its limits, with the number of recent refusals; empty: unknown."""
    revocations: RevocationStatus | None = None
    """None as for `access`, or if its version shares no revocations."""
    is_denied: bool = False
    """Whether the nodes refuse its certificate."""

    @property
    def is_silent(self) -> bool:
        return self.state in (DOWN, UNREACHABLE) and not self.is_reached

    @property
    def answers(self) -> bool:
        return self.state in (HEALTHY, UNHEALTHY)

    def record(self) -> dict[str, Any]:
        """Return the gateway as JSON."""
        ending = [{"kind": kind, "name": name, "until": until} for kind, name, until in self.ending]
        known = {"member_id": self.member_id, "member": self.member or None, "url": self.url, "state": self.state}
        return known | {"reason": self.reason or None, "ending": ending}


def gateway_problems(gateways: Sequence[Gateway]) -> Iterator[Problem]:
    """Give the gateways that do not serve, and those that still run for a removed node."""
    for each in gateways:
        if not each.member:
            fact = f"the node with id {each.member_id} was removed, but its gateway still runs at {each.url}"
            yield Problem(REMOVED, "", escape_text(fact), "stop it")
        elif each.state not in (HEALTHY, UNKNOWN):
            fact = escape_text(f"the gateway of {each.member} at {each.url} is {each.state}: {each.reason}")
            problem = Problem(f"gateway.{each.state}", each.member, fact)
            forget = raftctl("member forget-gateway", each.member)
            advice = "start it; or if it was retired" if each.state == DOWN else "if it was retired"
            if each.is_denied:
                renew = raftctl("tls renew", each.member + GATEWAY_SUFFIX)
                problem = problem._replace(advice="find out why; if it is to serve, issue a new one", command=renew)
            yield problem if each.answers else problem._replace(advice=advice, command=forget)
