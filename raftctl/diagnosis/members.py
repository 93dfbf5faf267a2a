"""Turns the problems that `status` and `cluster health` report into findings, with the same words and a next step.

Several problems of one member are one finding: n3 is down, for example, because it cannot be reached.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import count
from pathlib import Path
from typing import Final

from raftctl.cluster.certificates import ROTATE
from raftctl.cluster.fetch import UNKNOWN_DIR
from raftctl.cluster.health import SAVE_FIRST, foreign_options
from raftctl.cluster.problems import (
    COPIED,
    DAMAGED,
    REPLACED,
    SETTLED_MS,
    SNAPSHOT_FAILED,
    Problem,
    is_out_of_reach,
    reach_table,
    replaced_data,
)
from raftctl.cluster.view import CUT_OFF, DOWN, FOREIGN, FULL, Member
from raftctl.cluster.waiting import JOINING, forming_problems, outsider_problems, reason_of
from raftctl.diagnosis.findings import Facts, Finding, Severity, by_urgency, find_large_files
from raftctl.diagnosis.remedies import MANUAL_PAGE, Step
from raftctl.output.text import human_duration
from raftnode.cli_common.advice import advise, advise_shell, keep_option, raftctl
from raftnode.cli_common.founders import awaits_founders
from raftnode.cli_common.text import quote
from raftnode.config.cluster_file import join_command, move_away
from raftnode.config.values import rfc3339
from raftnode.wire import legacy
from raftnode.wire.address import parse_address, parse_member_address, same_address
from raftnode.wire.client import NodeStatus
from raftnode.wire.codes import JoinState

CAUSES: Final = (
    "cut-off",
    "other-cluster",
    "foreign",
    "rejected",
    "lost-log",
    "full",
    "refused",
    "failed",
    "stuck",
    "down",
    "isolated",
    "catching-up",
    "starting",
)
"""The last words of codes, from causes to effects. The first one among a member's problems becomes its finding."""

HEADLINES: Final = {
    "other-cluster": "{} belong to a different cluster",
    "lost-log": "{} lost their logs",
    "full": "{} are out of disk space",
    "catching-up": "{} are catching up",
} | {word: "{} are " + word for word in ("rejected", "stuck", "isolated", "starting", "lagging", "unreachable")}
"""The headline for several members, by the last word of their code."""

SEEN_MS_MAX: Final = 10**12
"""The greatest plausible time since a node was last heard from: 31 years."""

PASSING: Final = ("starting", "catching-up", "lagging", "electing")
"""States that usually end without help."""

_WAIT_FOR_HEALTH: Final = Step(raftctl("wait --health healthy --timeout 1m"))


def member_findings(facts: Facts) -> Iterator[Finding]:
    """Give the problems of single members: certificates first, then whatever prevents a member from working."""
    problems: dict[str, list[Problem]] = {}
    is_replaced = any(problem.code == REPLACED for problem in facts.view.problems)
    isolated = [problem for problem in facts.view.problems if is_replaced and problem.code.endswith(".isolated")]
    for problem in facts.view.problems:
        if problem.code == REPLACED:
            evidence = tuple(effect.text for effect in isolated)
            yield Finding(Severity.CRITICAL, REPLACED, "", problem.text, evidence=evidence).with_step(
                _save_the_rest(facts)
            )
        elif problem in isolated or problem.code in (DAMAGED, SNAPSHOT_FAILED):
            continue
        elif problem.code == COPIED:
            yield _copy_finding(facts, problem)
        elif problem.code.startswith(("authority.", "certificate.", "reload.")):
            yield _file_finding(facts, problem)
        elif problem.subject and not _is_about_election(facts, problem):
            problems.setdefault(problem.subject, []).append(problem)
    found = [_finding(facts, member, sorted(problems[member], key=_rank)) for member in problems]
    found = by_urgency(sorted(found, key=lambda finding: _rank(Problem(finding.code, "", ""))))
    for position, finding in enumerate(found):
        if finding.code.endswith((".failed", ".isolated")):
            # Only one finding gets the table, which shows all connections.
            found[position] = finding._replace(table=_reach(facts))
            break
    yield from found


