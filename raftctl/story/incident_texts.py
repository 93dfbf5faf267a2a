"""Writes the text of an incident: what happened, its cause, and its effects. Every statement rests on events."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from raftctl.output.text import human_duration, with_article
from raftctl.story.cases import CHANGE, Case
from raftctl.story.elections import Election
from raftctl.story.others import NO_VOTE, Others
from raftctl.story.outages import INF, LOOK_S, Outage
from raftctl.story.runs import ends_run
from raftctl.story.timeline import LATE_S, seconds_of, without_id
from raftnode.config.text import name_list as _names
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord
from raftnode.wire.codes import RoleCause, role_cause, role_details

UNEXPLAINED: Final = "no event says why"

ENDED_FULL: Final = "its process ended before it recorded that it had room"

TIMES_MAX: Final = 5
"""The most times that are listed one by one."""

STEP_S: Final = 0.1
"""If a member was changed so much later than the incident began, the text says how much."""

_FAILURES: Final = {
    "data-lost": "its data was gone",
    "storage": "its disk failed",
    "machine": "its program could not apply an entry",
    "invariant": "a safety property did not hold",
    "open-files": "it could not open more files",
    "bug": "it met a programming error",
}

_AFTER: Final = {
    "crash": "after an unclean end (a kill, a crash, or a stop that it could not record)",
    "stop": "after a stop",
}

_HELD_UP: Final[Mapping[str, str]] = {
    RoleCause.SLOW_DISK: "slow disk",
    RoleCause.FULL_DISK: "full disk",
}
"""A pause is left out: it is a case of its own, and a leader may name one that had ended before its election."""


class Story(NamedTuple):
    """The text of a case. `cause` has no numbers, so that equal causes can be counted; empty: not known."""

    code: str
    text: str
    cause: str = ""


def tell(case: Case, heard: Collection[str]) -> Story | None:
    """Return the story of a case; None if it is not worth reporting. `heard`: the nodes whose events are known."""
    if not case.events and not case.elections:
        return None
    if case.kind == CHANGE:
        return about_members(case)
    starts = case.having("node.started")
    story = _about_cluster(case, starts) if starts and not case.node else None
    refusal = _about_refusal(case)
    story = story or (None if case.is_refused_late else refusal) or _about_end(case)
    story = story or _about_stall(case) or (_about_leader(case, heard) if case.elections else _about_trouble(case))
    if story is None:
        return refusal
    follows = [part for election in case.elections for part in _after(election, with_outage=not case.outages)]
    if case.node and (story.code != "quorum.lost" or not case.elections):
        either = " either" if case.fault in ("run", "pause") else ""
        follows[:0] = case.others.without(case.node).texts(either=either)
    if case.outages:
        follows.append(_no_writes(case.all_outages))
    if refusal and case.is_refused_late:
        follows.append(f"later, at {rfc3339(case.refused_at)}, {refusal.text}")
    return story._replace(text="; ".join([story.text, *follows, *_how_it_ended(case)]))


def tell_repeated(cases: Sequence[tuple[Case, Story]]) -> Story:
    """Return the story of a node that repeatedly lost the leadership for the same reason."""
    (first, story), times = cases[0], [rfc3339(case.begun) for case, _ in cases]
    when = f"at {_names(times)}" if len(times) <= TIMES_MAX else f"from {times[0]} to {times[-1]}"
    text = f"{first.node} lost the leadership {len(cases)} times, {when}: {story.cause or UNEXPLAINED}"
    if outages := [outage for case, _ in cases for outage in case.all_outages]:
        text += f"; {_no_writes(outages)}"
    return Story("leader.flapping", text, story.cause)


def _about_refusal(case: Case) -> Story | None:
    """Return which members refused a node, if any did. This comes first, because a refused node cannot work."""
    by_code: dict[str, list[EventRecord]] = {}
    for event in case.having("node.refused"):
        by_code.setdefault(str(event.data.get("code")), []).append(event)
    texts = [
        f"{_names(dict.fromkeys(event.node for event in same))} refused {case.node}: {reason_of(same[-1])}"
        for same in by_code.values()
    ]
    return Story("node.refused", "; then ".join(texts), f"{case.node} was refused") if texts else None


def _about_end(case: Case) -> Story | None:
    """Return how a node's process ended and began, if it did."""
    node, starts = case.node, case.having("node.started")
    after = [str(event.data.get("after")) for event in starts]
    if failed := case.having("node.failed"):
        return about_failure(failed[0])
    if "failure" in after:
        return about_start(starts[after.index("failure")])
    if "crash" in after:
        # No event dates the end of the process, which may have hung first. A node that stops because its data
        # directory was moved away cannot record that there.
        cause = _killed(node)
        silent = "stopped answering, and " if case.away and not case.is_away_longer else ""
        return Story("node.crashed", f"{node} {silent}was started again at {starts[-1].ts} {_AFTER['crash']}", cause)
    if "unknown" in after:
        return about_start(starts[after.index("unknown")])
    if "stop" in after:
        return Story("node.restarted", f"{node} was stopped and started again", f"{node} was restarted")
    if case.having("node.stopped"):
        return Story("node.stopped", f"{node} was stopped", f"{node} was stopped")
    if not starts:
        return None
    entry = starts[0].data.get("snapshot_index")
    began = "was started with an empty data directory" if not entry else f"was started from a snapshot of entry {entry}"
    if case.was_member:
        return Story("node.started", f"{node}, which had been removed, {began} as a new member")
    if case.ran_before:
        cause = f"{node} had lost its data"
        return Story("node.wiped", f"{cause}: it had run before, and {began}", cause)
    return about_start(starts[0]) if entry else Story("node.started", f"{node} was started for the first time")


