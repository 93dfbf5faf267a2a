"""Holds every claim of `events explain` against the truth about random histories (histories.py).

CLAIMS lists the parts of sentences, and `_untrue_signs()` the signs of the picture. A part that is not listed fails.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import datetime
from itertools import combinations, pairwise

import pytest

from raftctl.story.activity import Doing, NodeSpans, Span, find_activities
from raftctl.story.incident_texts import reason_of
from raftctl.story.incidents import SIGNS, Incident, find_incidents, outages_of, unknown_times, unseen_times
from raftctl.story.own import find_own_activities, find_own_incidents
from raftctl.story.timeline import CLOCKS_BEAR_S, is_minority, seconds_of, without_late_leaders
from raftnode.wire.client import EventRecord
from raftnode.wire.codes import role_details
from tests.raftctl.histories import INF, STEP_S, History, Times, common, outside, union
from tests.support.scale import HISTORIES, counted

TOLERANCE_S = 0.5 + STEP_S
"""The writer adds its step."""
LATE_S = 5.0
"""The last seconds, of which the picture says that their faults may not be recorded yet."""
NODES = ("n1", "n2", "n3", "n4")

FOUND = {
    449: "a node is elected while it stops",
    513: "a leader commits only its first entry",
    747: "a full disk is no lack of contact",
    76: "the recovery of a member explains no outage",
    82: "an outage has two elections",
    202: "a candidate with a full disk has asked nobody",
    314: "a transfer has not ended",
    379: "a leader's disk is full at once",
    401: "a leader stops, and the events of the next one are missing",
    435: "a node is elected soon after it had no leader",
    470: "a leader stops without a successor",
    484: "a leader is elected after its follower's pause",
    607: "a missing node has led between two reports about it",
    673: "a member cannot store the term, and writes stop",
    762: "a member cannot store the term",
    797: "a former leader is paused after the cut has ended",
    10045: "a node with a full disk refuses a new member",
    10121: "a member is missed before its first start",
    10154: "a leader commits nothing",
    10185: "a leader without events is elected while a node is cut off",
    10217: "nobody has missed a paused leader yet",
    10292: "a leader is stopped just after its majority is back",
    20101: "a node returns to a leader that hands over to another one",
    20241: "a leader without events is elected again",
    20284: "a member is missed by two leaders, and answers in between",
    30189: "a node is killed just after the outage has ended",
    10165: "a former leader asks for votes",
    30078: "a node returns to a leader that is paused a second later",
    30130: "a leader with a full disk does not hand over",
    30206: "a learner is missed while a leader has no majority",
    42068: "a request to hand over waits through a pause",
    43028: "a leader is killed after its followers' disks have filled up",
    60133: "a new leader is killed after its last follower has stopped",
    60320: "a leader is killed after both followers have stopped",
    61024: "a node is started seconds after the outage began",
    60304: "a lost leader is back, and no event shows it",
    61136: "a member without events cannot store the term",
    60397: "a paused node follows a replaced leader without events",
    61280: "a leader acknowledges one write",
    61019: "a cut-off leader begins to hand over to the node that has replaced it",
    51355: "a leader is killed a second after it has handed over",
    70012: "a leader's short pause hides that another member was cut off",
    80228: "a lost leader is back before the next one reports it",
    90113: "a former leader without events cannot store its vote",
    90242: "a cut-off leader steps down after the election of a leader without events",
    100298: "a leader is killed while it hands over, and the one before it is still cut off",
}
"""The seeds of histories that once had an untrue claim."""


def slack(seconds: float) -> float:
    return max(TOLERANCE_S, seconds / 10)


def length(times: Times, begun: float = -INF, ended: float = INF) -> float:
    return sum(max(0.0, min(b, ended) - max(a, begun)) for a, b in times)


def throughout(times: Times, begun: float, ended: float) -> bool:
    """Whether all of a period is in `times`, but for the tolerance at each end."""
    edge = slack(ended - begun)
    return length(outside(times), begun + edge, ended - edge) < TOLERANCE_S


def seconds(text: str) -> float:
    return float(text[:-2]) / 1000 if text.endswith("ms") else float(text[:-1])


def moment(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def names(text: str) -> list[str]:
    return re.findall(r"n\d", text)


@dataclass
class Told:
    """An incident beside the truth."""

    truth: History
    incident: Incident
    now: float

    @property
    def start(self) -> float:
        return moment(self.incident.start)

    @property
    def end(self) -> float:
        ends = [moment(self.incident.end), *(outage.ended for outage in self.incident.outages)]
        return min(max(ends), self.now) if self.incident.is_over else self.now

    def during(self, times: Times) -> bool:
        return any(a <= self.end + TOLERANCE_S and b >= self.start - TOLERANCE_S for a, b in times)

    def shortly_after(self, times: Times) -> bool:
        return self.during([(a, b + LATE_S) for a, b in times])

    def at(self, times: Times, at: float | None = None) -> bool:
        at = self.start if at is None else at
        return any(a - TOLERANCE_S <= at <= b + TOLERANCE_S for a, b in times)

    def down(self, node: str) -> Times:
        return outside(self.truth.runs(node))

    def apart(self, one: str, other: str) -> Times:
        """When a node had no answers from another one. With a full disk, that cannot store a term or an entry."""
        return union(outside(self.truth.contact(one, other)), self.truth[f"{other} full"])

    def away(self, node: str) -> Times:
        """When a node did not run, or was cut off. The others cannot tell one from the other."""
        return union(self.down(node), self.truth.cut(node))

    def without_term(self, node: str) -> Times:
        """When a node could not store a new term, and so sent no answer. A term begins or ends a leadership."""
        changes = [at for other in NODES for times in self.truth.leads(other) for at in times]
        return [(at, b) for a, b in self.truth[f"{node} full"] for at in changes if a <= at < b]

    def lasted(self, times: Times, text: str, *, at_least: bool = False) -> bool:
        """Whether one of `times`, or several in a row, were in the incident and had this length."""
        near = [min(b, self.now) - a for a, b in times if self.during([(a, b)])]
        sums = [sum(near[i:j]) for i, j in combinations(range(len(near) + 1), 2)]
        told = seconds(text)
        return any(told <= true + slack(true) and (at_least or told >= true - slack(true)) for true in [0.0, *sums])

    def seeks(self, node: str, text: str = "", since: float | None = None) -> bool:
        since = self.start if since is None else since
        until = since + seconds(text) if text else self.now
        has_one = union(*(self.truth[f"{node} follows {other}"] for other in NODES))
        return throughout(outside(self.truth.led(node)), since, until) and (not text or self.at(has_one, until))

    def role(self, text: str) -> Times:
        node = self.incident.node
        return self.truth[f"{node} follows {node if text == 'led' else text[-2:]}"]

    def led(self, node: str) -> bool:
        return self.during(self.truth.leads(node))

    def asked(self, node: str) -> Times:
        """When an operator asked a node to hand over. A request that has to wait outlasts a pause of the node."""
        asked, paused = self.truth[f"{node} asked"], self.truth[f"{node} paused"]
        return asked + [(a, b) for a, b in paused if any(a - LATE_S <= at <= a for at, _ in asked)]

    def stops_writes(self, times: Times) -> bool:
        """Whether this was so while writes were impossible."""
        return self.during(common(times, [(outage.begun, outage.ended) for outage in self.incident.outages]))


def _says_little(told: Told, *parts: str) -> bool:
    """What no event says, a node's own words, and lengths without writes, which `_untrue_outages()` checks."""
    return True