def _reach(facts: Facts) -> tuple[str, ...]:
    members = facts.view.members
    return tuple(reach_table({m.id: m.name for m in members}, [m.status for m in members if m.status is not None]))


def find_moved_members(facts: Facts) -> Iterator[Finding]:
    """Members that answer only at other addresses, while there is no leader.

    From here, a move looks the same as a partition that is seen through forwarded ports.
    """
    statuses = [m.status for m in facts.view.members if m.status is not None]
    lost = {node for status in statuses for node in status.cannot_dial}
    # If other nodes can connect to a member, its different address is only this machine's view.
    found = [m for m in facts.view.members if m.name in facts.elsewhere and not _is_reached(m, statuses)]
    missed = next((m for m in found if m.id in lost), None)
    if facts.view.leader is not None or missed is None:
        return
    places = ", ".join(f"{m.name} answers at {facts.elsewhere[m.name]}, not at {m.address}" for m in found)
    directories = dict.fromkeys(facts.data_dir(m.name) for m in facts.view.members)
    told = [word for directory in directories for word in ("--data-dir", directory)]
    commands = (raftctl("member update", m.name, "--address", facts.elsewhere[m.name], *told) for m in found)
    where = "here" if facts.is_on_one_machine else "on each node's machine, with that node's data directory"
    procedure = (
        f"only if the members now reach each other at these addresses, stop all nodes, run this {where}, "
        "then start them:",
        *commands,
        f"full procedure: MOVE A NODE TO ANOTHER ADDRESS in {MANUAL_PAGE}",
    )
    yield Finding(
        Severity.CRITICAL,
        "members.moved",
        "",
        f"either members have moved, or they are partitioned and answer through forwarded ports: {places}",
        evidence=(
            "if these are tunnels or published ports, change no address: check the members' network and firewalls",
            *facts.remedies.move(procedure),
        ),
    ).with_step(_check_connections(facts, missed))


def _is_reached(member: Member, statuses: Sequence[NodeStatus]) -> bool:
    """Return whether another node can connect to a member. A node that has just started does not know yet."""
    others = (s for s in statuses if s.node_id != member.id and s.uptime_ms > SETTLED_MS)
    return any(member.id not in status.cannot_dial for status in others)


def cluster_findings(facts: Facts) -> Iterator[Finding]:
    """Give the reason if the cluster does not work: no quorum, or no leader."""
    view = facts.view
    for problem in view.problems:
        if problem.code not in ("quorum.lost", "leader.none"):
            continue
        cut_off = next((facts.member(p.subject) for p in view.problems if p.code == CUT_OFF), None)
        evidence = [p.text for p in view.problems if p.code in ("election.state", "election.longest-log")]
        missing = [m for m in view.members if m.kind == "voter" and not m.up]
        if missing and cut_off is None:
            evidence.insert(0, "; ".join(_known_state(facts, m) or f"{m.name} is {m.condition}" for m in missing))
        if any(p.code == "majority.lost" for p in view.problems):
            evidence.append(f"{SAVE_FIRST}: see {facts.recovery_section('THE MAJORITY IS LOST')}")
            evidence += facts.remedies.recover_after_saving()
        if cut_off is not None:
            step = _check_network(facts, cut_off)
        elif missing and problem.code == "quorum.lost":
            step = _way_out(facts, missing[0], missing[0].state)
        else:
            step = Step(raftctl("events explain --since 10m"))
        yield Finding(Severity.CRITICAL, problem.code, "", problem.text, evidence=tuple(evidence)).with_step(step)


def find_awaited_voters(facts: Facts) -> Iterator[Finding]:
    """A new cluster that accepts no writes, because some of its voters have not joined, or have not been met."""
    if any(problem.code == REPLACED for problem in facts.view.problems):
        # That finding has the cause, and waiting would not help.
        return
    for problem in map(facts.remedies.adapt, forming_problems(facts.view.leader)):
        finding = Finding(Severity.CRITICAL, problem.code, "", problem.text)
        yield finding.with_step(_WAIT_FOR_HEALTH)