def about_failure(event: EventRecord) -> Story:
    """Return why a node stopped itself."""
    why = _FAILURES.get(str(event.data.get("cause")), "it failed")
    return Story("node.failed", f"{event.node} stopped itself because {why}: {event.data.get('error')}", why)


def about_start(event: EventRecord) -> Story:
    """Return what the event of a start says alone. A node with a new data directory may have run with another one."""
    node, entry = event.node, event.data.get("snapshot_index")
    match event.data.get("after"):
        case "first" if entry:
            return Story("node.restored", f"{node} was started from a snapshot of entry {entry}")
        case "first":
            return Story("node.started", f"{node} was started for the first time with this data directory")
        case "failure":
            return Story("node.failed", f"{node} was started again after a failure, which no event names")
        case "crash":
            return Story("node.crashed", f"{node} was started again {_AFTER['crash']}", _killed(node))
        case "stop":
            return Story("node.restarted", f"{node} was started again {_AFTER['stop']}")
    return Story("node.restarted", f"{node} was started again; no event says how it had ended")


def _killed(node: str) -> str:
    return f"{node} was killed, its machine went down, or its data directory was gone"


def _about_cluster(case: Case, starts: Sequence[EventRecord]) -> Story:
    """Return which nodes were started before the first leader."""
    first = [event for event in starts if event.data.get("after") == "first"]
    again = [event for event in starts if event not in first]
    nodes, texts = {event.node for event in starts}, []
    if again:
        after = {str(event.data.get("after")) for event in again}
        how = _AFTER.get(after.pop(), "") if len(after) == 1 else ""
        away = f"away for {'up to ' * (len(nodes) > 1)}{lasting(case.away)}, and " if case.away else ""
        # The incident has the time at which writes ended.
        last = max(again, key=seconds_of)
        by = f"by {last.ts} " if not away and min(map(seconds_of, starts)) - case.begun >= LOOK_S else ""
        texts.append(f"{_were(again)} {away}started again {by}{how}".rstrip())
    if first:
        entries = {str(event.data["snapshot_index"]) for event in first if event.data.get("snapshot_index")}
        origin = f", with a snapshot of entry {_names(sorted(entries))}" if entries else ""
        where = " with this data directory" if again or case.ran_before else ""
        texts.append(f"{_were(first)} started for the first time{where}{origin}")
    if again:
        # A node that was started after the election has a separate incident.
        texts += Others(down=[node for node in case.others.down if node not in nodes]).texts(either=" either")
    return Story("cluster.started", "; ".join(texts))


