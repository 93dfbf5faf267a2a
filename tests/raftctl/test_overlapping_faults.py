"""`events explain` tells each fault of a node with its cause, beginning and length, also if another one overlaps it.

The events are made up, in the form in which nodes record them: n1 leads, n2 follows, and n3 has the faults. Those of a
leader come from the nodes' own code, because an election follows.
"""

import itertools
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from datetime import datetime

import pytest

from raftctl.story.incident_texts import ENDED_FULL
from raftctl.story.incidents import Incident, find_incidents
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord
from tests.raftctl.test_incidents import KILLED, UNCLEAN, quiet_cluster, restarted, timeline, undated
from tests.support.replicas import Cluster

END = 1000.0
NOTICED_S = 1.2
"""After this time a node is missed, or misses its leader."""

CODES = {
    "full": "storage.full",
    "slow": "storage.slow",
    "cut": "node.unreachable",
    "quorum": "node.unreachable",
    "freeze": "node.paused",
    "kill": "node.crashed",
    "restart": "node.restarted",
    "removal": "members.changed",
}
DOWN, STILL, APART = ("kill", "restart", "removal"), ("freeze", "slow"), ("cut", "quorum")


@dataclass(frozen=True)
class Fault:
    """What n3 had, from when until when."""

    kind: str
    begun: float
    ended: float


def within_run(fault: Fault, downs: list[Fault]) -> Fault:
    """Return when a process stood still: it ends with the process, which then records nothing of it."""
    for down in downs if fault.kind in STILL else []:
        if down.begun <= fault.begun < down.ended:
            fault = replace(fault, begun=down.ended)
        elif fault.begun < down.begun < fault.ended:
            fault = replace(fault, ended=down.begun)
    return fault


class Recorder:
    """Records what nodes do while n3 has these faults."""

    def __init__(self, faults: list[Fault]) -> None:
        downs = sorted((f for f in faults if f.kind in DOWN), key=lambda fault: fault.begun)
        self.faults = [fault for f in faults if (fault := within_run(f, downs)).begun < fault.ended]
        self.events: list[tuple[float, str, str, dict[str, object]]] = []
        self.runs = list(zip([0.0, *(f.ended for f in downs)], [*(f.begun for f in downs), END], strict=True))
        self.note(0.0, "n3", "node.started", after="stop")
        for node in ("n1", "n2", "n3"):
            self.note(0.1, node, "leader.changed", **{"from": None, "to": "n1"})
        for down in downs:
            self.end_process(down)
        for begun, ended in self.runs:
            self.run(begun, ended)
        self.judge()

    def note(self, at: float, node: str, type: str, **data: object) -> None:
        if at < END:
            self.events.append((at, node, type, data))

    def during(self, at: float, *kinds: str) -> Fault | None:
        return next((f for f in self.faults if f.kind in kinds and f.begun <= at < f.ended), None)

    def end_process(self, down: Fault) -> None:
        """Record how the process of n3 ends and begins, and that the connections to it break."""
        if down.kind == "removal":
            for node in ("n1", "n2", "n3"):
                self.note(down.begun, node, "member.removed", member="n3", id=3, index=9)
        elif down.kind == "restart":
            self.note(down.begun, "n3", "node.stopped")
        for node, cuts in (("n1", APART), ("n2", ("quorum",))):
            if not self.during(down.begun, *cuts):
                self.note(down.begun + 0.01, node, "peer.disconnected", peer="n3")
            if not self.during(down.ended, *cuts):
                self.note(down.ended + 0.05, node, "peer.connected", peer="n3")
        self.note(down.ended, "n3", "node.started", after={"kill": "crash"}.get(down.kind, "stop"))

    def run(self, begun: float, ended: float) -> None:
        """Record what one process of n3 notices."""
        for fault in self.faults:
            since, until = max(fault.begun, begun), min(fault.ended, ended)
            if since >= until or fault.kind in DOWN:
                continue
            is_over = fault.ended < ended
            if fault.kind == "full":
                if (still := self.during(since, *STILL)) is not None:
                    since = still.ended
                if since < until:
                    self.note(since + 0.1, "n3", "storage.full", reason="No space left on device")
                    if is_over:
                        self.note(self.awake(until) + 0.1, "n3", "storage.recovered")
            elif fault.kind == "slow" and is_over:
                self.note(until, "n3", "storage.slow", fsync_seconds=until - since)
            elif fault.kind == "freeze" and is_over:
                self.note(until, "n3", "node.paused", seconds=until - since)
            elif fault.kind in APART:
                self.lose_leader(since, until, ended, is_new=since == begun > 0.0, is_over=is_over)
        if begun and not self.during(begun, *APART):
            self.note(self.awake(begun) + 0.1, "n3", "leader.changed", **{"from": None, "to": "n1"})

    def awake(self, at: float) -> float:
        """Return when n3 first runs from a moment on."""
        still = self.during(at, *STILL)
        return at if still is None else still.ended

    def lose_leader(self, since: float, until: float, ended: float, *, is_new: bool, is_over: bool) -> None:
        """Record that n3 has no leader while it is cut off."""
        missed = self.awake(since + NOTICED_S)
        if missed < min(until, ended):
            self.note(missed, "n3", "role.changed", was="follower", now="pre_candidate", code="leader-silent")
            if not is_new:
                silent = missed - since
                self.note(missed, "n3", "leader.changed", **{"from": "n1", "to": None}, silent_seconds=silent)
            if (lost := self.awake(since + 4.0)) < min(until, ended):
                self.note(lost, "n3", "quorum.lost", reason="no answer from node 1")
        if is_over and (found := self.awake(until) + 0.1) < ended:
            self.note(found, "n3", "leader.changed", **{"from": None, "to": "n1"})

    def judge(self) -> None:
        """Record what the leader says of n3."""
        times = sorted({0.0, END, *(at for f in self.faults for at in (f.begun, f.ended) if at < END)})
        known = "up"
        for begun, ended in itertools.pairwise(times):
            is_down = self.during(begun, *DOWN, *STILL, *APART)
            state = "down" if is_down else "full" if self.during(begun, "full") else "up"
            at = begun + (NOTICED_S if state == "down" else 0.4)
            if state == known or at > ended or self.during(at, "removal"):
                continue
            if state == "up":
                self.note(at, "n1", "member.recovered", member="n3", was=known)
            else:
                reason = f"n3 does not answer: it was last heard from {NOTICED_S} s ago" if is_down else "no space"
                self.note(at, "n1", "member.impaired", member="n3", state=state, reason=reason)
            known = state


