"""Each rule by which a node without data forms a cluster, joins one, or waits."""

from dataclasses import replace as changed

import pytest
from msgspec.structs import replace

from raftnode.config.cluster_file import ClusterFile
from raftnode.daemon.boot.decision import BAD_FILES, Add, Form, Refuse, Resume, Survey, Wait, decide
from raftnode.daemon.boot.witness import CALL_SECONDS, LISTEN_SECONDS, Witness
from raftnode.replica.membership.write_gate import awaited_voters
from raftnode.wire.client import MemberAction, MemberStatus, NodeStatus
from raftnode.wire.hello import Hello
from tests.daemon.boot.helpers import at, file_of

FILE = file_of(1, 2, 3)


def answer(number, file=FILE, age=LISTEN_SECONDS):
    return Witness(f"n{number}", f"run {number}", 0.0).answer(file, age)


def empty(file=FILE, **answers):
    return {node.address: answers.get(node.name) or answer(node.id, file) for node in file.nodes}


def member(number, kind="voter", **fields):
    return MemberStatus(number, f"n{number}", fields.pop("address", at(number)), kind, **fields)


def status(number, members, role="follower", **fields):
    found = NodeStatus(
        "id", "prod", number, f"n{number}", at(number), "", "", role, 2, 1, at(1), 9, 9, 1, 9, 0, 0, 5, False, members,
        "", 0, "ok",
    )  # fmt: skip
    return replace(found, **fields)


def beside(*others, **leader):
    """Return the answers if n1 leads n2 and these members, and n3 has no data."""
    members = [member(1), member(2), *others]
    return Survey({at(1): status(1, members, "leader", **leader), at(2): status(2, members)}, {at(3): answer(3)})


def step_of(number, survey, file=FILE, *, rejoin=False):
    return decide(file, survey.waiting.get(at(number)) or answer(number, file), survey, rejoin=rejoin)


def assert_waits(step, *words):
    assert isinstance(step, Wait), step
    assert all(word in f"{step.reason} {step.advice}" for word in words), step


def actions(step):
    assert isinstance(step, Add), step
    return [(operation.action, operation.node_id) for operation in step.request.operations]


def test_only_the_first_voter_forms_a_cluster_and_it_awaits_the_other_voters():
    file = file_of(4, 2, 1, 3, observers=[4])
    survey = Survey(waiting=empty(file))
    step = step_of(2, survey, file)
    assert isinstance(step, Form)
    assert (step.configuration.members(), awaited_voters(step.configuration)) == ((1,), ("n1", "n3"))
    for other in (4, 1, 3):
        assert_waits(step_of(other, survey, file), "n2")


@pytest.mark.parametrize("silent", [2, 3, 4])
def test_one_silent_node_of_any_kind_prevents_a_new_cluster(silent):
    file = file_of(1, 2, 3, 4, observers=[4])
    waiting = {address: said for address, said in empty(file).items() if address != at(silent)}
    step = step_of(1, Survey(waiting=waiting, failures={at(silent): "this node requires TLS"}), file)
    assert_waits(step, f"n{silent} at {at(silent)}", "requires TLS")


@pytest.mark.parametrize(
    ("said", "words"),
    [
        (answer(3, file_of(1, 2, 3, 4)), "other nodes"),
        (answer(3, file_of(1, 3, 2)), "another order"),
        (answer(3, file_of(1, 2, 3, observers=[2])), "other nodes"),
        (answer(3, file_of(1, 2, 3, name="test")), "cluster test"),
        (answer(3, file_of(1, 2, 3, given_id="x")), "with an id"),
        (answer(2), "n2 answers at m3:7001"),
        (answer(3, age=LISTEN_SECONDS / 2), "listen"),
    ],
)
def test_a_node_that_does_not_agree_prevents_a_new_cluster(said, words):
    assert_waits(step_of(1, Survey(waiting=empty(n3=said))), words)


def test_the_ids_of_nodes_and_the_spelling_of_addresses_do_not_count():
    nodes = tuple(changed(node, id=node.id + 7, address=node.address.upper()) for node in FILE.nodes)
    assert isinstance(step_of(1, Survey(waiting=empty(n3=answer(3, changed(FILE, nodes=nodes))))), Form)