def _were(events: Iterable[EventRecord]) -> str:
    """Return the nodes of these events, followed by "was" or "were"."""
    nodes = sorted({event.node for event in events})
    return f"{_names(nodes)} {'were' if len(nodes) > 1 else 'was'}"


def _about_stall(case: Case) -> Story | None:
    """Return what prevented a node from working, if anything."""
    node = case.node
    if full := case.having("storage.full") or (case.having("member.impaired") if case.fault == "full" else []):
        return about_full_disk(node, full[0])
    if paused := case.having("node.paused"):
        cause, seconds = f"the process of {node} did not run", _longest(paused, "seconds")
        return Story("node.paused", f"{cause} for about {seconds}: a signal, or a suspended or busy machine", cause)
    if slow := case.having("storage.slow"):
        return Story(
            "storage.slow",
            f"an fsync on {node} took {_longest(slow, 'fsync_seconds')}",
            f"the disk of {node} was slow",
        )
    return None


def about_full_disk(node: str, event: EventRecord) -> Story:
    """Return that a node's disk was full, with the event's reason if that says more."""
    cause, why = f"the disk of {node} was full", reason_of(event).removeprefix(f"{node} takes no entries: ")
    return Story("storage.full", cause if why == "no space is left on its disk" else f"{cause}: {why}", cause)


def _about_leader(case: Case, heard: Collection[str]) -> Story:
    """Return why the leader was lost, as far as its own and the others' events show it."""
    election = case.elections[0]
    before, winner = election.before, election.winner
    if election.handed_over and not winner:
        return Story("leader.lost", f"{before} began to hand over")
    if transfer := election.transfer:
        return Story("leader.transferred", *_about_transfer(before, transfer))
    if election.asked:
        handed = "handed over" if election.handed_over else "stopped leading"
        cause = f"{before} was {election.asked}"
        return Story("leader.transferred", f"{before} {handed}, because it was {election.asked}", cause)
    if not before and case.others.down:
        return Story("cluster.started", f"for some or all of an outage, {', and '.join(case.others.texts())}")
    if not before:
        return Story("leader.elected", "no event shows who led before")
    if election.handed_over:
        # This comes from its successor, because its own events are missing while it is stopped.
        if election.was_closed:
            text = f"{before} handed over and closed its connections, as a stopping node does"
            return Story("leader.transferred", text, f"{before} was stopped")
        return Story("leader.transferred", f"{before} handed over; {UNEXPLAINED}", f"{before} handed over")
    if election.may_be_planned:
        return Story("leader.elected", f"{before} may have handed over: its events and those of {winner} are missing")
    said = [event for event in election.events + case.events if event.type in ("role.changed", "quorum.lost")]
    own = next((e for e in said if e.node == before and e.data.get("was") == "leader"), None)
    why = "" if own is None else role_cause(own)
    if own is not None and why in _HELD_UP:
        text = f"{before}, which led, was held up, and later stopped leading: {role_details(own)}"
        return Story("leader.lost", text, f"{before}: {_HELD_UP[why]}")
    if why == RoleCause.CHECK_QUORUM:
        cause = f"{before} had no answer from a majority of the voters"
        others, because = case.others, _cut_off(case)
        if others.down or others.full or (because == UNEXPLAINED and (others.apart or others.silent)):
            because = ", and ".join(others.texts())
        else:
            # If only the leader had been cut off, the others would have elected the next one at once.
            because = "; ".join([because, *Others(apart=others.without(before).apart).texts()])
        return Story("quorum.lost", f"{cause}, and later stopped leading; {because}", cause)
    is_heard = without_id(before) in heard
    unheard = (
        _cut_off(case)
        if is_heard and not election.is_untold
        else f"{UNEXPLAINED}, and the events of {before}{' from that time' * is_heard} are missing"
    )
    if not winner and (lost := [reason_of(event) for event in said if event.type == "quorum.lost"]):
        return Story("quorum.lost", f"{before}, which led, was lost, and a majority is missing: {lost[0]}; {unheard}")
    if election.resumed and election.is_untold:
        # The leader may have stopped leading only because that node did not answer.
        missed = f"after a pause of its own process, {election.resumed} heard nothing from {before}, which had led"
        return Story("leader.lost", f"{missed}; {unheard}")
    return Story("leader.lost", f"{before}, which led, was lost{_sign_of_loss(said, before)}; {unheard}")


