"""Models of the rules for locks, which are small enough to try every order of events.

`Holding` is about short times to live, `ClusterClock` about long ones, and `Upgrade` about the feature level. Each has
its `RULES`, and takes the name of one to leave out. Change a rule in the program only together with its model.

Raft itself is taken as given: an election is one step, and of three voters one follower makes a quorum. A deposed
leader goes on until a later term reaches it, and a frozen node takes no step while time passes. Nodes have no names.
"""

from collections.abc import Hashable, Iterator
from functools import cache
from itertools import permutations, takewhile
from typing import Any, NamedTuple, Protocol


class Model(Protocol):
    @property
    def start(self) -> Hashable: ...

    def steps(self, state: Any) -> Iterator[tuple[str, Hashable]]:
        """Give what can happen next, with the state after it."""

    def broken(self, state: Any) -> str:
        """Return what is wrong with a state, or ""."""


class Explored(NamedTuple):
    """`trace` is a shortest way to a broken state, and ends with what is wrong; empty: none was found."""

    states: int
    is_complete: bool
    trace: list[str]


def explore(model: Model, states_max: int) -> Explored:
    """Search breadth first."""
    came_from: dict[Hashable, tuple[Hashable, str] | None] = {model.start: None}
    queue = [model.start]
    for state in queue:
        for text, after in model.steps(state):
            if after in came_from:
                continue
            came_from[after] = (state, text)
            if wrong := model.broken(after):
                trace = [wrong]
                while (way := came_from[after]) is not None:
                    after = way[0]
                    trace.append(way[1])
                return Explored(len(came_from), False, trace[::-1])
            queue.append(after)
        if len(came_from) > states_max:
            return Explored(len(came_from), False, [])
    return Explored(len(came_from), True, [])


class Entry(NamedTuple):
    term: int
    kind: str
    client: int = 0
    sequence: int = 0
    token: int = 0


Log = tuple[Entry, ...]


def _may_vote(voter: Log, candidate: Log) -> bool:
    return (voter[-1].term, len(voter)) <= (candidate[-1].term, len(candidate))


def _with(nodes: tuple[Any, ...], changed: dict[int, Any]) -> tuple[Any, ...]:
    return tuple(sorted(changed.get(at, node) for at, node in enumerate(nodes)))


# One lock.

TTL = 3
HELD = TTL - 1
"""In ticks. A leader's clock may gain a tick in a TTL, so a holder counts on one less."""


class Node(NamedTuple):
    term: int
    leads: bool
    log: Log
    applied: int = 0
    left: int = 0
    """The ticks until the lock ends here."""

    @property
    def has_begun(self) -> bool:
        """Whether it leads and has applied an entry of its term."""
        return self.leads and self.applied > 0


class Client(NamedTuple):
    phase: str = "idle"
    """Or "asks", "holds", or "late": it has a token, but must renew before it works."""
    sequence: int = 0
    """Of its last write. Odd ones acquire, even ones release."""
    left: int = 0
    token: int = 0
    renewal: tuple[int, int] = (0, 0)
    """The term of the leader that has its renewal, and the ticks that an answer would give."""


class Lock(NamedTuple):
    nodes: tuple[Node, ...]
    clients: tuple[Client, ...]
    committed: Log