@pytest.mark.parametrize("name", ["test", ""])
@pytest.mark.parametrize("dialed", [1, 2])
def test_no_cluster_is_formed_while_a_member_outside_the_file_dials_a_node(dialed, name):
    witness = Witness(f"n{dialed}", "run", 0.0)
    witness.note_hello(FILE, Hello(1, "living", node_id=5, cluster_name=name), 10.0)
    witness.note_hello(FILE, Hello(1, "living", cluster_name="prod"), 10.0 + CALL_SECONDS)

    def step_at(now):
        return step_of(1, Survey(waiting=empty(**{f"n{dialed}": witness.answer(FILE, now)})))

    assert_waits(step_at(10.0 + CALL_SECONDS / 2), f"n{dialed} is being dialed", "living")
    assert isinstance(step_at(10.0 + CALL_SECONDS), Form)


@pytest.mark.parametrize("later", [FILE, file_of(3, 1, 2), file_of(1, 2, 3, name="typo")])
@pytest.mark.parametrize("first", [FILE, file_of(1, 2, 3, given_id="typo")])
@pytest.mark.parametrize("is_dialed", [False, True])
def test_a_process_that_has_seen_data_of_its_cluster_objects_whatever_its_file_says_later(is_dialed, first, later):
    witness = Witness("n2", "run", 0.0)
    if is_dialed:
        witness.note_hello(first, Hello(1, "id", node_id=5, cluster_name="prod"), 1.0)
    else:
        witness.note_statuses(first, [status(1, [member(1)])])
    witness.note_statuses(later, [])
    survey = Survey(waiting=empty(later, n2=witness.answer(later, 1e9)))
    for number in (1, 2, 3):
        assert_waits(step_of(number, survey, later), "prod with the id id", "restart of n2 ends", "gives up that data")


def test_data_of_a_cluster_with_another_name_leaves_no_objection():
    witness = Witness("n2", "run", 0.0)
    witness.note_statuses(FILE, [status(1, [member(1)], cluster_name="test")])
    assert witness.answer(FILE, LISTEN_SECONDS).objection == ""


@pytest.mark.parametrize("file", [file_of(1, 2, 3, given_id="x"), file_of(1), file_of(1, 2, observers=[2])])
def test_a_file_with_an_id_or_one_voter_forms_no_cluster(file):
    assert_waits(step_of(1, Survey(waiting=empty(file)), file), "raftnode format")


def file_with_id(path, number, value):
    """Return FILE with this TOML value as the last line of one [[node]]."""
    tables = [f'[[node]]\nname = "n{n}"\naddress = "{at(n)}"\n' for n in (1, 2, 3)]
    tables[number - 1] += f"id = {value}\n"
    (path / "cluster.toml").write_text('[cluster]\nname = "prod"\n' + "".join(tables))
    return ClusterFile.load_for_boot(path / "cluster.toml")


@pytest.mark.parametrize("value", ['"6a0f"', '"3"', '""'])
@pytest.mark.parametrize("number", [1, 2, 3])
def test_a_text_as_the_id_of_a_node_prevents_a_new_cluster_but_no_join(tmp_path, number, value):
    """The cluster's id lands there if it is appended to the file."""
    file = file_with_id(tmp_path, number, value)
    words = (f"a text as the id of n{number}", "cluster's id in the wrong place")
    assert_waits(step_of(1, Survey(waiting=empty(file)), file), *words, "under [cluster]")
    assert_waits(step_of(1, Survey(waiting=empty(n2=answer(2, file)))), "n2 has a file", *words)
    assert isinstance(step_of(3, beside(), file), Add)


def test_a_number_as_the_id_of_a_node_is_ignored(tmp_path):
    file = file_with_id(tmp_path, 3, "1")
    assert isinstance(step_of(1, Survey(waiting=empty(file)), file), Form)


def test_a_node_with_data_but_no_leader_prevents_a_new_cluster():
    survey = Survey({at(3): status(3, [member(3)], last_log_index=0)}, {at(n): answer(n) for n in (1, 2)})
    assert_waits(step_of(1, survey), "data at n3", "no leader")


def test_a_node_that_the_file_lacks_waits():
    assert_waits(step_of(4, beside()), "no node n4")


