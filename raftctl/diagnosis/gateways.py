"""Findings about the etcd gateways."""

from collections.abc import Iterator

from raftctl.cluster.access import GATEWAY_FILE_DIFFERS, GATEWAY_MISSING, access_problems
from raftctl.cluster.gateway_health import (
    REMOVED,
    UNHEALTHY,
    UNKNOWN,
    UNREACHABLE,
    gateway_problems,
)
from raftctl.cluster.view import DOWN, HEALTHY
from raftctl.diagnosis.findings import AT_AUTHORITY, Facts, Finding, Severity
from raftctl.diagnosis.remedies import Step
from raftnode.cli_common.advice import advise, raftctl
from raftnode.cli_common.text import name_list
from raftnode.wire.gateway import GATEWAY_SUFFIX


def find_stopped_gateways(facts: Facts) -> Iterator[Finding]:
    """Gateways that do not serve, and those that still run for a removed node."""
    may_serve = any(each.member and each.state in (HEALTHY, UNKNOWN) for each in facts.gateways)
    for gateway in facts.gateways:
        problem = next(gateway_problems([gateway]), None)
        if problem is None:
            continue
        code, name, fact = problem.code, problem.subject, problem.fact
        if code == REMOVED:
            stop = facts.remedies.stop_removed_gateway(gateway.url)
            access = "unless the nodes require TLS and refuse its certificate, it can still read and write all keys"
            yield Finding(Severity.WARNING, code, name, fact, evidence=(access,)).with_step(stop)
            continue
        is_down = code == f"gateway.{DOWN}"
        node = facts.target(name)
        step = facts.remedies.start_gateway(node, gateway.url) if is_down else facts.remedies.examine_gateway(node)
        if gateway.is_denied:
            step = facts.remedies.renew([name + GATEWAY_SUFFIX], AT_AUTHORITY)
        elif gateway.state == UNHEALTHY:
            step = facts.after_load(step, step.advice("if no client explains it, look at the gateway"))
        evidence = (
            ["if it was retired on purpose: " + problem.command] if problem.command and not gateway.answers else []
        )
        if is_down and facts.is_on_one_machine:
            evidence += facts.remedies.start_test_gateway(node)
        # A firewall may keep only this machine from the gateways.
        severity = Severity.WARNING if may_serve or code == f"gateway.{UNREACHABLE}" else Severity.CRITICAL
        finding = Finding(severity, code, name, fact, evidence=tuple(evidence)).with_step(step)
        yield finding.shared("the gateways of {} are " + code.removeprefix("gateway."))


def find_unchecked_gateways(facts: Facts) -> Iterator[Finding]:
    """Gateways that could not be asked from here, and may have missed a revocation. Only TLS has an access.toml."""
    names: dict[str, list[str]] = {}
    for each in facts.gateways:
        if each.state == UNKNOWN and each.url.startswith("https://"):
            names.setdefault(each.reason, []).append(each.member)
    for reason, members in names.items():
        subject = members[0] if len(members) == 1 else ""
        whose = subject or f"each of {name_list(members)}"
        text = f"could not compare the access.toml of the gateway of {whose}: {reason}; check on its machine"
        # The endpoints of this command may not work there, so they are not added.
        check = str(raftctl("tls status"))
        yield Finding(Severity.NOTE, "gateway.unchecked", subject, text, check, members[0])


def find_missed_revocations(facts: Facts) -> Iterator[Finding]:
    """Gateways that lack a revocation, or have other tokens."""
    for problem in access_problems(facts.view, facts.gateways, facts.access):
        if problem.code == GATEWAY_MISSING:
            evidence = ["a gateway fetches the members' list four times a second, unless its version is too old"]
            step = facts.remedies.examine_gateway(facts.target(problem.members[0]))
        elif problem.code == GATEWAY_FILE_DIFFERS:
            evidence = ["a gateway reads its own copy, in the directory of its --credentials"]
            if facts.access.of_authority is None:
                names = [member.name for member in facts.view.members]
                evidence.append(advise("if that copy equals the CA's, the nodes need the file", "tls node", *names))
            step = facts.remedies.send_gateway_files(Step(problem.command))
        else:
            continue
        finding = Finding(Severity.WARNING, "gateway.access-differs", "", problem.fact, evidence=tuple(evidence))
        yield finding.with_step(step)