def find_waiting_nodes(facts: Facts) -> Iterator[Finding]:
    """Endpoints whose nodes have no data, and have not joined the cluster."""
    for address, problem in zip(facts.view.waiting, outsider_problems(facts.view.waiting), strict=True):
        again = raftctl("status -e", address)
        evidence = (facts.remedies.adapt(problem).remedy,)
        yield Finding(Severity.WARNING, problem.code, problem.subject, problem.fact, again, evidence=evidence)


def _copy_finding(facts: Facts, problem: Problem) -> Finding:
    """Return the finding for a member that two processes run as, with the command that stops the copy."""
    name, member = problem.subject, facts.member(problem.subject)
    assert member is not None, "the problem names a member"
    text, advice = problem.fact, problem.advice
    home = parse_address(member.address)[0], facts.data_dir(name)
    places = next((n.details.copies[member.id] for n in facts.nodes.values() if member.id in n.details.copies), [])
    away = [place for place in places if place.host != home[0]]
    if len(away) != 1:
        away = [place for place in places if place.data_dir != home[1]]
    if len(away) != 1 or not away[0].data_dir:
        step = facts.remedies.check_machine(name, Step("pgrep -af raftnode", facts.machine_of(name)))
        return Finding(Severity.CRITICAL, COPIED, name, text, evidence=(advice,)).with_step(step)
    host, directory = away[0].host, away[0].data_dir
    stop = f'kill "$(cat {quote(directory)}/LOCK)"'
    if host != home[0] or facts.machine_of(name):
        stop = f"ssh -n {quote(host)} {quote(stop)}"
    evidence = (f"the copy is {directory} on {host}: stop its process, and remove it",)
    step = facts.remedies.check_machine(name, Step(stop))
    return Finding(Severity.CRITICAL, COPIED, name, text, evidence=evidence).with_step(step)


def _file_finding(facts: Facts, problem: Problem) -> Finding:
    """Return the finding for a certificate that ends soon, or for files that a node cannot use."""
    severity = Severity.CRITICAL if problem.code.endswith(".ended") else Severity.WARNING
    name = problem.subject
    if problem.code == "reload.failed":
        check = f"raftnode config check --data-dir {quote(facts.data_dir(name))}"
        step = facts.remedies.check_files(name, Step(check, facts.machine_of(name)))
        finding = Finding(severity, problem.code, name, problem.text).with_step(step)
        return finding.shared("{} still use their previous settings or TLS files", problem.cause)
    there = f"{quote(facts.tls_dir(name))} on the machine of {name}" if name else "all nodes and clients"
    copy = f"then copy the new files that the command lists to {there}; no restart is needed"
    if problem.command:
        step = facts.remedies.renew([name], copy)
    else:
        step = facts.remedies.rotate_authority(Step(ROTATE, "", (copy,)))
    headline = "the certificates of {} " + ("have expired" if severity is Severity.CRITICAL else "expire soon")
    return Finding(severity, problem.code, name, problem.fact).with_step(step).shared(headline if name else "")


def _is_about_election(facts: Facts, problem: Problem) -> bool:
    """Return whether a problem only says that there is no leader, which is a separate finding."""
    return problem.code.startswith("election.") or (facts.view.leader is None and problem.code.endswith(".electing"))


def _rank(problem: Problem) -> int:
    word = problem.code.rpartition(".")[2]
    return CAUSES.index(word) if word in CAUSES else len(CAUSES)


