"""What a node without data answers, whom it asks, and what it does when the world changes between two of its steps."""

import asyncio
import hashlib
import io
import math
import shutil
import socket
import time
from contextlib import suppress

import pytest
import tomli_w
from msgspec.structs import replace

from raftctl.cluster.waiting import WAITING
from raftctl.diagnosis.directories import diagnose_directories
from raftctl.diagnosis.node_directory import read_node_directory
from raftnode import commands
from raftnode.cli_common.errors import Unreachable, UsageError
from raftnode.client.connections.dialer import Lookup
from raftnode.client.deadline import Deadline
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile
from raftnode.core.membership import make_configuration
from raftnode.daemon.boot import survey, waiting
from raftnode.daemon.boot.decision import Add, Form, Survey
from raftnode.daemon.boot.waiting import BootLine, WaitingNode
from raftnode.daemon.boot.witness import JUST_STARTED, LISTEN_SECONDS, SAW_DATA, Witness
from raftnode.daemon.log import LogWriter
from raftnode.daemon.network.listener import listen_addresses
from raftnode.provisioning.format import has_data
from raftnode.storage.data_dir import format_data_dir, read_identity
from raftnode.wire import client as wire
from raftnode.wire.hello import PROTOCOL_VERSION, Hello
from tests.support.certificates import authority
from tests.support.fake_node import ONLY_IN_FILE, FakeCluster
from tests.support.processes import READY_SECONDS, free_ports
from tests.support.slow_resolver import slow_resolver

CLIENT = Hello(PROTOCOL_VERSION)
REVOKED = b'[[revoked]]\nname = "dev"\n'
WITH_TLS = pytest.mark.parametrize("credentials", [True], indirect=True, ids=["tls"])


def write_file(path, addresses):
    nodes = [{"name": name, "address": address} for name, address in addresses.items()]
    (path / "cluster.toml").write_text(tomli_w.dumps({"cluster": {"name": "demo"}, "node": nodes}))
    return path / "cluster.toml"


@pytest.fixture
def credentials(request, tmp_path):
    """Those of the cluster's nodes, if a test has the mark WITH_TLS."""
    if not getattr(request, "param", False):
        return {}
    return {n: authority().issue(tmp_path / f"tls-{n}", f"raft://demo/node/n{n}") for n in (1, 2, 3)}


@pytest.fixture
def cluster(credentials):
    with FakeCluster(credentials=credentials) as made:
        yield made


@pytest.fixture
def address():
    return f"127.0.0.1:{free_ports(1)[0]}"


@pytest.fixture
def log():
    return io.StringIO()


@pytest.fixture
def node(tmp_path, cluster, address, log, monkeypatch):
    """The node n4, which has listened long enough. Its clock stands still."""
    monkeypatch.setattr(waiting, "BOOT_CLOCK", lambda: 0.0)
    monkeypatch.setattr(waiting, "CHANGE_TIMEOUT_S", READY_SECONDS)
    file = write_file(tmp_path, {"n1": cluster.nodes[1].address, "n4": address})
    line = BootLine(file, "n4", tmp_path / "data", tmp_path / "data" / data_files.SETTINGS)
    made = WaitingNode(line, LogWriter("n4", wall_clock=time.time, stream=log))
    made._witness = Witness("n4", "run", -math.inf)
    return made


def test_a_node_objects_to_a_new_cluster_as_soon_as_its_volume_is_mounted(node, tmp_path):
    """Its main thread sees the data only after the survey, which a silent node prolongs."""
    assert node._reject(CLIENT).waiting.objection == ""
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / data_files.IDENTITY).touch()
    assert node._reject(CLIENT).waiting.objection == "has data now"


def test_a_node_objects_to_a_new_cluster_after_a_member_has_dialed_it(node):
    assert node._reject(CLIENT).waiting.objection == ""
    assert node._reject(Hello(PROTOCOL_VERSION, "living", node_id=5)).waiting is None
    assert "running cluster with the id living" in node._reject(CLIENT).waiting.objection


class Paused(Exception):
    """Ends `get_data()`."""


def run_rounds(node, *between):
    """Let the node wait. Call one function after each round, and end after one more round."""
    steps, pause = iter(between), node._pause

    def after_a_round(wait, seconds=0.0):
        pause(wait, 0.0)
        if (step := next(steps, None)) is None:
            raise Paused
        step()

    node._pause = after_a_round
    with pytest.raises(Paused):
        node.get_data()


