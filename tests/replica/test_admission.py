"""Who may speak to a node: the first frame each way."""

import msgspec
import pytest

from raftnode import __version__
from raftnode.core.membership import Configuration
from raftnode.replica.membership.admission import Admission
from raftnode.storage.data_dir import NodeIdentity, public_instance
from raftnode.storage.filesystem import NoSpaceError
from raftnode.wire import client as wire
from raftnode.wire.calls import EXACT_LEVEL, MachineId
from raftnode.wire.hello import (
    PROTOCOL_VERSION,
    REJECT_BUSY,
    REJECT_CLUSTER,
    REJECT_INSTANCE,
    REJECT_MACHINE,
    REJECT_NODE,
    REJECT_REMOVED,
    REJECT_TLS_NAME,
    REJECT_VERSION,
    Hello,
    Rejected,
    Welcome,
)
from raftnode.wire.identity import CLIENT, NODE, Caller
from raftnode.wire.identity import Identity as CallerIdentity
from raftnode.wire.versions import OLDEST_VERSION, WAYS_ON
from tests.support.replicas import Cluster, add_learner, change, first_configuration, promote, put, remove

MEMBERS = first_configuration([1, 2, 3])
ME = NodeIdentity(1, "ours", "demo", 1, "n1", "instance-1", "10.0.0.1:7000", "voter", MEMBERS, "")
PEER = Hello(PROTOCOL_VERSION, "ours", 2, "instance-2", 1, version=__version__)
WITHOUT_2: Configuration = msgspec.structs.replace(MEMBERS, voters=(1, 3))


class Memory:
    """What the data directory would keep."""

    def __init__(self) -> None:
        self.kept: dict[int, str] = {}
        self.admission = Admission(ME, {}, self.kept.__setitem__)

    def hello(
        self, hello: Hello, committed: Configuration = MEMBERS, latest: Configuration | None = None
    ) -> Welcome | Rejected:
        return self.admission.check_hello(hello, committed, latest or committed)


def code(answer: Welcome | Rejected | None) -> str:
    assert isinstance(answer, Rejected), answer
    assert answer.reason
    return answer.code


def test_a_member_and_a_client_are_welcome() -> None:
    """A client need not know the cluster's id, and is not told the instance id: it could speak in the node's name."""
    memory = Memory()
    assert memory.hello(PEER) == Welcome(PROTOCOL_VERSION, "ours", 1, "instance-1", "n1", level=4, version=__version__)
    for hello in (Hello(PROTOCOL_VERSION), Hello(PROTOCOL_VERSION, "ours")):
        assert memory.hello(hello) == Welcome(PROTOCOL_VERSION, "ours", 1, "", "n1", level=4, version=__version__)


def test_no_client_learns_an_instance_id() -> None:
    """Neither from a status nor from a refusal. What the status has instead is equal for equal ones."""
    cluster = Cluster(1)
    cluster.leader()
    answer = cluster.client().ask(1, wire.GetStatus(1))
    assert isinstance(answer, wire.StatusResult)
    secret = cluster.replica(1).address_book.identity.instance_id
    assert answer.status.instance_id == public_instance(secret)
    memory = Memory()
    assert isinstance(memory.hello(PEER), Welcome)
    refusal = memory.hello(msgspec.structs.replace(PEER, instance_id="guessed"))
    assert code(refusal) == REJECT_INSTANCE
    for told in (answer, refusal):
        assert not {secret, "instance-1", "instance-2"} & set(str(told).replace("'", " ").split())


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"protocol_version": 2}, REJECT_VERSION),
        ({"cluster_id": "theirs"}, REJECT_CLUSTER),
        ({"cluster_id": ""}, REJECT_CLUSTER),
        ({"target_id": 3}, REJECT_NODE),
        ({"target_id": 0}, REJECT_NODE),
        ({"node_id": 1}, REJECT_NODE),
    ],
)
def test_a_peer_that_is_not_meant_is_refused(changes: dict[str, object], reason: str) -> None:
    """Another version, another cluster, another node than was dialed, and this node itself."""
    memory = Memory()
    assert code(memory.hello(msgspec.structs.replace(PEER, **changes))) == reason
    assert memory.kept == {}