class Holding:
    """Two clients and one lock, which the first one has just acquired. Its answer is still on the way.

    A write that was sent may reach any leader at any later time, or never. A client may try whenever it likes. A
    renewal arrives when it is sent, and is heard when it is answered: a delay would only give the holder less time.
    """

    RULES = (
        "a holder counts from its first sending",
        "a release names its token",
        "an Expire names its revision",
        "a renewal restarts the time",
        "a renewal needs a quorum",
        "a renewal waits for an Expire under way",
        "a new leader restarts the time",
    )

    def __init__(self, without: str = "", terms: int = 2, entries: int = 5) -> None:
        assert without in ("", *self.RULES)
        self._without, self._terms, self._entries = without, terms, entries
        self._state_after = cache(self._state_after)
        log = (Entry(1, "noop"), Entry(1, "acquire", 0, 1))
        follower = Node(1, False, log, left=self._follower_left(TTL))
        self.start = Lock((follower, follower, Node(1, True, log, 2, TTL)), (Client("asks", 1, HELD), Client()), log)

    def broken(self, state: Lock) -> str:
        """So there is one holder at most, and tokens rise, because they are indexes of the committed log."""
        token = self._state_after(state.committed)[0]
        wrong = [client.token for client in state.clients if client.phase == "holds" and client.token != token]
        return f"a client works with token {wrong[0]}, and the lock has {token or 'none'}" if wrong else ""

    def _follower_left(self, left: int) -> int:
        return left if self._without == "a new leader restarts the time" else 0

    def _state_after(self, log: Log) -> tuple[int, dict[tuple[int, int], int]]:
        """Return the lock's token, and the result of each acquisition: a token, or 0."""
        token, results = 0, {}
        for index, entry in enumerate(log, 1):
            if entry.kind == "acquire":
                results[entry.client, entry.sequence] = 0 if token else index
                token = token or index
            elif entry.kind != "noop":
                rule = "a release names its token" if entry.kind == "release" else "an Expire names its revision"
                token = 0 if entry.token == token or self._without == rule else token
        return token, results

    def _token_at(self, node: Node) -> int:
        return self._state_after(node.log[: node.applied])[0]

    def _is_ending(self, node: Node) -> bool:
        return any(entry.kind == "expire" for entry in node.log[node.applied :])

    def steps(self, state: Lock) -> Iterator[tuple[str, Lock]]:
        nodes = tuple(node._replace(left=max(node.left - 1, 0)) for node in state.nodes)
        yield "a tick passes", Lock(_with(nodes, {}), tuple(map(_a_tick_later, state.clients)), state.committed)
        yield from self._raft(state)
        for at, node in enumerate(state.nodes):
            if node.leads and len(node.log) < self._entries:
                for entry in self._proposals(node, state.clients):
                    nodes = _with(state.nodes, {at: node._replace(log=(*node.log, entry))})
                    yield f"leader {node.term} appends {entry}", state._replace(nodes=nodes)
        for number, client in enumerate(state.clients):
            for text, changed, nodes in self._client(state, number, client):
                clients = (changed, state.clients[1]) if number == 0 else (state.clients[0], changed)
                yield f"client {number} {text}", Lock(nodes, clients, state.committed)

    def _raft(self, state: Lock) -> Iterator[tuple[str, Lock]]:
        term = max(node.term for node in state.nodes) + 1
        for (i, one), (j, other) in permutations(enumerate(state.nodes), 2):
            kept = self._follower_left(other.left)
            if term <= self._terms and len(one.log) < self._entries and _may_vote(other.log, one.log):
                leader = Node(term, True, (*one.log, Entry(term, "noop")), 0, self._follower_left(one.left))
                nodes = _with(state.nodes, {i: leader, j: Node(term, False, other.log, 0, kept)})
                yield f"a node with {len(one.log)} entries is elected in term {term}", state._replace(nodes=nodes)
            if one.leads and other.term <= one.term:
                follower = Node(one.term, False, one.log, 0, kept)
                stored = state._replace(committed=max(one.log, state.committed, key=len))
                yield f"leader {one.term} replicates", stored._replace(nodes=_with(state.nodes, {j: follower}))
                nodes = _with(state.nodes, {i: self._applied(one), j: follower})
                yield f"leader {one.term} replicates and applies", stored._replace(nodes=nodes)

    def _applied(self, leader: Node) -> Node:
        after = leader._replace(applied=len(leader.log))
        if not self._token_at(after):
            return after._replace(left=0)
        if not leader.has_begun:
            return after if self._without == "a new leader restarts the time" else after._replace(left=TTL)
        return after if self._token_at(after) == self._token_at(leader) else after._replace(left=TTL)

    def _proposals(self, leader: Node, clients: tuple[Client, ...]) -> Iterator[Entry]:
        if leader.has_begun and leader.left <= TTL - HELD and self._token_at(leader) and not self._is_ending(leader):
            yield Entry(leader.term, "expire", token=self._token_at(leader))
        for number, client in enumerate(clients):
            # Its session ignores a write that it knows, and one that a later write has closed.
            known = max((entry.sequence for entry in leader.log if entry.client == number), default=0)
            for sequence in range(known + 1, client.sequence + 1):
                if sequence % 2:
                    yield Entry(leader.term, "acquire", number, sequence)
                else:
                    yield Entry(leader.term, "release", number, sequence, client.token)

    def _client(self, state: Lock, number: int, client: Client) -> Iterator[tuple[str, Client, tuple[Node, ...]]]:
        nodes = state.nodes
        if client.sequence == 0:
            yield "asks for the lock", Client("asks", 1, HELD), nodes
        elif client.phase == "asks":
            if self._without == "a holder counts from its first sending":
                yield "asks again", client._replace(left=HELD), nodes
            if token := self._state_after(state.committed)[1].get((number, 1)):
                yield f"gets token {token}", Client("holds" if client.left else "late", 1, client.left, token), nodes
        elif client.sequence == 1:
            yield "releases", Client("idle", 2, token=client.token), nodes
        if client.phase in ("holds", "late"):
            yield from self._renewal(nodes, client)

    def _renewal(self, nodes: tuple[Node, ...], client: Client) -> Iterator[tuple[str, Client, tuple[Node, ...]]]:
        term, left = client.renewal
        for at, node in enumerate(nodes):
            if not node.leads:
                continue
            is_kept = node.has_begun and self._token_at(node) == client.token
            restarts = is_kept and self._without != "a renewal restarts the time"
            after = _with(nodes, {at: node._replace(left=TTL)}) if restarts else nodes
            yield f"renews at leader {node.term}", client._replace(renewal=(node.term, HELD)), after
            confirms = any(other.term <= term and not other.leads for other in nodes)
            if (
                is_kept
                and node.term == term
                and (confirms or self._without == "a renewal needs a quorum")
                and (not self._is_ending(node) or self._without == "a renewal waits for an Expire under way")
            ):
                yield "has renewed", Client("holds", 1, max(left, client.left), client.token), nodes