N, NS, S, T = r"(n\d)", r"(n\d(?:(?:, | and )n\d)*)", r"([0-9.]+m?s)", r"(\d{4}-\S+Z)"
MORE = "(?:more than )?"
ROLE, UNCLEAN = r"(led|followed n\d)", r"after an unclean end \(.*\)"

CLAIMS: dict[str, Callable[..., object]] = {
    # Processes.
    rf"{NS} (?:were|was) started for the first time(?: with this data directory)?": lambda t, ns: all(
        t.at([(t.truth[f"{n} exists"][0][0],) * 2]) for n in names(ns)
    ),
    rf"{N} was stopped(?: and started again)?": lambda t, n: t.at(t.truth[f"{n} stopping"]),
    rf"{N} (stopped answering, and )?was started again at {T} {UNCLEAN}": lambda t, n, silent, at: (
        t.at([(a, a) for a, _ in t.truth[f"{n} exists"]], moment(at)) and (not silent or t.at(t.away(n)))
    ),
    rf"{N} was started again {UNCLEAN}": lambda t, n: t.at([(a, a) for a, _ in t.truth[f"{n} exists"][1:]]),
    rf"{NS} (?:were|was) (?:away for (?:up to )?{S}, and )?started again(?: after a stop| {UNCLEAN})?": (
        lambda t, ns, s: (
            all(t.during(t.down(n)) for n in names(ns))
            and (
                not s
                or any(
                    t.lasted(t.down(n), s) or throughout(t.away(n), t.start, t.start + seconds(s)) for n in names(ns)
                )
            )
        )
    ),
    rf"{NS} (?:were|was) started again by {T}(?: after a stop| {UNCLEAN})?": lambda t, ns, at: all(
        any(t.start - TOLERANCE_S <= a <= moment(at) + TOLERANCE_S for a, _ in t.truth[f"{n} exists"][1:])
        for n in names(ns)
    ),
    rf"it was started again {S} later": lambda t, s: t.lasted(t.down(t.incident.node), s),
    rf"it had run at least until {T}": lambda t, at: t.at(t.truth.runs(t.incident.node), moment(at)),
    rf"{N} was away for (at least )?{S}": lambda t, n, least, s: (
        any(t.lasted(times, s, at_least=bool(least)) for times in (t.down(n), outside(t.truth[f"{n} exists"])))
        or throughout(t.away(n), t.start, t.start + seconds(s))
    ),
    rf"the process of {N} did not run for about {S}.*": lambda t, n, s: t.lasted(t.down(n), s) and t.at(t.down(n)),
    rf"{NS} did not run(?: either)?": lambda t, ns: all(t.stops_writes(t.down(n)) for n in names(ns)),
    rf"for some or all of an outage, {NS} did not run": lambda t, ns: all(t.stops_writes(t.down(n)) for n in names(ns)),
    # Disks.
    rf"the disk of {N} was full(?:: WORDS)?": lambda t, n: t.during(t.truth[f"{n} full"]),
    rf"{NS} had reported a full disk": lambda t, ns: all(t.shortly_after(t.truth[f"{n} full"]) for n in names(ns)),
    rf"{N} had room again after {S}": lambda t, n, s: t.at(outside(t.truth[f"{n} full"]), t.start + seconds(s)),
    rf"{N} had room again by {T}": lambda t, n, at: t.at(outside(t.truth[f"{n} full"]), moment(at)),
    # Leaders.
    rf"{N} (?:was elected|took over)": lambda t, n: t.during([(a, a) for a, _ in t.truth.leads(n)]),
    "nobody has been elected since": lambda t: (
        not any(t.start + TOLERANCE_S < a < t.now - TOLERANCE_S for n in NODES for a, _ in t.truth.leads(n))
    ),
    rf"{N}, which led, was lost(?:: its connections broke|: n\d had heard nothing from it for .*)?": lambda t, n: (
        t.at(t.truth.leads(n)) or (t.truth.leads(n)[0][0] < t.start and "no event says since when" in t.incident.text)
    ),
    rf"after a pause of its own process, {N} heard nothing from {N}, which had led": lambda t, n, led: (
        t.shortly_after(t.truth[f"{n} paused"]) and t.truth.leads(led)[0][0] < t.end
    ),
    rf"{N}, which led, was lost, and a majority is missing: WORDS": lambda t, n: t.at(t.truth.leads(n)),
    rf"{N}(?:, which led,)? had no answer from a majority of the voters(, and (later )?stopped leading)?": (
        lambda t, n, stopped, later: (
            t.led(n)
            and sum(t.during(t.apart(n, o)) for o in NODES[:3] if o != n) == 2
            and (not stopped or (t.during if later else t.at)([(b, b) for _, b in t.truth.leads(n)]))
        )
    ),
    rf"{N}, which led, was held up(?:, and later stopped leading: WORDS)?": lambda t, n: (
        t.led(n) and t.during(union(t.down(n), t.truth[f"{n} full"]))
    ),
    rf"{N} (?:stopped leading|handed over)(?:: WORDS)?": lambda t, n: t.during([(b, b) for _, b in t.truth.leads(n)]),
    rf"{N} handed over, because an operator .*": lambda t, n: t.shortly_after(t.asked(n)),
    rf"{N} handed over and closed its connections, as a stopping node does": lambda t, n: t.during(t.down(n)),
    rf"{N} began to hand over": Told.led,
    rf"{N} asked n\d to take over": Told.led,
    rf"after a pause, {N} read a request of {N} to take over": lambda t, n, led: any(
        t.at([(b, b)]) and length(t.truth.leads(led), a - TOLERANCE_S, b + TOLERANCE_S)
        for a, b in t.truth[f"{n} paused"]
    ),
    rf"{N} could not hand over to \w+: WORDS": lambda t, n: t.shortly_after(t.truth.leads(n)),
    rf"{N} lost the leadership (\d+) times, .*": lambda t, n, times: (
        sum(t.during([time]) for time in t.truth.leads(n)) >= int(times)
    ),
    rf"{N}, which led, reported(?: that n\d was up|(?: that it had no majority)?: WORDS)": lambda t, n: t.at(
        t.truth.leads(n)
    ),
    rf"{N} led, but nobody could write for about {S}": lambda t, n, s: t.led(n),
    # Contact.
    rf"{N} had no leader for {S}": Told.seeks,
    rf"{N} learned of a new leader": lambda t, n: t.at([(a, a) for o in NODES for a, _ in t.truth[f"{n} follows {o}"]]),
    rf"{N} had no leader from then on, as far as its events show": Told.seeks,
    rf"{N} had no leader until (?:its process ended|it learned that it was removed)": lambda t, n: throughout(
        outside(t.truth.led(n)), t.start, t.end
    ),
    rf"it {ROLE} before and (?:{ROLE} )?after": lambda t, was, now: (
        t.at(t.role(was)) and t.at(t.role(now or was), t.end)
    ),
    rf"it {ROLE} after": lambda t, now: t.at(t.role(now), t.end),
    rf"{N} (?:lost contact with {N}, which led, and )?had no leader (?:for (more than )?{S}|since {T})": (
        lambda t, n, led, more, s, since: (
            (not led or t.led(led))
            and (
                throughout(outside(t.truth.led(n)), t.start, t.start + seconds(s))
                if s
                else t.seeks(n, since=moment(since))
            )
        )
    ),
    rf"{N} (?:lost contact with n\d, which led, and )?had no leader \d+ times, (?:for {MORE}{S} in all|the last .*)": (
        lambda t, n, s: not s or length(outside(t.truth.led(n)), t.start, t.end) >= seconds(s) - slack(seconds(s))
    ),
    rf"{N} had no contact with {NS}": lambda t, n, ns: all(t.during(t.apart(n, o)) for o in names(ns)),
    rf"{NS} had no contact with each other": lambda t, ns: all(
        t.during(t.apart(*pair)) for pair in combinations(names(ns), 2)
    ),
    rf"{N} did not answer {N}, which led": lambda t, n, led: t.led(led) and t.during(t.apart(n, led)),
    rf"{NS} did not answer": lambda t, ns: all(t.during(union(t.away(n), t.without_term(n))) for n in names(ns)),
    r"it was cut off until its process ended.*": lambda t: t.during(t.truth.cut(t.incident.node)),
    rf"it was cut off, and in contact again after {S}": lambda t, s: (
        t.at(t.truth.cut(t.incident.node))
        and throughout(outside(t.truth.led(t.incident.node)), t.start, t.start + seconds(s))
    ),
    rf"this lasted {S}": lambda t, s: throughout(outside(t.truth.led(t.incident.node)), t.start, t.start + seconds(s)),
    "it still had none when the others lost theirs": lambda t: t.at(outside(t.truth.led(t.incident.node)), t.end),
    # Members.
    r"(?:n\d learned that )?(?:n4|it) (was added as a learner|was removed).*": lambda t, what: t.during(
        t.truth["n4 added" if "added" in what else "n4 removed"]
    ),
    rf"(?:later, at {T}, )?(then )?{NS} refused n4: WORDS": lambda t, at, then, ns: (
        all(t.during(union(t.truth["n4 removed"], t.truth[f"{n} full"])) for n in names(ns))
        and any(
            then or abs(seconds_of(e) - (moment(at) if at else t.start)) <= CLOCKS_BEAR_S
            for e in t.incident.events
            if e.type == "node.refused"
        )
    ),
    r"no event (?:says|shows) .*|the events of .*": _says_little,
    r"its process ended before it recorded that it had room": _says_little,
    r"n\d (?:reported|could not save its newest events|had no majority of the voters): WORDS": _says_little,
    r"other voters answered it|for a time, it got too few votes|nobody could write .*": _says_little,
}