def recorded(faults: list[Fault]) -> list[EventRecord]:
    """Return the events of all nodes in their order."""
    events = sorted(Recorder(faults).events, key=lambda event: event[0])
    return [
        EventRecord(f"{node[1:]}:{number}", rfc3339(at), node, type, 1, data)
        for number, (at, node, type, data) in enumerate(events, 1)
    ]


def pairs() -> Iterator[tuple[Fault, Fault]]:
    """Give every two faults: the second lies within the first one, or outlasts it. A process ends once at a time."""
    for one, other in itertools.permutations(CODES, 2):
        if one == "removal" or {one, other} in ({"cut", "quorum"}, {"freeze", "slow"}):
            # After a removal, nobody has an interest in the node. The others are one state with two names.
            continue
        for ended in (30.0, 50.0):
            first, second = Fault(one, 10.0, 40.0), Fault(other, 20.0, ended)
            if one in DOWN and other in DOWN:
                second = replace(second, begun=42.0, ended=52.0)
            elif one in STILL and other == "restart":
                # The process takes the signal when it runs again.
                second = replace(second, begun=40.1, ended=50.0)
            yield first, replace(second, ended=END) if other == "removal" else second


def told(first: Fault, second: Fault) -> list[Fault]:
    """Return what events can show of two faults.

    Nothing lasts longer than the process, unless the next one has it too. And while a process stands still, it does not
    notice how its disk is, nor that others can reach it again. If no other node could reach it when it was killed, no
    event says when that was.
    """
    found = []
    if (first.kind, second.kind) == ("quorum", "kill"):
        return [replace(first, ended=max(first.ended, second.ended)), replace(second, begun=second.ended)]
    for fault, other in ((first, second), (second, first)):
        kind, begun, ended = fault.kind, fault.begun, fault.ended
        starts_within, ends_within = other.begun <= begun < other.ended, other.begun < ended <= other.ended
        if kind in STILL and other.kind in DOWN and starts_within:
            begun = other.ended
        elif kind in STILL and other.kind in DOWN and other.begun < ended:
            if other.kind != "removal":
                # It is a part of the time in which the process did not run.
                continue
            kind = "cut"
        elif kind == "kill" and other.kind in STILL and starts_within:
            begun = other.begun
        elif kind not in DOWN + STILL:
            if starts_within and (other.kind in DOWN or (other.kind in STILL and (kind == "full" or ends_within))):
                begun = other.ended
            if ends_within and other.kind in DOWN + STILL:
                ended = other.begun if other.kind in DOWN else other.ended
        if begun < ended:
            found.append(Fault(kind, begun, ended))
    return found