def _finding(facts: Facts, name: str, problems: Sequence[Problem]) -> Finding:
    """Return one finding for all problems of a member. The first problem decides its code and its next step."""
    main, member = problems[0], facts.member(name)
    assert member is not None, "a problem is about a member, or about none"
    word = main.code.rpartition(".")[2]
    if member.waiting is not None:
        finding = Finding(_severity(facts, member, word), main.code, name, main.fact, evidence=(main.remedy,))
        headline = "{} are waiting without data" if member.waiting.node_name == name else ""
        return finding.with_step(_way_out(facts, member, word)).shared(headline, reason_of(member.waiting))
    if main.code == JOINING:
        return _joining_finding(member, problems).shared("{} are joining")
    known = _known_state(facts, member)
    text, *evidence = (known if known and p.code.endswith(f".{DOWN}") else p.text for p in problems)
    is_awaited = not member.has_run and name not in facts.processes
    if word == DOWN and (member.has_run or (is_awaited and member.address not in facts.not_listening)):
        text += f": {_why_down(facts, member)}"
    if word == DOWN and is_awaited:
        evidence += facts.remedies.join(facts.target(name), _not_joined(facts, member))
    if word == DOWN and member.has_run and member.drained:
        evidence.append(f"{name} is drained, so it may have been stopped for maintenance")
    evidence += _last_heard(facts, member)
    if word in _EVIDENCE:
        evidence += _EVIDENCE[word](facts, member)
    evidence += _local_process(facts, member, word)
    # A member that has run on another machine gets the advice of `_if_it_is_gone()`.
    if word == DOWN and (not member.has_run or name in facts.processes):
        evidence += if_it_is_unwanted(facts, member)
    if main.code == "leader.unreachable":
        evidence.append(f"no member reports that problem; if {name} has another address from here, add that to -e")
    finding = Finding(_severity(facts, member, word), main.code, name, text, evidence=tuple(evidence))
    return finding.with_step(_way_out(facts, member, word)).shared(*_headline(facts, member, word))


def _headline(facts: Facts, member: Member, word: str) -> tuple[str, str | None]:
    """Return the headline and the detail for a member in the state `word`."""
    if word != DOWN:
        return HEADLINES.get(word, ""), None
    if not member.has_run:
        return "{} have never answered the leader", None
    if (process := facts.processes.get(member.name)) is None:
        return "{} are " + member.condition, _why_down(facts, member)
    if process.process is not None and not process.is_stopped:
        return "{} are running, but do not answer", _why_down(facts, member)
    return ("{} are down", None) if process.is_stopped or process.damage else ("{} are down: they are not running", "")


def _joining_finding(member: Member, problems: Sequence[Problem]) -> Finding:
    """Return the finding for a member whose main problem is its unfinished join. Its removal is never the next step."""
    main, *others = problems
    advice, step = main.remedy, _WAIT_FOR_HEALTH
    if member.joining is not None and member.joining.state == JoinState.REFUSED:
        advice, step = main.advice, Step(main.command)
    evidence = tuple(filter(None, (advice, *(problem.text for problem in others))))
    return Finding(Severity.WARNING, JOINING, member.name, main.fact, evidence=evidence).with_step(step)


def _severity(facts: Facts, member: Member, word: str) -> Severity:
    """A member's problem is critical if it costs a vote and does not pass, or if the member reaches no cluster."""
    is_lost_leader = facts.view.leader is None and member.role == "leader"
    costs_vote = member.kind == "voter" and (not member.up or is_lost_leader) and word not in PASSING
    return Severity.CRITICAL if costs_vote or word in ("cut-off", "other-cluster") else Severity.WARNING


def _not_joined(facts: Facts, member: Member) -> Iterator[str]:
    """Give the steps for a member that has never answered. `raftnode join` leaves no trace on the members."""
    leader = facts.view.leader
    if leader is not None and leader.tls is not None and leader.tls.until:
        yield advise("it needs a certificate first", "tls node", member.name)
    yield advise_shell("if it has not joined yet, first run on its machine", _join(facts, member))
    if member.address not in facts.not_listening:
        reason = "if it is already running, it may be partitioned; check on its machine"
        yield advise(reason, "doctor --data-dir", facts.data_dir(member.name))


def if_it_is_unwanted(facts: Facts, member: Member) -> Iterator[str]:
    """Yield the advice that undoes an unfinished `member add`, if the removal costs no vote and can be committed."""
    if facts.view.can_commit and not facts.view.joint and (member.kind == "learner" or not member.has_run):
        yield facts.remedies.remove_unwanted(member.name)