def _cut_off(case: Case) -> str:
    """Return why a leader was lost although it was running."""
    # After a cut, the network determines how soon nodes connect again.
    if case.cut_off and ends_run(case.gaps, case.times[1]):
        return "it was cut off until its process ended"
    return f"it was cut off, and in contact again after {lasting(case.cut_off)}" if case.cut_off else UNEXPLAINED


def _sign_of_loss(events: Iterable[EventRecord], leader: str) -> str:
    """Return how another node noticed that `leader` was lost."""
    for event in events:
        if event.node == leader:
            continue
        match role_cause(event):
            case RoleCause.LEADER_DISCONNECTED:
                return ": its connections broke"
            case RoleCause.LEADER_SILENT:
                silent = role_details(event).rpartition(" from ")[2].removesuffix(" ago")
                return f": {event.node} had heard nothing from it for {silent}"
    return ""


def _about_transfer(before: str, transfer: EventRecord) -> tuple[str, str]:
    """Return why a leader handed over, with and without details."""
    data = transfer.data
    if data.get("by") == "connections":
        return f"{before} handed over: {reason_of(transfer)}", f"nobody could connect to {before}"
    if data.get("by") == "drain":
        return f"{before} handed over, because it was drained", f"{before} was drained"
    if data.get("by") == "disk":
        return f"{before} handed over: {reason_of(transfer)}", f"the disk of {before} was full"
    client = f" from {_host(data['client'])}" if data.get("client") else ""
    who = data.get("caller") or f"an operator{client}"
    return f"{before} handed over, because {who} asked it to", "an operator asked for it"


def about_stepping_down(node: str, events: Iterable[EventRecord], resumed: float) -> tuple[str, str]:
    """Return a code, and why a node stopped leading or was asked to lead, from its own events; empty: neither.

    `resumed`: when its last pause ended.
    """
    for event in events:
        if event.type == "transfer.begun" and event.data.get("by") != "shutdown":
            return "leader.transferred", _about_transfer(node, event)[0]
        if event.type == "transfer.requested":
            leader = event.data.get("leader")
            if seconds_of(event) - resumed < LOOK_S:
                return "leader.transferred", f"after a pause, {node} read a request of {leader} to take over"
            return "leader.transferred", f"{leader} asked {node} to take over"
        if event.type == "role.changed" and event.data.get("was") == "leader":
            if role_cause(event) == RoleCause.CHECK_QUORUM:
                return "quorum.lost", f"{node} had no answer from a majority of the voters, and stopped leading"
            return "leader.lost", f"{node} stopped leading: {role_details(event) or reason_of(event)}"
    return "leader.lost", ""