def test_a_node_remembers_the_data_that_it_saw_when_it_reopens_its_port(node, cluster, address, tmp_path, monkeypatch):
    surveys = iter([Survey({"m2:7001": cluster.status(2)}), Survey()])
    monkeypatch.setattr(waiting, "take_survey", lambda file, trust: next(surveys))
    moved = {"n1": cluster.nodes[1].address, "n4": f"127.0.0.1:{free_ports(1)[0]}"}
    run_rounds(node, lambda: write_file(tmp_path, moved))
    monkeypatch.setattr(waiting, "BOOT_CLOCK", lambda: 1e9)
    assert node._reject(CLIENT).waiting.objection.startswith(SAW_DATA)


def test_a_node_listens_again_after_it_has_reopened_its_port(node, tmp_path, monkeypatch):
    """The old port may have refused the members, such as with a wrong certificate."""
    monkeypatch.setattr(waiting, "take_survey", lambda file, trust: Survey())

    def objection_at(now):
        monkeypatch.setattr(waiting, "BOOT_CLOCK", lambda: now)
        return node._reject(CLIENT).waiting.objection

    def change_a_setting():
        assert objection_at(100.0) == ""
        write_settings(tmp_path, '[log]\nlevel = "debug"\n')

    run_rounds(node, change_a_setting)
    assert (objection_at(101.9), objection_at(100.0 + LISTEN_SECONDS)) == (JUST_STARTED, "")


def write_settings(path, text):
    (path / "data").mkdir(exist_ok=True)
    (path / "data" / data_files.SETTINGS).write_text(text)


def reload_error(path):
    """Run `raftnode config reload` as soon as the node accepts it. Return why it fails; empty: it succeeds."""
    deadline = Deadline(READY_SECONDS)
    while deadline.pause():
        try:
            with suppress(Unreachable):
                commands.config_reload.function(path / "data")
                return ""
        except UsageError as error:
            return error.why
    pytest.fail("the node accepts no reload")


@pytest.fixture
def taken_address():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        yield f"127.0.0.1:{taken.getsockname()[1]}"


@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "words"),
    [
        ("setting", "raft.typo"),
        ("port", "in use"),
        ("key", "node.key"),
        ("expired certificate", "renew"),
        ("no certificate", "there is no"),
        ("access.toml", "access.toml"),
        ("no access.toml", "access.toml is missing"),
    ],
)
def test_a_reload_fails_for_the_same_files_as_with_data(node, tmp_path, monkeypatch, taken_address, fault, words):
    """The first reload comes before the node's next round, and the second after it."""
    monkeypatch.setattr(waiting, "take_survey", lambda file, trust: Survey())
    tls = tmp_path / "data" / "tls"

    def write_good_files():
        write_settings(tmp_path, "")
        (authority().issue(tls, "raft://demo/node/n4") / "access.toml").write_bytes(REVOKED)

    faults = {
        "setting": lambda: write_settings(tmp_path, "[raft]\ntypo = 1\n"),
        "port": lambda: write_settings(tmp_path, f'[http]\nlisten = "{taken_address}"\n'),
        "key": lambda: (tls / "node.key").write_text("half copied"),
        "expired certificate": lambda: authority().issue(tls, "raft://demo/node/n4", ends_s=-60),
        "no certificate": lambda: shutil.rmtree(tls),
        "access.toml": lambda: (tls / "access.toml").write_text("[[revoked"),
        "no access.toml": (tls / "access.toml").unlink,
    }

    def spoil():
        assert reload_error(tmp_path) == ""
        faults[fault]()
        assert words in reload_error(tmp_path)

    def correct():
        assert words in reload_error(tmp_path)
        assert node._reject(CLIENT).waiting.objection == "cannot use its files"
        write_good_files()
        assert reload_error(tmp_path) == ""

    write_good_files()
    run_rounds(node, spoil, correct)


def test_a_reload_finds_a_node_whose_directory_was_created_later(node, tmp_path, monkeypatch):
    monkeypatch.setattr(waiting, "take_survey", lambda file, trust: Survey())

    def create():
        write_settings(tmp_path, "[raft]\ntypo = 1\n")
        assert "raft.typo" in reload_error(tmp_path)

    run_rounds(node, create)