def length(incident: Incident) -> float:
    """Return the length that the sentence has."""
    (seconds,) = re.findall(r"(\d+(?:\.\d+)?)s\b", incident.text)
    return float(seconds)


@pytest.mark.parametrize(("first", "second"), list(pairs()), ids=lambda f: f"{f.kind}-{f.begun:.0f}-{f.ended:.0f}")
def test_each_of_two_faults_has_its_cause_beginning_and_length(first: Fault, second: Fault) -> None:
    """Within 10% or half a second."""
    found = [i for i in find_incidents(recorded([first, second])) if i.start > rfc3339(5.0)]
    expected = told(first, second)
    texts = [(i.start, i.text) for i in found]
    assert sorted(i.code for i in found) == sorted(CODES[fault.kind] for fault in expected), texts
    for fault in expected:
        (incident,) = [i for i in found if i.code == CODES[fault.kind]]
        near = max(0.5, 0.1 * (fault.ended - fault.begun))
        assert datetime.fromisoformat(incident.start).timestamp() == pytest.approx(fault.begun, abs=near), texts
        if incident.text.endswith(ENDED_FULL):
            assert datetime.fromisoformat(incident.end).timestamp() == pytest.approx(fault.ended, abs=near), texts
        elif fault.begun < fault.ended < END and "its removal" not in incident.text:
            assert length(incident) == pytest.approx(fault.ended - fault.begun, abs=near), texts


def cut_off_then_killed(cluster: Cluster, leader: int) -> None:
    cluster.network.cut(leader, *cluster.followers(leader))
    cluster.run_for(10.0)
    cluster.kill(leader)
    cluster.run_for(8.0)
    cluster.restart(leader)
    cluster.run_for(10.0)
    cluster.heal()


def stopped_then_killed(cluster: Cluster, leader: int) -> None:
    cluster.nodes[leader].paused = True
    cluster.run_for(6.0)
    cluster.nodes[leader].paused = False
    cluster.kill(leader)
    cluster.run_for(3.0)
    cluster.restart(leader)


def one_link_cut_then_restarted(cluster: Cluster, leader: int) -> None:
    cluster.network.cut(leader, cluster.followers(leader)[0])
    cluster.run_for(10.0)
    restarted(cluster, leader)
    cluster.heal()


@pytest.mark.parametrize(
    ("faults", "texts"),
    [
        (
            cut_off_then_killed,
            [
                "n2 had no answer from a majority of the voters, and later stopped leading; it was cut off, and in "
                "contact again after 27.9s; n3 was elected; nobody could write for about 1.0s",
                f"n2 was started again at TIME {UNCLEAN}; n2 was away for at least 8.0s",
            ],
        ),
        (
            stopped_then_killed,
            [f"n2 {KILLED}; n3 was elected; nobody could write for about 1.1s; n2 was away for 9.0s"],
        ),
        (
            one_link_cut_then_restarted,
            [
                "n1 lost contact with n2, which led, and had no leader for more than 10.0s; "
                "it still had none when the others lost theirs; "
                "other voters answered it",
                "n2 was stopped and started again; n3 took over; nobody could write for about 2ms; "
                "n2 was away for 0.5s",
            ],
        ),
    ],
)
def test_a_leader_with_two_faults_is_told_with_both(faults: Callable[[Cluster, int], None], texts: list[str]) -> None:
    """The next leader was elected because of the first one that kept it from its work."""
    cluster, leader = quiet_cluster()
    faults(cluster, leader)
    cluster.run_for(6.0)
    _, *found = find_incidents(timeline(cluster))
    assert [undated(incident.text) for incident in found] == texts