def _about_trouble(case: Case) -> Story | None:
    """Return what others or the node itself noticed, if the cause is not known."""
    node = case.node
    if cut_off := case.having("leader.unreachable"):
        return Story(
            "leader.unreachable", f"a majority could not connect to {node}, which led: {reason_of(cut_off[0])}"
        )
    changes = case.having("leader.changed")
    if any(event.data.get(name) not in (None, node) for event in changes for name in ("from", "to")):
        led = next((event.data["from"] for event in changes if event.data.get("from") not in (None, node)), "")
        when = f"since {rfc3339(case.parts[-1][0] if case.parts else case.begun)}"
        when = when if case.open else f"for {'more than ' * case.outlasts_leader}{lasting(case.lasting)}"
        if len(case.parts) > 1:
            when = f"{len(case.parts)} times, {f'the last time {when}' if case.open else f'{when} in all'}"
        # Its events show which leader it lost, but not for how long that went on leading.
        text = f"{node} {f'lost contact with {led}, which led, and ' if led else ''}had no leader {when}"
        if case.outlasts_leader:
            text += "; it still had none when the others lost theirs"
        return Story("node.unreachable", f"{text}; {_who_answered(case)}", f"{node} had no leader")
    if lost := case.having("quorum.lost"):
        return Story("quorum.lost", f"{node} had no majority of the voters: {reason_of(lost[0])}")
    if unsaved := case.having("events.not_saved"):
        return Story("events.not_saved", f"{node} could not save its newest events: {reason_of(unsaved[0])}")
    # A case also has the reports about other members that it explains.
    if impaired := [event for event in case.having("member.impaired") if event.data.get("member") == node]:
        if impaired[0].data.get("state") == "down":
            return Story("node.unreachable", f"{node} did not answer {impaired[0].node}, which led; {_moved(case)}")
        return Story("node.impaired", f"{impaired[0].node} reported: {reason_of(impaired[0])}")
    if failed := [event for event in case.events if event.data.get("outcome") == "failed"]:
        to = failed[0].data.get("to")
        return Story("transfer.failed", f"{node} could not hand over to {to}: {reason_of(failed[0])}")
    if case.outages:
        held_up = any(event.data.get("cause") == "node" for event in case.having("writes.resumed"))
        cause = "was held up" if held_up else "had no answer from a majority of the voters"
        return Story("writes.stopped", f"{node}, which led, {cause}; {UNEXPLAINED}", f"{node} {cause}")
    return None


def _who_answered(case: Case) -> str:
    """Return whether a node without a leader was in contact with others, according to its votes."""
    reasons = [reason_of(event) for event in case.having("quorum.lost")]
    # A node that was cut off often loses one campaign just before it hears from the leader again.
    lost = [seconds_of(event) for event in case.events if role_cause(event) == RoleCause.LOST]
    was_refused = any(begun <= at < ended - LATE_S for at in lost for begun, ended in case.parts)
    if was_refused or any(" refused: " in reason for reason in reasons):
        return "other voters answered it"
    # It may have had answers before and after it recorded this.
    return "for a time, it got too few votes" if any(map(NO_VOTE.search, reasons)) else _moved(case)


def _moved(case: Case) -> str:
    """Return that a member was moved when it lost its contact, or that the cause is not known."""
    return f"at about that time it was moved to {case.moved_to}" if case.moved_to else UNEXPLAINED


def about_members(case: Case) -> Story:
    """Return how a member was changed."""
    steps: dict[tuple[str, str], str] = {}
    for event in case.events:
        kind, data = with_article(str(event.data.get("kind") or "member")), event.data
        step = {
            "member.added": f"was added as {kind}",
            "member.promoted": f"became {kind}",
            "member.changed": "began to leave" if data.get("kind") == "outgoing" else f"became {kind}",
            "member.removed": "was removed",
            "member.updated": f"moved to {data.get('address')}",
            "member.drained": "was drained",
            "member.undrained": "was undrained",
        }[event.type]
        later = seconds_of(event) - case.begun
        steps.setdefault(
            (str(data.get("index")), event.type), f"{step} {lasting(later)} later" if later >= STEP_S else step
        )
    asked = [event.data for event in case.events if event.data.get("client")]
    clients = dict.fromkeys(str(data.get("caller") or f"a client at {_host(data['client'])}") for data in asked)
    by = f", as {_names(clients)} asked" if clients else ""
    return Story("members.changed", f"{case.node} {_names(steps.values())}{by}")