def _last_heard(facts: Facts, member: Member) -> Iterator[str]:
    # A full member that cannot store the leader's term answers everybody but the leader.
    is_missed = not member.up and member.state != FULL
    if is_missed and member.seen_ms is not None and facts.view.leader and 0 <= member.seen_ms < SEEN_MS_MAX:
        heard = (facts.now if facts.asked_at is None else facts.asked_at) - member.seen_ms / 1000
        ago = human_duration(max(0.0, facts.now - heard))
        yield f"{facts.view.leader.node_name} last heard from it at about {rfc3339(heard)}, {ago} ago"


def _local_process(facts: Facts, member: Member, word: str) -> Iterator[str]:
    """Give the state of a member's process, if its data directory is on this machine."""
    process = facts.processes.get(member.name)
    if process is None:
        return
    if process.process is None:
        if word == "refused" or _is_taken(facts, member):
            yield f"{member.name} is not running: another program is using its address"
    elif word in ("failed", DOWN) and not process.is_stopped:
        where = process.listen or process.address
        yield f"{member.name} runs as process {process.process}, which should listen at {where}"


def _down_elsewhere(facts: Facts, member: Member) -> Iterator[str]:
    """Give the steps for a member that is down, and whose process cannot be seen from here."""
    if not member.has_run or member.name in facts.processes:
        return
    yield from facts.remedies.bring_back(facts.target(member.name), _if_it_has_stopped(facts, member))
    yield from _if_it_is_gone(facts, member)


def _if_it_has_stopped(facts: Facts, member: Member) -> Iterator[str]:
    node = facts.target(member.name)
    is_closed = member.address in facts.not_listening
    if is_closed and facts.remedies.start_all():
        # The finding's next step starts it.
        reason = "unless a firewall rejects the connection, it has stopped; to see why, run on its machine"
        yield advise(reason, "doctor --data-dir", node.data_dir)
    elif is_closed:
        closed = f"nothing listens at {member.address}, or a firewall rejects the connection"
        reason = f"{closed}; if {member.name} is not running, start it"
        yield facts.remedies.start(node).advice(reason)
        if member.kind == "learner" and not (node.is_service or facts.view.is_embedded):
            yield f"if {member.name} has joined by the boot line, use that line instead, or it never asks for its vote"


def _silent_members(facts: Facts, member: Member) -> Iterator[str]:
    return (problem.text for problem in facts.view.problems if problem.code == "election.silent")


def _foreign_node(facts: Facts, member: Member) -> Iterator[str]:
    """Give the steps for a member at whose address a node of another cluster answers."""
    yield advise("the node there has data of another cluster; see which one", "status", *foreign_options([member]))
    yield from facts.remedies.evict_foreign(facts.target(member.name), _evict_by_hand(facts, member))


def _evict_by_hand(facts: Facts, member: Member) -> Iterator[str]:
    name, own, other = member.name, facts.data_dir(member.name), facts.foreign_directories.get(member.address)
    if _is_displaced(facts, member):
        yield facts.remedies.start(facts.target(name)).advice(
            f"it runs on {other}, not on the directory of {name}; to bring {name} back, stop that node, then"
        )
    elif facts.view.voters_up >= facts.view.quorum:
        if other != own:
            yield f"if it is not running on {own}, just stop it, and start {name}: its data may be intact"
        if _is_namesake(facts, member):
            choice = f"only if you choose this one of the two clusters ({facts.view.cluster_id})"
            yield f"{choice}, save that node's data, and give it up: " + _rebuild(facts, member).command
            yield from _join_again(facts, member)
            return
        away = move_away(Path(own))
        yield advise_shell(f"to bring {name} back, first stop that node and move its data away, on its machine", away)
        yield from _join_again(facts, member)[1:]


def _lost_data(facts: Facts, member: Member) -> Iterator[str]:
    """Give the steps for a member that has lost its data."""
    if facts.view.voters_up >= facts.view.quorum:
        yield from _join_again(facts, member)
    else:
        down = ", ".join(m.name for m in _may_come_back(facts))
        first = f"first bring back {down}; if that is impossible, " if down else ""
        yield f"it cannot be removed without a quorum: {first}see {facts.recovery_section('THE MAJORITY IS LOST')}"