@pytest.mark.parametrize("action", ["form", "join", "rejoin"])
def test_a_node_takes_no_step_if_its_volume_was_mounted_during_the_survey(node, cluster, address, tmp_path, action):
    """With --rejoin, it would remove the member whose data it has now."""
    addition = wire.MemberOperation(wire.MemberAction.ADD_LEARNER, name="n4", address=address)
    removal = wire.MemberOperation(wire.MemberAction.REMOVE, 3)
    steps = {
        "form": Form(make_configuration([1])),
        "join": Add(cluster.status(1), wire.ChangeMembers(0, [addition])),
        "rejoin": Add(cluster.status(1), wire.ChangeMembers(0, [removal, addition])),
    }
    mounted = {"cluster_id": "old", "cluster_name": "demo", "node_id": 3, "node_name": "n4", "capacity": "voter"}
    format_data_dir(tmp_path / "data", address=address, configuration=make_configuration([3]), **mounted)
    node._take(steps[action], None)
    assert [member.name for member in cluster.status(1).members] == ["n1", "n2", "n3"]
    assert read_identity(tmp_path / "data").cluster_id == "old"


def test_a_node_does_not_take_the_id_that_another_process_got_since_the_survey(node, cluster, address, tmp_path):
    addition = wire.MemberOperation(wire.MemberAction.ADD_LEARNER, name="n4", address=address)
    step = Add(cluster.status(1), wire.ChangeMembers(0, [addition]))
    node._take(step, None)
    assert has_data(tmp_path / "data")
    (tmp_path / "data").rename(tmp_path / "of the other process")
    node._take(step, None)
    assert not has_data(tmp_path / "data")


@WITH_TLS
@pytest.mark.parametrize("content", [None, b"", REVOKED], ids=["none", "older", "same"])
def test_a_node_with_another_access_toml_warns_and_joins(node, cluster, tmp_path, log, monkeypatch, content):
    tls = authority().issue(tmp_path / "data" / "tls", "raft://demo/node/n4")
    if content is not None:
        (tls / "access.toml").write_bytes(content)
    theirs = wire.TlsStatus("required", access=hashlib.sha256(REVOKED).hexdigest(), revocations=ONLY_IN_FILE)
    leader = replace(cluster.status(1), tls=theirs)
    monkeypatch.setattr(waiting, "take_survey", lambda file, trust: Survey({leader.address: leader}))
    node._pause = lambda wait, seconds=0.0: pytest.fail(wait.reason)
    node.get_data()
    assert has_data(tmp_path / "data")
    assert ("event=tls.access_differs" in log.getvalue()) == (content != REVOKED)


def test_a_survey_finds_a_leader_that_the_file_lacks(cluster, address, tmp_path, monkeypatch):
    monkeypatch.setattr(survey, "SURVEY_SECONDS", READY_SECONDS)
    file = ClusterFile.load_for_boot(write_file(tmp_path, {"n2": cluster.nodes[2].address, "n4": address}))
    assert survey.take_survey(file, None).statuses[cluster.nodes[1].address].role == "leader"


@pytest.mark.parametrize("seconds", [5.0, 10.0])
def test_a_survey_hears_all_nodes_although_their_lookups_end_apart(cluster, tmp_path, clock, seconds):
    addresses = {f"n{n}": node.address.replace("127.0.0.1", f"n{n}") for n, node in cluster.nodes.items()}
    file = ClusterFile.load_for_boot(write_file(tmp_path, addresses))
    with slow_resolver(clock) as resolver:
        for names in (["n1"], ["n2", "n3"]):
            for name in names:
                Lookup(name).close()
            resolver.answer("127.0.0.1", seconds)
        assert survey.take_survey(file, None).failures == {}


def test_a_node_waits_for_its_own_name_through_two_timeouts_of_the_resolver(clock):
    async def look_up():
        found = asyncio.create_task(listen_addresses("own:7001"))
        for seconds in (5.0, 5.1, 0.0, 0.0, 0.0):
            await asyncio.sleep(0)
            clock.advance(seconds)
        resolver.answer("127.0.0.1", 0.0)
        return await found

    with slow_resolver(clock) as resolver:
        assert asyncio.run(look_up()) == ["127.0.0.1"]


