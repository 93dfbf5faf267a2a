"""Findings about the limits at which nodes and gateways have refused clients."""

from collections.abc import Iterator
from typing import Final

from raftctl.cluster.gateway_health import UNKNOWN
from raftctl.diagnosis.findings import Facts, Finding, Severity
from raftctl.diagnosis.remedies import Step
from raftnode.cli_common.advice import raftctl
from raftnode.cli_common.text import name_list, printable
from raftnode.wire.counted import counted
from raftnode.wire.limits import RECENT_S, Holder, Limit

_MINUTES: Final = counted(RECENT_S // 60, "minute")
_AFTER_CHANGE: Final = "a changed setting applies when the node reloads or restarts"
_IN_PROGRAM: Final = "the program's settings= override the file; restart the program after a change"
_ENDS: Final = f"this warning ends {_MINUTES} after the last refusal"


def find_full_nodes(facts: Facts) -> Iterator[Finding]:
    """Nodes that have recently refused clients at a limit."""
    for name, node in facts.nodes.items():
        for limit, refusals in node.details.refusals.items():
            if not refusals.recent:
                continue
            evidence = [_describe_holder(refusals.top, limit)] if refusals.top else []
            if limit == Limit.CONNECTIONS:
                evidence.append("if a client leaks connections, restart it; otherwise raise limits.connections")
                evidence.append("if the node has logged limits.lowered, raise its limit of open files instead")
                evidence.append(_IN_PROGRAM if facts.view.is_embedded else _AFTER_CHANGE)
                step = facts.change_settings(name)
            else:
                evidence.append("clients retry until their timeout; if their calls fail, let them make fewer at once")
                step = Step(raftctl("top"))
            text = f"{name} {_describe_refusals(refusals.recent, limit)}"
            yield Finding(Severity.WARNING, "limit.reached", name, text, evidence=(*evidence, _ENDS)).with_step(step)


def find_full_gateways(facts: Facts) -> Iterator[Finding]:
    """Gateways that have recently refused clients at a limit. Their metrics are public, so they name no address."""
    evidence = (
        "the line limits.reached in the gateway's log names the client that holds the most",
        "if that client has a leak, restart it; otherwise spread the clients over more gateways",
        _ENDS,
    )
    for gateway in facts.gateways:
        for limit, recent in gateway.refusals:
            if recent and gateway.member:
                text = f"the gateway of {gateway.member} {_describe_refusals(recent, limit)}"
                finding = Finding(Severity.WARNING, "gateway.limit-reached", gateway.member, text, evidence=evidence)
                yield finding.with_step(
                    facts.remedies.search_gateway_log(facts.target(gateway.member), "limits.reached")
                )


def find_unchecked_limits(facts: Facts) -> Iterator[Finding]:
    """Servers whose refusals are not known. Those that do not answer have other findings."""
    old = [name for name, node in facts.nodes.items() if not node.details.refusals]
    unasked = []
    gateways = {each.member_id: each for each in facts.gateways}
    for member in facts.view.members:
        name, gateway = f"the gateway of {member.name}", gateways.get(member.id)
        if gateway is None:
            # A bundle has no answers of gateways.
            if member.id in facts.view.gateway_urls:
                unasked.append(name)
        elif gateway.state == UNKNOWN:
            unasked.append(name)
        elif gateway.answers and not gateway.refusals:
            old.append(name)
    for servers, reason in (old, "their version does not count them"), (unasked, "they cannot be asked from here"):
        if servers:
            text = f"refusals at the limits of these servers were not checked, because {reason}: {name_list(servers)}"
            yield Finding(Severity.NOTE, "limit.unchecked", "", text, raftctl("status -o wide"))


def _describe_refusals(recent: int, limit: str) -> str:
    return f"has refused clients {counted(recent, 'time')} in the last {_MINUTES}, at its limit of {_words(limit)}"


def _describe_holder(top: Holder, limit: str) -> str:
    host, _, port = top.remote.rpartition(":")
    client = printable(f"{top.caller or 'a client'} at {host}")
    return f"{client} held the most {_words(limit)}: {top.holds}; one of its connections came from port {port}"


def _words(limit: str) -> str:
    return printable(limit).replace("_", " ")