def _untrue_parts(told: Told) -> Iterator[str]:
    text, events = told.incident.text, told.incident.events
    quotes = {quote for event in events for quote in (reason_of(event), role_details(event)) if quote}
    quotes |= {quote.partition("takes no entries: ")[2] or quote for quote in quotes}
    for quote in sorted(quotes, key=len, reverse=True):
        text = text.replace(f": {quote}", ": WORDS")
    for part in re.split(r"; |(?<=did not run), and |(?<=full disk), and |(?<=not answer), and ", text):
        found = next(((match, check) for claim, check in CLAIMS.items() if (match := re.fullmatch(claim, part))), None)
        if found is None or not found[1](told, *found[0].groups()):
            yield f"{'unlisted: ' * (found is None)}{part} | {told.start:.2f} {told.incident.text}"


def _untrue_start(incident: Incident) -> Iterator[str]:
    """An incident begins no later than its events, except SIGNS, which may precede what its sentence tells."""
    first = min((seconds_of(event) for event in incident.events if event.type not in SIGNS), default=INF)
    if moment(incident.start) > first + TOLERANCE_S:
        yield f"start | {incident.start} is after its event at {first:.2f}: {incident.text}"


def _untrue_outages(truth: History, incidents: list[Incident], blind: Times, now: float) -> Iterator[str]:
    """Check each X of the last row, which is also the time in a sentence, and each blank."""
    outages, impossible = outages_of(incidents), outside(truth.writable)
    for outage in outages:
        if not throughout(impossible, outage.begun, min(outage.ended, now)):
            yield f"X | {outage.begun:.2f} to {outage.ended:.2f}"
    told = union(blind, [(-INF if o.since_unknown else o.begun, o.ended) for o in outages])
    for begun, ended in impossible[1:]:
        # A single acknowledged write ends an outage too. The next one may be too recent to be recorded.
        ended = next((at for at in truth.acknowledged if max(begun, now - LATE_S) < at < ended), ended)
        if begun < now - LATE_S and not throughout(told, begun, min(ended, now)):
            yield f"blank | {begun:.2f} to {ended:.2f}"