def _join_again(facts: Facts, member: Member) -> list[str]:
    """Return what follows the removal of a member. By hand, the first step moves its data away."""
    manual = facts.recovery_section("RECOVER FROM A DEAD DISK")
    return [*_rebuild(facts, member).instructions, f"full procedure: {manual}"]


def _rebuild(facts: Facts, member: Member) -> Step:
    options = keep_option(facts.view.has_certificates)
    return facts.remedies.rebuild(facts.target(member.name), _join(facts, member), options)


_EVIDENCE: Final[Mapping[str, Callable[[Facts, Member], Iterator[str]]]] = {
    "cut-off": _silent_members,
    "foreign": _foreign_node,
    "rejected": _lost_data,
    "lost-log": _lost_data,
    "down": _down_elsewhere,
}
"""The function that explains a state and its remedy, by the last word of its code."""


def _if_it_is_gone(facts: Facts, member: Member) -> Iterator[str]:
    """Give the steps for a member whose machine will not come back. Without a leader, no member can be changed."""
    view = facts.view
    if view.leader is None or view.voters_up < view.quorum:
        return
    gone = f"if the machine of {member.name} is permanently lost"
    if awaits_founders(view.leader) and member.name in view.leader.awaited_voters:
        manual = "see A LOST DIRECTORY in raftnode-embedded(7)"
        yield f"{member.name} may have the only copy of the data; {gone}, restore a backup: {manual}"
        return
    if member.kind != "voter":
        yield f"{gone}, " + facts.remedies.replace(member.name)
        return
    names = (f"n{number}" for number in count(max(m.id for m in view.members) + 1))
    new = next(free for free in names if facts.member(free) is None)
    yield f"{gone}, " + facts.remedies.replace(member.name, new)
    yield f"full procedure: {facts.remedies.section('REPLACE A NODE')}"


def _known_state(facts: Facts, member: Member) -> str:
    """Return the state of a silent member whose process can be seen on this machine; empty for other members."""
    process = facts.processes.get(member.name)
    if process is None or member.state != DOWN or not member.has_run or member.waiting is not None:
        return ""
    runs = process.process is not None and not process.is_stopped
    return f"{member.name} is running, but does not answer" if runs else f"{member.name} is down"


def _is_displaced(facts: Facts, member: Member) -> bool:
    """Return whether a node of another cluster has the member's address, but has left its data directory alone.

    Without a majority, that node may be the member's successor, which must not be stopped.
    """
    own, other = facts.data_dir(member.name), facts.foreign_directories.get(member.address, "")
    return facts.view.voters_up >= facts.view.quorum and own != UNKNOWN_DIR and other not in ("", own)


def _is_namesake(facts: Facts, member: Member) -> bool:
    """Return whether the other cluster at the member's address has this one's name, and so may have the real data."""
    if member.foreign_id:
        return any(side.cluster_id == member.foreign_id for side in facts.view.sides)
    # Without that node's status, as in a bundle, only its refusal has the name.
    return legacy.refusing_cluster(facts.failures.get(member.address, "")) == facts.view.name


def _is_taken(facts: Facts, member: Member) -> bool:
    """Return whether another program listens at the member's address, so that the node itself does not run."""
    process, address = facts.processes.get(member.name), member.address
    is_silent = address in facts.not_listening or address in facts.unreached
    return process is not None and process.process is None and address in facts.failures and not is_silent


def _join(facts: Facts, member: Member) -> str:
    others = [m.address for m in facts.view.members if m.id != member.id and m.up]
    data_dir = Path(facts.data_dir(member.name))
    return join_command(others, member.name, member.address, data_dir, observer=member.kind == "observer")


def _why_down(facts: Facts, member: Member) -> str:
    process = facts.processes.get(member.name)
    if process is not None and process.is_stopped:
        return f"its process {process.process} is stopped (SIGSTOP, Ctrl-Z or a debugger)"
    if process is not None and process.process is None:
        return (
            f"it is not running, and its data is damaged: {process.damage}" if process.damage else "it is not running"
        )
    return facts.failures.get(member.address) or "it does not answer"