@pytest.mark.parametrize(
    ("mine", "theirs"),
    [("a.10-3-0000000a", "b.10-3-0000000b"), ("a.10-3-0000000a", "b"), ("a", "b.10-3-0000000a")],
)
def test_first_members_that_began_with_different_data_refuse_each_other(mine: str, theirs: str) -> None:
    """Restored from two backups, or one restored and one formatted: their logs differ at the same index."""
    admission = Admission(msgspec.structs.replace(ME, instance_id=mine), {}, lambda node, instance: None)
    answers = (
        admission.check_hello(msgspec.structs.replace(PEER, instance_id=theirs), MEMBERS, MEMBERS),
        admission.check_welcome(2, Welcome(PROTOCOL_VERSION, "ours", 2, theirs, version=__version__)),
    )
    assert [code(answer) for answer in answers] == [REJECT_CLUSTER] * 2
    assert all("restored from the same file" in answer.reason for answer in answers if isinstance(answer, Rejected))


@pytest.mark.parametrize("theirs", ["new", "new.10-3-0000000a", "new.12-3-0000000b"])
def test_a_first_member_that_lost_its_data_is_told_so_whatever_it_begins_with_now(theirs: str) -> None:
    """Restored from the same file, it would be refused all the same: no refusal may advise that."""
    me = msgspec.structs.replace(ME, instance_id="a.10-3-0000000a")
    admission = Admission(me, {2: "old.10-3-0000000a"}, lambda node, instance: None)
    answers = (
        admission.check_hello(msgspec.structs.replace(PEER, instance_id=theirs), MEMBERS, MEMBERS),
        admission.check_welcome(2, Welcome(PROTOCOL_VERSION, "ours", 2, theirs, version=__version__)),
    )
    assert [code(answer) for answer in answers] == [REJECT_INSTANCE] * 2


def test_nodes_restored_from_the_same_snapshot_are_welcome() -> None:
    """Each has its own random instance id."""
    admission = Admission(msgspec.structs.replace(ME, instance_id="a.10-3-0000000a"), {}, lambda node, instance: None)
    hello = msgspec.structs.replace(PEER, instance_id="b.10-3-0000000a")
    assert isinstance(admission.check_hello(hello, MEMBERS, MEMBERS), Welcome)


def test_a_node_that_joined_a_restored_cluster_is_welcome() -> None:
    """Its log came from a leader: it began with nothing."""
    restored = msgspec.structs.replace(ME, instance_id="a.10-3-0000000a")
    joined = msgspec.structs.replace(ME, node_id=4, capacity="learner")
    members = first_configuration([1, 2, 3], [4])
    hello = msgspec.structs.replace(PEER, node_id=4)
    assert isinstance(Admission(restored, {}, lambda n, i: None).check_hello(hello, members, members), Welcome)
    welcome = Welcome(PROTOCOL_VERSION, "ours", 1, "a.10-3-0000000a", version=__version__)
    assert Admission(joined, {}, lambda n, i: None).check_welcome(1, welcome) is None


def test_a_client_of_another_cluster_or_version_is_refused() -> None:
    """Its requests would go to the wrong data."""
    memory = Memory()
    assert code(memory.hello(Hello(PROTOCOL_VERSION, "theirs"))) == REJECT_CLUSTER
    assert code(memory.hello(Hello(PROTOCOL_VERSION + 1))) == REJECT_VERSION


def test_a_wiped_node_is_refused_under_its_old_id() -> None:
    """It forgot the votes and entries that it had promised to keep. The first instance that was seen is kept."""
    memory = Memory()
    assert isinstance(memory.hello(PEER), Welcome)
    assert memory.kept == {2: "instance-2"}
    assert code(memory.hello(msgspec.structs.replace(PEER, instance_id="wiped"))) == REJECT_INSTANCE
    again = Admission(ME, memory.kept, memory.kept.__setitem__)
    assert (
        code(again.check_welcome(2, Welcome(PROTOCOL_VERSION, "ours", 2, "wiped", version=__version__)))
        == REJECT_INSTANCE
    )


def test_a_node_that_calls_itself_records_no_refusal() -> None:
    """A new member has the address of a removed one, which an old snapshot still names."""
    cluster = Cluster()
    cluster.leader()
    replica = cluster.replica(1)
    own = replica.address_book.identity
    hello = Hello(PROTOCOL_VERSION, own.cluster_id, own.node_id, own.instance_id, target_id=7, version=__version__)
    assert isinstance(replica.check_hello(hello), Rejected)
    assert "node.refused" not in cluster.nodes[1].event_types()


@pytest.mark.parametrize("node", [2, 3])
def test_a_removed_node_is_refused_and_told_how_to_come_back(node: int) -> None:
    """Its id was used and belongs to no member any longer. That may be the highest id."""
    left = msgspec.structs.replace(MEMBERS, voters=(1,))
    answer = Memory().hello(msgspec.structs.replace(PEER, node_id=node), committed=left)
    assert code(answer) == REJECT_REMOVED
    assert isinstance(answer, Rejected)
    assert "raftnode join" in answer.reason