def _after(election: Election, *, with_outage: bool) -> list[str]:
    """Return the effects of the loss of a leader."""
    outage = [_no_writes([election.outage])] if election.outage and with_outage else []
    if not election.winner:
        return [*outage, "nobody has been elected since"]
    return [f"{election.winner} {'took over' if election.handed_over else 'was elected'}", *outage]


def _no_writes(outages: Sequence[Outage]) -> str:
    """Return how long writes were impossible, and which missing events could show more."""
    absent = sorted({node for outage in outages for node in outage.missing})
    missing = f" (the events of {_names(absent)} are missing)" if absent else ""
    if any(outage.ended == INF for outage in outages):
        return f"nobody could write since {rfc3339(outages[-1].begun)}{missing}"
    if unknown := [outage for outage in outages if outage.since_unknown]:
        return f"nobody could write until {rfc3339(unknown[-1].ended)}; no event says since when{missing}"
    about, in_all = "at least" if absent else "about", " in all" if len(outages) > 1 else ""
    return f"nobody could write for {about} {lasting(sum(outage.seconds for outage in outages))}{in_all}{missing}"


def no_witness(missing: Sequence[str]) -> str:
    """Return that it is not known whether writes were possible, because the events of these nodes are missing."""
    return f"the events of {_names(missing)} are missing, and the others do not show whether anybody could write then"


def _how_it_ended(case: Case) -> list[str]:
    """Return how long the node was away or impaired, or that this may still last."""
    node = case.node
    if case.is_removed:
        return [f"no event shows that {node} recovered before its removal"]
    if "stopped" in case.open:
        return ["no event says that it was started again"]
    if "full" in case.open:
        return [f"no event says that {node} had room again"]
    if case.open:
        return [f"no event shows that {node} answers a leader now"]
    if node and case.away:
        return [f"{node} was away for {'at least ' * case.is_away_longer}{lasting(case.away)}"]
    if node and any(event.data.get("after") == "crash" for event in case.having("node.started")):
        return [f"no event says how long {node} was away"]
    if "full" in case.lasted and not case.having("storage.full"):
        # A leader knows of another node's disk only while it leads, so it does not know for how long that was full.
        return [f"{node} had room again by {event.ts}" for event in case.having("member.recovered")[-1:]]
    if "full" in case.lasted:
        again = f"{node} had room again after {lasting(case.lasted['full'])}"
        return [ENDED_FULL if case.ended_with_run else again]
    if "impaired" in case.lasted and all(
        event.type in ("member.impaired", "member.recovered") for event in case.events
    ):
        if case.elections:
            return []
        # If the leader lost its majority first, no event says when the node was back.
        return [f"this lasted {lasting(case.lasting)}"] if case.having("member.recovered") else []
    return []


def lasting(seconds: float) -> str:
    """Return a duration as text for incidents and timelines."""
    return f"{max(seconds * 1000, 1):.0f}ms" if seconds < 0.1 else human_duration(seconds)


def _longest(events: Sequence[EventRecord], name: str) -> str:
    """Return the longest duration in this field, and how often there was one."""
    found = [value for event in events if isinstance(value := event.data.get(name), int | float)]
    longest = human_duration(max(found, default=0.0))
    return f"{longest} (the longest of {len(events)})" if len(events) > 1 else longest


def reason_of(event: EventRecord) -> str:
    """Return the reason in a node's own words."""
    return str(event.data.get("reason") or UNEXPLAINED).replace("this node", event.node)


def _host(client: object) -> str:
    """Return a client's address without its port, which differs with each command."""
    return str(client).rpartition(":")[0] or str(client)