def _way_out(facts: Facts, member: Member, word: str) -> Step:
    """Return the next step for a member in the state `word`."""
    if member.waiting is not None:
        if member.waiting.is_cause_known or not member.has_run:
            return _WAIT_FOR_HEALTH
        # A volume that is not mounted looks like a lost disk.
        return facts.remedies.check_machine(member.name, Step("lsblk -f", facts.machine_of(member.name)))
    return _WAYS.get(word, _look_at_events)(facts, member)


def _replace(facts: Facts, member: Member) -> Step:
    """Remove a member that lost its data, and let it join again; first start another member if the quorum needs it.

    If the others have lost their data too, save the remaining data.
    """
    view = facts.view
    if view.voters_up >= view.quorum:
        return Step(_rebuild(facts, member).command)
    other = next((m for m in _may_come_back(facts) if m is not member), None)
    return _save_the_rest(facts) if other is None else _start(facts, other)


def _may_come_back(facts: Facts) -> list[Member]:
    """Return the voters that are down, and whose data is not known to be damaged."""
    damaged = {name for name, process in facts.processes.items() if process.damage}
    return [m for m in facts.view.members if m.kind == "voter" and m.state == DOWN and m.name not in damaged]


def _save_the_rest(facts: Facts) -> Step:
    """Compare the data directories of the voters that still have data, if they are on one machine.

    The nodes without data run there too. They must be stopped, because they occupy the addresses.
    """
    running = [(m, m.status) for m in facts.view.members if m.kind == "voter" and m.status is not None]
    old, _ = replaced_data([status for _, status in running])
    holders = old or [member.name for member, status in running if status.last_log_index > 0]
    machines = {facts.machine_of(name) for name in holders}
    directories = dict.fromkeys(facts.data_dir(m.name) for m, _ in running if facts.machine_of(m.name) in machines)
    if len(machines) != 1 or UNKNOWN_DIR in directories:
        return facts.remedies.recover(())
    return facts.remedies.recover(directories, machines.pop())


def _replace_foreign(facts: Facts, member: Member) -> Step:
    """Give up the other node only if this cluster has a majority and another name. Otherwise either may be wrong."""
    if _is_displaced(facts, member):
        return _find_listener(facts, member)
    if facts.view.voters_up < facts.view.quorum or _is_namesake(facts, member):
        return _ask_who_is_there(facts, member)
    return _replace(facts, member)


def ask_other_cluster(facts: Facts) -> Step:
    """Ask the cluster of the other machines how to bring this cluster's nodes back."""
    return Step(raftctl("doctor", *foreign_options([m for m in facts.view.members if m.state == FOREIGN])))


def _ask_who_is_there(facts: Facts, member: Member) -> Step:
    if member.is_unforwarded:
        return facts.remedies.find_route()
    return Step(raftctl("status", *foreign_options([member])))


def _find_what_fills_the_disk(facts: Facts, member: Member) -> Step:
    look = Step(find_large_files(facts.data_dir(member.name)), facts.machine_of(member.name))
    return facts.remedies.make_room(member.name, look)


def _start(facts: Facts, member: Member) -> Step:
    """Start a node that does not run, and continue one that is stopped.

    A running node may listen elsewhere, or its events may explain the problem. If its process is not visible from here,
    examine its machine: a refused connection does not show that the node has ended.
    """
    on, directory = facts.machine_of(member.name), facts.data_dir(member.name)
    process = facts.processes.get(member.name)
    if process is None and not member.has_run:
        return facts.remedies.start(facts.target(member.name))
    if process is not None and process.is_stopped:
        return Step(f"kill -CONT {process.process}", on)
    if process is not None and process.damage:
        return _replace(facts, member)
    if _is_taken(facts, member):
        return _find_who_answers(facts, member)
    if process is not None and process.process is not None:
        if member.address in facts.not_listening:
            return _check_connections(facts, member)
        if member.address in facts.unreached:
            return facts.remedies.examine(facts.target(member.name))
        return Step(raftctl("events explain --data-dir", directory), on)
    if process is not None:
        return facts.remedies.start(facts.target(member.name))
    if member.address in facts.not_listening and (start := facts.remedies.start_all()):
        return start
    return facts.remedies.examine(facts.target(member.name))