@pytest.mark.parametrize(("observers", "action"), [([], MemberAction.ADD_LEARNER), ([3], MemberAction.ADD_OBSERVER)])
@pytest.mark.parametrize("given_id", ["", "id"])
def test_a_new_node_joins_the_leader(observers, action, given_id):
    file = file_of(3, 1, 2, given_id=given_id, observers=observers)
    assert actions(step_of(3, beside(), file, rejoin=True)) == [(action, 0)]


@pytest.mark.parametrize("file", [file_of(1, 2, 3, name="test"), file_of(1, 2, 3, given_id="other")])
def test_the_leader_of_another_cluster_is_refused(file):
    assert isinstance(step_of(3, beside(), file), Refuse)


def test_a_cluster_of_embedded_nodes_is_refused():
    assert isinstance(step_of(3, beside(machine=("Shop", 1, ()))), Refuse)


@pytest.mark.parametrize(
    ("n2", "words"),
    [({"cluster_id": "other"}, "two clusters"), ({"role": "leader"}, "each claim"), ({"term": 3}, "n1 has not")],
)
def test_a_leader_that_is_in_doubt_is_not_joined(n2, words):
    survey = beside()
    statuses = {**survey.statuses, at(2): replace(survey.statuses[at(2)], **n2)}
    assert_waits(step_of(3, changed(survey, statuses=statuses)), words)


def test_a_member_that_may_be_rolled_back_is_not_resumed():
    assert_waits(step_of(3, beside(member(3, "learner", state="down"), configuration_index=10)), "has not confirmed")


@pytest.mark.parametrize(
    "former",
    [member(3, state="down"), member(3, state="rejected"), member(3, "learner", state="down", instance_id="old")],
)
def test_only_rejoin_replaces_a_former_self(former):
    assert_waits(step_of(3, beside(former)), "mount", "raftctl member remove n3")
    assert actions(step_of(3, beside(former), rejoin=True)) == [(MemberAction.REMOVE, 3), (MemberAction.ADD_LEARNER, 0)]


@pytest.mark.parametrize("state", ["up", "full", "stuck", "catching-up", "lost-log", None])
def test_rejoin_removes_no_member_that_answers_the_leader(state):
    assert_waits(step_of(3, beside(member(3, state=state)), rejoin=True), "down")


@pytest.mark.parametrize("kind", ["voter", "learner"])
@pytest.mark.parametrize("there", [{}, {at(3): replace(answer(3), run="a clone")}])
def test_no_member_is_taken_over_whose_address_does_not_reach_this_process(kind, there):
    survey = changed(beside(member(3, kind, state="down")), waiting=there)
    assert_waits(decide(FILE, answer(3), survey, rejoin=True), "does not reach this process")


def test_rejoin_removes_no_other_member_that_has_the_address():
    assert_waits(step_of(3, beside(member(9, address=at(3), state="down")), rejoin=True), "n9 has the address")


def test_an_interrupted_join_is_resumed_only_if_every_member_denies_having_met_the_node():
    survey = beside(member(3, "learner", state="down"))
    assert isinstance(step_of(3, survey), Resume)
    met = status(2, [member(1), member(2), member(3, "learner", instance_id="old")])
    assert_waits(step_of(3, changed(survey, statuses={**survey.statuses, at(2): met})), "mount")
    without_n2 = changed(survey, statuses={at(1): survey.statuses[at(1)]})
    for rejoin in (False, True):
        replacement = actions(step_of(3, without_n2, rejoin=rejoin))
        assert replacement == [(MemberAction.REMOVE, 3), (MemberAction.ADD_LEARNER, 0)]


@pytest.mark.parametrize(("kind", "observers"), [("learner", [3]), ("observer", [])])
def test_a_node_that_was_added_as_another_kind_says_so(kind, observers):
    survey = beside(member(3, kind, state="down"))
    assert_waits(step_of(3, survey, file_of(1, 2, 3, observers=observers)), f"the kind {kind}", "correct the file")


def test_the_advice_is_about_the_files_of_a_node_if_they_are_the_only_doubt():
    answers = empty(n2=replace(answer(2), objection=BAD_FILES))
    step = step_of(1, Survey(waiting=answers))
    assert (step.advice, step.is_cause_known) == ("correct the error in the log of n2", True)
    del answers[at(3)]
    assert_waits(step_of(1, Survey(waiting=answers)), "mount")