def _a_tick_later(client: Client) -> Client:
    if client.phase == "holds" and client.left == 1:
        return Client("idle", client.sequence, token=client.token)
    term, left = client.renewal
    return client._replace(left=max(client.left - 1, 0), renewal=(term, left - 1) if left > 1 else (0, 0))


# A long time to live.

MINUTE = 4
LONG_TTL = 4 * MINUTE
"""In ticks. An entry is applied a tick after its proposal at the latest."""


class LongKey(NamedTuple):
    leader: int = 0
    follower: int = 0
    """How many ticks of the present minute each has measured."""
    proposed: tuple[str, ...] = ()
    is_due: bool = False
    """Whether these entries must be applied before the next tick."""
    left: int | None = None
    """The key's deadline minus the cluster clock."""
    age: int | None = None
    """The ticks since the key's last write or renewal was proposed."""
    elected: bool = False


class ClusterClock:
    """One key with a long time to live, which is written at any moment of a minute, and may be renewed."""

    RULES = (
        "a deadline has a minute more",
        "the clock advances once in a minute",
        "a leader counts from its proposal",
        "a new leader goes on with its own count",
    )

    def __init__(self, without: str = "") -> None:
        assert without in ("", *self.RULES)
        self._without = without
        self.start = LongKey()

    def broken(self, state: LongKey) -> str:
        if state.age is None or state.left is None:
            return ""
        if state.left == 0 and state.age < LONG_TTL and "write" not in state.proposed:
            return f"the key ends at the age of {state.age}, and its TTL is {LONG_TTL}"
        # An election loses the time of a commit, once in a minute at most.
        limit = LONG_TTL + MINUTE + 1 + state.elected * (LONG_TTL // MINUTE + 1)
        return f"the key lives at the age of {state.age}, and its TTL is {LONG_TTL}" if state.age > limit else ""

    def steps(self, state: LongKey) -> Iterator[tuple[str, LongKey]]:
        if state.left == 0 and "write" not in state.proposed:
            return
        if state.left is not None and state.leader >= MINUTE:
            rest = state.leader - MINUTE if self._without == "the clock advances once in a minute" else 0
            yield "the leader proposes Clock", state._replace(leader=rest, proposed=(*state.proposed, "clock"))
        elif not state.is_due:
            leader, follower = (min(ticks + 1, 3 * MINUTE) for ticks in (state.leader, state.follower))
            age = None if state.age is None else state.age + 1
            yield (
                "a tick passes",
                state._replace(leader=leader, follower=follower, age=age, is_due=bool(state.proposed)),
            )
        if "write" not in state.proposed:
            yield "the key is written", state._replace(proposed=(*state.proposed, "write"), age=0, elected=False)
        if state.proposed:
            yield f"{state.proposed[0]} is applied", self._applied(state)
        else:
            own = 0 if self._without == "a new leader goes on with its own count" else state.follower
            yield "the leader changes", state._replace(leader=own, elected=True)

    def _applied(self, state: LongKey) -> LongKey:
        after = state._replace(proposed=state.proposed[1:], is_due=state.is_due and len(state.proposed) > 1)
        if state.proposed[0] == "write":
            return after._replace(left=LONG_TTL + (self._without != "a deadline has a minute more") * MINUTE)
        leader = 0 if self._without == "a leader counts from its proposal" else state.leader
        return after._replace(leader=leader, follower=0, left=max((state.left or 0) - MINUTE, 0))


# The feature level.


class Member(NamedTuple):
    version: int
    term: int
    leads: bool
    log: Log
    identity: int = 1
    """The level in identity.json."""
    refuses_below: int = 1


class Upgrade:
    """Three voters, each restarted with either version at any moment.

    A leader proposes the level without asking anybody, because what members have said may be out of date. An older
    version is taken to accept whatever it gets, although the released ones cannot read a LEVEL entry.
    """

    RULES = ("the identity is written before the acknowledgement", "a leader withholds the level from an older version")

    def __init__(self, without: str = "", terms: int = 3) -> None:
        assert without in ("", *self.RULES)
        self._without, self._terms = without, terms
        log = (Entry(1, "noop"),)
        self.start = (Member(2, 1, False, log), Member(2, 1, False, log), Member(2, 1, True, log))

    def broken(self, state: tuple[Member, ...]) -> str:
        wrong = any(node.version == 1 and _has_level(node.log) for node in state)
        return "an older version has a command that it takes for nothing" if wrong else ""

    def _stored(self, node: Member, log: Log) -> Member:
        promises = _has_level(log) and self._without != "the identity is written before the acknowledgement"
        return node._replace(log=log, identity=max(node.identity, 2 if promises else 1))

    def steps(self, state: tuple[Member, ...]) -> Iterator[tuple[str, tuple[Member, ...]]]:
        for at, node in enumerate(state):
            for version in range(node.identity, 3):
                again = node._replace(version=version, leads=False, refuses_below=node.identity)
                yield f"a node starts again with version {version}", _with(state, {at: again})
            if node.leads and node.version == 2 and not _has_level(node.log):
                raised = self._stored(node, (*node.log, Entry(node.term, "level")))
                yield f"leader {node.term} proposes the level and a command", _with(state, {at: raised})
            if _has_level(node.log) and any(other.log == node.log for other in state if other is not node):
                yield "a node applies the level", _with(state, {at: node._replace(identity=2, refuses_below=2)})
        term = max(node.term for node in state) + 1
        for (i, one), (j, other) in permutations(enumerate(state), 2):
            if one.version < other.refuses_below or other.version < one.refuses_below:
                continue
            if term <= self._terms and _may_vote(other.log, one.log):
                leader = one._replace(term=term, leads=True, log=(*one.log, Entry(term, "noop")))
                voter = other._replace(term=term, leads=False)
                yield f"version {one.version} is elected in term {term}", _with(state, {i: leader, j: voter})
            if one.leads and other.term <= one.term:
                log = one.log
                if other.version == 1 and self._without != "a leader withholds the level from an older version":
                    log = tuple(takewhile(lambda entry: entry.kind != "level", log))
                follower = self._stored(other._replace(term=one.term, leads=False), log)
                yield f"leader {one.term} replicates to version {other.version}", _with(state, {j: follower})


def _has_level(log: Log) -> bool:
    return any(entry.kind == "level" for entry in log)