def _check_connections(facts: Facts, member: Member) -> Step:
    """If no node can connect to a member, examine its own machine, else the network from a node that cannot."""
    statuses = [m.status for m in facts.view.members if m.status is not None and m.id != member.id]
    unable = [status for status in statuses if member.id in status.cannot_dial]
    if is_out_of_reach(member.id, statuses) and (address := _right_address(facts, member)):
        # The leader makes the change itself, so the command must ask it at its real address.
        reach = ("-e", address) if member.role == "leader" else ()
        return Step(raftctl("member update", member.name, "--address", address, *reach))
    if not unable or len(unable) == len(statuses) > 1:
        # Its machine has its addresses, its settings and the node's own status.
        return facts.remedies.examine(facts.target(member.name))
    one = unable[0]
    has_certificate = one.tls is not None and one.tls.until
    used = ("--credentials", facts.tls_dir(one.node_name)) if has_certificate else ()
    return Step(raftctl("status -e", member.address, *used), facts.machine_of(one.node_name))


def _right_address(facts: Facts, member: Member) -> str:
    """Return the right address of a member on this machine, if the others use a wrong one; empty: not known."""
    process = facts.processes.get(member.name)
    if process is None or process.process is None or process.is_stopped:
        return ""
    address = process.listen
    try:
        parse_member_address(address)
    except ValueError:
        # Without the setting, the address that the others use has changed. If the node listens at all addresses of the
        # machine, it is not known which of them the others can reach.
        return ""
    return "" if same_address(address, member.address) else address


def _find_who_answers(facts: Facts, member: Member) -> Step:
    """One side refuses the other: examine the node's own certificate, if that node answers at the address."""
    process = facts.processes.get(member.name)
    if process is not None and process.process is None:
        return _find_listener(facts, member)
    return facts.remedies.examine(facts.target(member.name))


def _find_listener(facts: Facts, member: Member) -> Step:
    look = Step(f"ss -ltnp 'sport = :{member.address.rpartition(':')[2]}'", facts.machine_of(member.name))
    return facts.remedies.check_machine(member.name, look)


def _check_network(facts: Facts, member: Member) -> Step:
    """Look at the machine's own addresses, and try another member's machine."""
    other = next(m for m in facts.view.members if m is not member)
    return facts.remedies.check_network(Step(f"ip -brief address; {_ping(other)}", facts.machine_of(member.name)))


def _try_from_leader(facts: Facts, member: Member) -> Step:
    """A member runs but does not hear from the leader: check the network between the two machines."""
    leader = facts.view.leader
    assert leader is not None, "no member is isolated without a leader"
    return facts.remedies.check_network(Step(_ping(member), facts.machine_of(leader.node_name)))


def _ping(member: Member) -> str:
    return f"ping -c 3 {quote(parse_address(member.address)[0])}"


def _wait(facts: Facts, member: Member) -> Step:
    return _WAIT_FOR_HEALTH


def _wait_for_progress(facts: Facts, member: Member) -> Step:
    return facts.after_load(_WAIT_FOR_HEALTH, "then wait until the members are up to date: " + _WAIT_FOR_HEALTH.command)


def _look_at_events(facts: Facts, member: Member) -> Step:
    node = () if member.status is None else ("--node", member.name)
    return Step(raftctl("events explain --since 10m", *node))


_WAYS: Final[Mapping[str, Callable[[Facts, Member], Step]]] = {
    "cut-off": _check_network,
    "other-cluster": lambda facts, _: ask_other_cluster(facts),
    "foreign": _replace_foreign,
    "rejected": _replace,
    "lost-log": _replace,
    "full": _find_what_fills_the_disk,
    "refused": _find_who_answers,
    "failed": _check_connections,
    "down": _start,
    "isolated": _try_from_leader,
    "unreachable": _ask_who_is_there,
    "catching-up": _wait_for_progress,
    "starting": _wait,
    "lagging": _wait_for_progress,
}
"""The function that finds the next step for each state, by the last word of its code."""