def _untrue_signs(truth: History, activity: NodeSpans, now: float) -> Iterator[str]:
    node = activity.node
    follows = union(*(truth[f"{node} follows {other}"] for other in NODES if other != node))
    # A node does not record a pause of less than a second.
    runs = union(truth.runs(node), ((a, b) for a, b in truth[f"{node} paused"] if b - a < 1.0))
    true = {
        Doing.LEADS: common(truth.leads(node), runs),
        Doing.FOLLOWS: common(follows, runs),
        Doing.SEEKS: common(outside(truth.led(node)), runs),
        Doing.ABSENT: union(outside(truth.runs(node)), truth.cut(node), truth[f"{node} full"] * activity.is_missing),
    }
    for span, later in pairwise([*activity.spans, Span(now, Doing.UNKNOWN)]):
        if span.doing in true and not throughout(true[span.doing], span.begun, later.begun):
            seen = " as others saw it" * activity.is_missing
            yield f"{span.doing.name}{seen} | {node} {span.begun:.2f} to {later.begun:.2f}"


def _untrue_view(truth: History, events: list[EventRecord], now: float, *, is_partial: bool) -> Iterator[str]:
    events = events if is_partial else without_late_leaders(events)
    incidents = find_own_incidents(events) if is_partial else find_incidents(events)
    blind = [(-INF, INF)] if is_partial else unknown_times(events, outages_of(incidents))
    for incident in incidents:
        yield from _untrue_parts(Told(truth, incident, now))
        yield from _untrue_start(incident)
    activities = find_own_activities(events) if is_partial else find_activities(events, now)
    yield from _untrue_outages(truth, incidents, blind + unseen_times(activities, outages_of(incidents)), now)
    for activity in activities:
        yield from _untrue_signs(truth, activity, now)


def untrue_claims(truth: History) -> Iterator[str]:
    """Give the untrue claims of all views: during the faults and after them, of the cluster and of each node."""
    for now, events in truth.views:
        view = "after" if now == truth.views[-1][0] else "during"
        for claim in _untrue_view(truth, events, now, is_partial=is_minority(events)):
            yield f"{view} {claim} | asked at {now:.2f}"
        for node in sorted({event.node for event in events}):
            for claim in _untrue_view(truth, [e for e in events if e.node == node], now, is_partial=True):
                yield f"own {claim} | {node} asked at {now:.2f}"


def test_the_claims_are_true() -> None:
    """Times are right to half a second, or to a tenth of their length."""
    untrue = {seed: claims for seed in range(HISTORIES) if (claims := list(untrue_claims(History(seed))))}
    assert not untrue


@pytest.mark.parametrize("seed", list(FOUND)[: counted(3, len(FOUND))], ids=FOUND.get)
def test_claims_that_were_untrue(seed: int) -> None:
    assert not list(untrue_claims(History(seed)))