def test_an_uncommitted_removal_refuses_nobody() -> None:
    """It may be rolled back, perhaps by the removed node as the next leader (thesis 4.1)."""
    memory = Memory()
    assert isinstance(memory.hello(PEER, latest=WITHOUT_2), Welcome)
    assert memory.kept == {2: "instance-2"}


def test_a_node_newer_than_this_ones_configuration_is_welcome_and_not_remembered() -> None:
    """This node may be behind; but a stranger that makes up ids must not fill the disk."""
    memory = Memory()
    for node in range(4, 100):
        assert isinstance(memory.hello(msgspec.structs.replace(PEER, node_id=node)), Welcome)
    assert memory.kept == {}


def test_a_member_whose_addition_is_not_committed_yet_is_remembered() -> None:
    """It may be asked for its vote at once: a wiped copy of it must not come in its place."""
    memory = Memory()
    four = first_configuration([1, 2, 3, 4])
    hello = msgspec.structs.replace(PEER, node_id=4, instance_id="instance-4")
    assert isinstance(memory.hello(hello, latest=four), Welcome)
    assert memory.kept == {4: "instance-4"}


def test_a_node_that_cannot_be_remembered_is_not_admitted() -> None:
    """The disk is full: whoever came next under that id would be taken for it."""
    room = [False]
    kept: dict[int, str] = {}

    def remember(node: int, instance: str) -> None:
        if not room[0]:
            raise NoSpaceError("the disk is full")
        kept[node] = instance

    admission = Admission(ME, {}, remember)
    assert code(admission.check_hello(PEER, MEMBERS, MEMBERS)) == REJECT_BUSY
    room[0] = True
    assert isinstance(admission.check_hello(PEER, MEMBERS, MEMBERS), Welcome)
    assert kept == {2: "instance-2"}


@pytest.mark.parametrize(
    ("welcome", "reason"),
    [
        (Welcome(9, "ours", 2, "instance-2", version=__version__), REJECT_VERSION),
        (Welcome(PROTOCOL_VERSION, "theirs", 2, "instance-2", version=__version__), REJECT_CLUSTER),
        (Welcome(PROTOCOL_VERSION, "ours", 3, "instance-3", version=__version__), REJECT_NODE),
    ],
)
def test_whoever_answers_at_a_peers_address_is_checked(welcome: Welcome, reason: str) -> None:
    """Addresses are reused: another cluster or node may live there now."""
    memory = Memory()
    assert code(memory.admission.check_welcome(2, welcome)) == reason
    assert memory.kept == {}
    assert (
        memory.admission.check_welcome(2, Welcome(PROTOCOL_VERSION, "ours", 2, "instance-2", version=__version__))
        is None
    )


def test_a_peer_that_has_only_been_dialed_is_remembered() -> None:
    """It may vote and store entries before it dials back."""
    memory = Memory()
    assert (
        memory.admission.check_welcome(2, Welcome(PROTOCOL_VERSION, "ours", 2, "instance-2", version=__version__))
        is None
    )
    assert memory.kept == {2: "instance-2"}
    assert (
        code(memory.admission.check_welcome(2, Welcome(PROTOCOL_VERSION, "ours", 2, "wiped", version=__version__)))
        == REJECT_INSTANCE
    )


COUNTER = ("counter", 1, (11,))


@pytest.mark.parametrize(
    ("mine", "theirs"),
    [
        ({"level": 2}, {"level": 1}),
        ({}, {"machine": COUNTER}),
        ({"machine": COUNTER}, {}),
        ({"machine": COUNTER}, {"machine": ("queue", 1, (11,))}),
        ({"machine": COUNTER}, {"machine": ("counter", 1, (12,))}),
        ({"machine": COUNTER}, {"machine": ("counter", 2, (22,))}),
    ],
)
def test_a_peer_that_would_apply_entries_differently_is_refused_whoever_dials(mine: dict, theirs: dict) -> None:
    admission = Admission(msgspec.structs.replace(ME, **mine), {}, lambda node, instance: None)
    answers = (
        admission.check_hello(msgspec.structs.replace(PEER, **theirs), MEMBERS, MEMBERS),
        admission.check_welcome(2, Welcome(PROTOCOL_VERSION, "ours", 2, "instance-2", **theirs, version=__version__)),
    )
    assert [code(answer) for answer in answers] == [REJECT_VERSION if "level" in mine else REJECT_MACHINE] * 2
    assert admission.known == {}