@pytest.mark.parametrize("has_ended", [True, False])
def test_a_node_listens_longer_if_lookups_are_slow(node, tmp_path, address, clock, monkeypatch, has_ended):
    """A member of a running cluster may still be looking up this node's name."""

    def objection_at(now):
        monkeypatch.setattr(waiting, "BOOT_CLOCK", lambda: now)
        return node._reject(CLIENT).waiting.objection

    node._file = ClusterFile.load_for_boot(write_file(tmp_path, {"n1": "slow:7001", "n4": address}))
    node._witness.note_reopened_port(0.0)
    with slow_resolver(clock) as resolver:
        Lookup("slow").close()
        clock.advance(5.0)
        if has_ended:
            resolver.answer("127.0.0.1", 0.0)
        assert (objection_at(LISTEN_SECONDS + 9), objection_at(LISTEN_SECONDS + 11)) == (JUST_STARTED, "")


@pytest.fixture
def hosts(monkeypatch):
    """The names that this machine resolves. No node answers, and none is dialed."""
    names, resolve = {"own": "127.0.1.1", "far": "192.0.2.1"}, socket.getaddrinfo

    def look_up(host, *more, **named):
        return resolve(names.get(host, host), *more, flags=socket.AI_NUMERICHOST, **named)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(waiting, "take_survey", lambda file, trust: Survey())
    return names


@pytest.mark.parametrize(
    ("own", "listen", "bound", "advice"),
    [
        ("own", "", "127.0.1.1", "set node.listen"),
        ("127.0.0.1", "", "127.0.0.1", "in the cluster file"),
        ("192.0.2.4", "127.0.0.1", "127.0.0.1", "correct node.listen"),
    ],
)
def test_a_node_that_only_its_machine_reaches_says_where_it_listens(
    node, hosts, tmp_path, log, own, listen, bound, advice
):
    (port,) = free_ports(1)
    write_file(tmp_path, {"n1": "far:7001", "n4": f"{own}:{port}"})
    node._file = ClusterFile.load_for_boot(tmp_path / "cluster.toml")
    write_settings(tmp_path, listen and f'[node]\nlisten = "{listen}:{port}"\n')
    run_rounds(node)
    assert f"n4 listens at {bound}:{port}, which only this machine can reach" in log.getvalue()
    answer = node._reject(CLIENT).waiting
    assert (answer.is_cause_known, answer.advice.startswith(advice), "mount" in answer.advice) == (True, True, False)


def test_a_node_follows_its_name_and_keeps_its_port_if_the_lookup_fails(node, hosts, tmp_path):
    (port,) = free_ports(1)
    write_file(tmp_path, {"n1": "127.0.0.1:7001", "n4": f"own:{port}"})

    def lose_the_name():
        del hosts["own"]

    def correct_the_name():
        socket.create_connection(("127.0.1.1", port)).close()
        assert not node._reject(CLIENT).waiting.is_cause_known
        hosts["own"] = "127.0.0.1"

    run_rounds(node, lose_the_name, correct_the_name, lambda: socket.create_connection(("127.0.0.1", port)).close())


def test_the_doctor_suspects_the_volume_only_if_no_fault_is_known(node, hosts, tmp_path):
    def finding():
        (found,) = (f for f in diagnose_directories([read_node_directory(str(tmp_path / "data"))]) if f.code == WAITING)
        return found

    def spoil():
        assert reload_error(tmp_path) == ""
        assert finding().next == "lsblk -f"
        write_settings(tmp_path, "[raft]\ntypo = 1\n")
        check()

    def check():
        found = finding()
        assert (found.next, "raft.typo" in found.text, "mount" in str(found.evidence)) == ("", True, False)

    write_settings(tmp_path, "")
    run_rounds(node, spoil, check)


def test_a_node_forms_no_cluster_until_its_name_is_corrected(node, hosts, tmp_path, monkeypatch):
    """The first voter reaches all others, and as the only member it would have no reason to warn."""
    write_file(tmp_path, {"n4": f"own:{free_ports(1)[0]}", "n1": "far:7001"})
    monkeypatch.setattr(waiting, "decide", lambda *_, rejoin: Form(make_configuration([1])))
    run_rounds(node)
    assert not has_data(tmp_path / "data")
    assert "listens at 127.0.1.1" in node._explain().reason