@pytest.mark.parametrize(("field", "is_refused"), [("int", False), ("str", True)])
def test_the_dialer_compares_the_declarations_of_equal_shapes(field: str, is_refused: bool) -> None:
    one, two = (
        Admission(
            msgspec.structs.replace(ME, node_id=node, machine=COUNTER, declarations=({"count": declared},)),
            {},
            lambda node, instance: None,
        )
        for node, declared in ((1, "int"), (2, field))
    )
    welcome = two.check_hello(
        Hello(PROTOCOL_VERSION, "ours", 1, "a", 2, level=EXACT_LEVEL, machine=COUNTER, version=__version__),
        MEMBERS,
        MEMBERS,
    )
    assert isinstance(welcome, Welcome)
    refusal = one.check_welcome(2, welcome)
    assert (refusal and refusal.code) == (REJECT_MACHINE if is_refused else None)


def test_the_latest_machine_of_a_peer_is_known() -> None:
    """The cluster switches to a version only if each member can run it. That also holds after a downgrade."""
    admission = Admission(msgspec.structs.replace(ME, machine=COUNTER), {}, lambda node, instance: None)
    for machine in COUNTER, ("counter", 2, (22, 11)), COUNTER:
        assert (
            admission.check_welcome(
                2, Welcome(PROTOCOL_VERSION, "ours", 2, "instance-2", machine=machine, version=__version__)
            )
            is None
        )
        assert admission.machines == {2: MachineId(*machine)}


def test_a_removed_node_is_shut_out_of_a_running_cluster() -> None:
    """It may dial as long as it likes; it disturbs nobody."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    cluster.settle()
    cluster.run_for(0.2)
    gone = cluster.followers(leader)[0]
    assert client.ask(leader, change(client, remove(gone)))
    cluster.run_for(0.5)
    cluster.kill(gone)
    cluster.restart(gone)
    term = cluster.replica(leader).node.current_term
    cluster.run_for(10.0)
    assert {rejected.code for rejected in cluster.nodes[gone].rejections} == {REJECT_REMOVED}
    assert (cluster.leading(), cluster.replica(leader).node.current_term) == (leader, term)


def test_two_wiped_nodes_do_not_form_an_empty_cluster_beside_the_last_copy() -> None:
    """They were a majority, and have no data: what was acknowledged is on the third node alone."""
    cluster = Cluster()
    client = cluster.client()
    client.ask(cluster.leader(), put(client, b"k"))
    cluster.settle()
    for node in (2, 3):
        cluster.crash(node, keep=lambda piece: False)
        cluster.format(node, first_configuration([1, 2, 3]), "voter")
        cluster.restart(node)
    cluster.run_for(60.0)
    assert [cluster.replica(node).node.last_log_index for node in (2, 3)] == [0, 0]
    assert "node.wiped" in cluster.nodes[2].event_types()
    reason = cluster.replica(2).status().no_leader_reason
    assert reason == "n2 has lost its data: the others know it with another data directory"


@pytest.mark.parametrize(
    ("refusal", "has_entries", "is_shut_out"),
    [
        (REJECT_REMOVED, True, True),
        (REJECT_INSTANCE, False, True),
        (REJECT_INSTANCE, True, False),
        (REJECT_CLUSTER, False, False),
        (REJECT_BUSY, False, False),
    ],
)
def test_only_a_removed_or_empty_node_stops_campaigning_when_it_is_refused(
    refusal: str, has_entries: bool, is_shut_out: bool
) -> None:
    """A node with entries may have the last copy, and be refused by a member that is itself wrong."""
    cluster = Cluster()
    if has_entries:
        cluster.settle()
    replica = cluster.replica(1)
    replica.dial_refused(Rejected(refusal, "why"))
    cluster.nodes[1].turn()
    assert (bool(replica.address_book.shut_out), replica.is_removed) == (is_shut_out, refusal == REJECT_REMOVED)


def test_a_node_that_was_wiped_is_shut_out_of_a_running_cluster() -> None:
    """Formatted anew under its id: the others remember its first data directory over restarts."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.settle()
    wiped = cluster.followers(leader)[0]
    for node in (1, 2, 3):
        cluster.crash(node, keep=lambda piece: False)
    cluster.format(wiped, first_configuration([1, 2, 3]), "voter")
    for node in (1, 2, 3):
        cluster.restart(node)
    cluster.leader()
    cluster.run_for(1.0)
    assert {rejected.code for rejected in cluster.nodes[wiped].rejections} == {REJECT_INSTANCE}
    assert cluster.replica(wiped).node.last_log_index == 0


def test_a_node_that_was_told_of_a_removal_which_was_rolled_back_admits_that_member() -> None:
    """It joined while the change was not committed. The member leads now, and nobody else would send it entries."""
    cluster = Cluster()
    leader = cluster.leader()
    client = cluster.client()
    answer = client.ask(leader, change(client, add_learner(4)))
    assert isinstance(answer, wire.MembersChanged)
    cluster.join(4, [member for member in answer.members if member.id != leader])
    cluster.settle()
    assert cluster.replica(4).node.leader_id == leader


NODE_2, NODE_3, NODE_9 = (Caller(CallerIdentity("demo", NODE, name)) for name in ("n2", "n3", "n9"))
ALICE = Caller(CallerIdentity("demo", CLIENT, "alice", ("admin",)))
NEW = msgspec.structs.replace(PEER, node_id=4, instance_id="instance-4")


@pytest.mark.parametrize(("hello", "caller", "expected"), [
    (PEER, NODE_2, ""),
    (PEER, NODE_3, "node 2 is n2"),
    (PEER, NODE_9, "node 2 is n2"),
    (PEER, ALICE, "requires a node certificate"),
    (NEW, NODE_9, ""),
    (NEW, NODE_3, "a member whose id is not 4"),
    (NEW, ALICE, "requires a node certificate"),
    (Hello(PROTOCOL_VERSION), NODE_2, ""),
    (Hello(PROTOCOL_VERSION), ALICE, ""),
])  # fmt: skip
def test_a_peer_speaks_only_for_the_member_in_its_certificate(hello: Hello, caller: Caller, expected: str) -> None:
    """A client's certificate never gets a node id, and a node's certificate may also be a client's."""
    answer = Memory().admission.check_hello(hello, MEMBERS, MEMBERS, caller)
    assert isinstance(answer, Rejected) is bool(expected), answer
    if isinstance(answer, Rejected):
        assert answer.code == REJECT_TLS_NAME
        assert expected in answer.reason


def test_a_node_that_missed_a_replacement_under_the_old_name_takes_the_new_member_for_its_leader() -> None:
    """Node 3 was replaced by node 4, also named n3, while this one was down: only node 4 can bring it up to date.

    So where no leader is known, the name may be that of a member; its own id still takes its own name.
    """
    admission = Memory().admission
    assert isinstance(admission.check_hello(NEW, MEMBERS, MEMBERS, NODE_3, has_leader=False), Welcome)
    assert code(admission.check_hello(PEER, MEMBERS, MEMBERS, NODE_3, has_leader=False)) == REJECT_TLS_NAME


def test_a_node_that_missed_such_a_replacement_follows_the_new_member() -> None:
    """In a running cluster: while node 2 is down, node 3 is replaced by node 6 of the same name, which then leads."""
    cluster = Cluster(5)
    cluster.with_certificates = True
    client = cluster.client()
    cluster.settle()
    cluster.kill(2)
    leader = cluster.leader()
    client.ask(leader, change(client, remove(3)))
    cluster.kill(3)
    leader = cluster.leader()
    add = wire.MemberOperation(wire.MemberAction.ADD_LEARNER, 0, "n3", "10.0.0.6:7000")
    added = client.ask(leader, change(client, add))
    assert isinstance(added, wire.MembersChanged), added
    cluster.join(6, added.members)
    cluster.settle()
    assert isinstance(client.ask(leader, change(client, promote(6))), wire.MembersChanged)
    assert isinstance(client.ask(leader, wire.TransferLeadership(client.next_id(), 6)), wire.LeadershipTransferred)
    cluster.restart(2)
    cluster.settle()
    assert cluster.leader() == 6
    assert 6 in cluster.replica(2).node.peers


@pytest.mark.parametrize(("version", "named"), [("", "0.1.0"), ("0.9.0", "0.9.0"), ("0.13.0", "0.13.0")])
def test_a_peer_that_is_too_old_is_refused_on_both_connections(version: str, named: str) -> None:
    """The reason names both ways on."""
    memory = Memory()
    refusal = Rejected(REJECT_VERSION, f"node 2 runs raftnode {named}, which is too old: {WAYS_ON}")
    assert memory.hello(msgspec.structs.replace(PEER, version=version)) == refusal
    assert (
        memory.admission.check_welcome(2, Welcome(PROTOCOL_VERSION, "ours", 2, "instance-2", "n2", version)) == refusal
    )
    assert isinstance(memory.hello(msgspec.structs.replace(PEER, version=OLDEST_VERSION)), Welcome)


@pytest.mark.parametrize("version", ["", "0.1.0", "0.13.0", "not a version"])
def test_no_client_is_refused_for_its_age(version: str) -> None:
    assert isinstance(Memory().hello(Hello(PROTOCOL_VERSION, version=version)), Welcome)
