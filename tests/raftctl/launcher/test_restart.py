"""raftctl cluster restart on scripted nodes: its order, and what it refuses before it stops anything."""

import signal
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from raftctl.launcher.processes import locked_by, other_start
from raftnode.cli_common.errors import RefusedError
from raftnode.wire import client as wire
from tests.raftctl.launcher.scripted_demo import FILE, ScriptedDemo, Typed


@pytest.fixture
def make(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # This process holds the locks.
    monkeypatch.setattr("raftctl.launcher.restart_checks.other_start", lambda directory: "")
    with ExitStack() as stack:

        def start(count, **options):
            demo = stack.enter_context(ScriptedDemo(monkeypatch, count, **options))
            demo.next_leader = 1
            return demo

        yield start


def terminated(demo):
    return [Path(path).name for path, number in demo.signals if number == signal.SIGTERM]


def refused(cli, demo, words=""):
    """Return the outcome of a restart that changes nothing. Its dry run fails alike."""
    before = demo.state()
    planned, done = (cli(f"cluster restart demo {words} {more}") for more in ("--dry-run", "--yes"))
    assert (done.code != 0, planned.error, demo.state(), demo.signals) == (True, done.error, before, []), done.err
    return done


def settings(name, text):
    Path("demo/data", name, "node.toml").write_text(text)


@pytest.mark.parametrize(
    ("words", "stopped", "order"),
    [
        ("", "", "n2 n3 n4"),
        ("", "n4", "n4 n2 n3"),
        ("--node n3 --node n2", "", "n2 n3"),
        ("--node n2 --node n4", "n4", "n4 n2"),
    ],
)
def test_the_stopped_nodes_come_first_and_the_leader_last(cli, make, words, stopped, order):
    demo = make(4)
    for name in stopped.split():
        demo.stop(f"demo/data/{name}")
    expected = order.split() + ["n1"] * (not words)
    assert cli(f"cluster restart demo {words} --dry-run -o json").json["would_restart"] == expected
    assert demo.signals == []
    assert cli(f"cluster restart demo {words} -o json").json["restarted"] == expected
    assert terminated(demo) == [name for name in expected if name != stopped]


def test_the_whole_order_is_checked_first(cli, make):
    """n2 could be restarted, but n3 not."""
    demo = make(3)
    demo.nodes.members = [replace(member, drained=member.id == 2) for member in demo.nodes.members]
    done = refused(cli, demo)
    assert (done.error, "n3 cannot be stopped" in done.err, "member undrain n2" in done.err) == ("E_QUORUM", True, True)


def test_a_voter_that_is_down_and_not_chosen_is_not_counted_on(cli, make):
    demo = make(3)
    demo.stop("demo/data/n3")
    assert refused(cli, demo, "--node n2").error == "E_QUORUM"


@pytest.mark.parametrize("text", ["[raft", '[snapshot]\nretian = "1d"', '[tls]\nmode = "required"'])
def test_the_files_of_the_last_node_are_checked_first(cli, make, text):
    demo = make(3)
    settings("n1", text)
    assert "n1" in refused(cli, demo).err


def test_files_that_broke_during_the_run_are_refused_at_the_nodes_turn(cli, make):
    """The node would stop, and not start again."""
    demo = make(3)
    status = demo.nodes.status

    def editing(node):
        if terminated(demo):
            settings("n3", "[raft")
        return status(node)

    demo.patch(demo.nodes, "status", editing)
    done = cli("cluster restart demo")
    assert (done.code, terminated(demo), "n3/node.toml" in done.err) == (7, ["n2"], True), done.err


@pytest.mark.parametrize(
    ("cluster_quota", "own", "name", "is_refused"),
    [(8, 1, "n3", True), (8, 2, "n3", True), (8, 3, "n3", False), (8, 1, "n4", False), (1, 1, "n3", False)],
)
def test_a_voters_quota_may_not_fall_to_the_data(cli, make, cluster_quota, own, name, is_refused):
    demo = make(4, learners=1)
    quota = wire.QuotaStatus(2 << 20, cluster_quota << 20, "n1", cluster_quota << 20, 0)
    status = demo.nodes.status
    demo.patch(demo.nodes, "status", lambda node: replace(status(node), quota=quota))
    settings(name, f'[limits]\nquota_bytes = "{own}MiB"')
    if is_refused:
        done = refused(cli, demo)
        assert (done.error, f"{name}/node.toml" in done.err) == ("E_QUOTA", True)
    else:
        assert cli("cluster restart demo").code == 0


@pytest.mark.parametrize("stopped", [False, True])
def test_a_node_on_a_read_only_disk_is_refused(cli, make, stopped):
    demo = make(3)
    if stopped:
        demo.stop("demo/data/n1")
        demo.nodes.leader = 2
    demo.make_read_only("demo/data/n1")
    done = refused(cli, demo)
    assert (done.code, done.error, "--replace n1" in done.err) == (8, "E_DATA_DIR", True)


def test_what_cannot_be_checked_is_named_once(cli, make):
    demo = make(3)
    denial = wire.Failed(0, wire.ErrorCode.DENIED, "any words")
    demo.nodes.interfere = lambda _, request: denial if isinstance(request, wire.GetDetails) else None
    for words in ("--dry-run", ""):
        [warning] = cli(f"cluster restart demo --node n1 {words} -o json").json["warnings"]
        assert "the settings of n1 were not checked" in warning


def test_a_node_that_was_started_by_hand_is_refused(cli, make):
    demo = make(3)
    demo.patch("raftctl.launcher.restart_checks.other_start", other_start)
    assert "cluster up has not started its process" in refused(cli, demo).err
    demo.patch("os.geteuid", lambda: 54321)
    assert "belongs to the user" in other_start("demo/data/n1")


@pytest.mark.parametrize("count", [1, 2])
def test_it_asks_if_writes_would_pause(cli, make, monkeypatch, count):
    demo = make(count)
    assert "writes pause" in cli("cluster restart demo --dry-run").err
    assert cli("cluster restart demo").advice == ["cluster restart --yes demo/cluster.toml"]
    monkeypatch.setattr("sys.stdin", Typed("n\n"))
    assert (cli("cluster restart demo").code, demo.signals) == (2, [])
    monkeypatch.setattr("sys.stdin", Typed("y\n"))
    assert len(cli("cluster restart demo -o json").json["restarted"]) == count


def test_a_node_without_a_vote_needs_no_question(cli, make):
    make(2, learners=1)
    assert cli("cluster restart demo --node n2 -o json").json["restarted"] == ["n2"]


def test_a_removed_node_is_skipped_and_an_unlisted_member_is_named(cli, make):
    demo = make(5)
    demo.remove_by_hand(5)
    demo.delete_table("n4")
    done = cli("cluster restart demo -o name")
    assert (done.out.split(), "lacks them: n4" in done.err) == (["n2", "n3", "n1"], True), done.err


def test_the_gateways_keep_running_and_a_stopped_one_is_named(cli, make):
    demo = make(3)
    for number in (1, 2):
        demo.start_gateway(f"n{number}", 4000 + number, number - 1)
    demo.stop("demo/gateways/n2")
    assert cli("cluster restart demo").advice == ["cluster up demo --node n2 --gateway --gateway-port 4001"]
    assert terminated(demo) == ["n2", "n3", "n1"]
    order = cli("cluster restart demo --gateway --dry-run -o json").json["would_restart"]
    assert order[3:] == ["n2-gateway", "n1-gateway"]


@pytest.mark.parametrize(
    ("has_grpc", "logged", "verdict"),
    [(False, "false true", "refused"), (False, "true false", "fine"), (False, "", "unknown"), (True, "true", "fine")],
)
def test_a_gateway_may_not_lose_grpc(cli, make, has_grpc, logged, verdict):
    """An upgrade into an environment without the extra etcd locked etcdctl out."""
    demo = make(3)
    demo.start_gateway("n1", 4001, 0)
    demo.patch("raftctl.launcher.restart_checks.HAS_GRPC", has_grpc)
    lines = (f"node=gateway event=gateway.serving url=http://a:1 grpc={value}\nevent=x\n" for value in logged.split())
    Path("demo/gateways/n1/raftnode.log").write_text("".join(lines))
    if verdict == "refused":
        assert "would no longer serve gRPC" in refused(cli, demo, "--gateway").err
    else:
        got = cli("cluster restart demo --gateway --dry-run")
        assert (got.code, "gRPC" in got.err) == (0, verdict == "unknown")


def test_the_files_of_a_gateway_are_checked_first(cli, make):
    demo = make(3, tls=True)
    demo.start_gateway("n1", 4001, 0)
    assert cli("tls gateway n1 --pki demo/pki").code == 0
    assert cli("cluster restart demo --gateway --dry-run").code == 0
    Path("demo/pki/n1-gateway/client.key").write_text("")
    [advice] = refused(cli, demo, "--gateway").advice
    Path("demo/pki/n1-gateway").rename("old")
    assert cli(advice).code == 0
    got = cli("cluster restart demo --gateway --dry-run")
    assert got.code == 0, got.err


def test_a_gateway_whose_port_is_taken_gets_no_advice_with_its_own_options(cli, make):
    demo = make(3)
    demo.start_gateway("n1", 4001, 0)
    ended = SimpleNamespace(name="n1-gateway", log_path="demo/gateways/n1/raftnode.log", poll=lambda: 8)
    ended.log_tail = lambda: ["error: cannot listen", "give --listen a free address"]
    demo.patch("raftctl.launcher.gateways.launch", lambda *_: ended)
    got = cli("cluster restart demo --gateway")
    assert (got.code, "--listen" in got.err, "stop that program; then continue" in got.err) == (7, False, True)


@pytest.mark.parametrize(("finished", "code"), [(0, 6), (1, 7)])
def test_a_refusal_at_a_nodes_turn_exits_with_7_only_after_a_change(cli, make, finished, code):
    demo = make(3)
    verdicts = [[]] * (3 + finished) + [RefusedError("it cannot be stopped", "a voter has just failed", "wait")]
    demo.patch("raftctl.launcher.restart.check_turn", Mock(side_effect=verdicts))
    assert (cli("cluster restart demo").code, len(terminated(demo))) == (code, finished)


def test_a_process_that_takes_its_lock_during_the_check_is_not_called_hidden(cli, make):
    """A killed restart had just started it."""
    demo = make(3)
    demo.stop("demo/data/n3")

    def then_locks(directory):
        found = locked_by(directory)
        if found is None:
            demo.lock(directory)
        return found

    demo.patch("raftctl.launcher.stopping.locked_by", then_locks)
    assert cli("cluster restart demo --dry-run").code == 0


def test_a_deployment_is_left_to_deploy(cli, make):
    demo = make(3)
    Path("demo/deployed").mkdir()
    Path("demo/deployed/state.json").write_text("{}")
    assert refused(cli, demo).advice == ["deploy demo/cluster.toml --restart"]


def test_the_next_node_waits_until_the_last_has_caught_up(cli, make):
    demo = make(3)
    status = demo.nodes.status

    def lagging(node):
        found = replace(status(node), commit_index=50, applied_index=50)
        return replace(found, applied_index=10) if node == 2 and terminated(demo) else found

    demo.patch(demo.nodes, "status", lagging)
    done = cli("cluster restart demo --timeout 2s")
    assert (done.code, terminated(demo), "n2 has applied 10 of 50" in done.err) == (7, ["n2"], True), done.err


@pytest.mark.parametrize("command", ["up", "restart"])
def test_a_file_with_another_id_than_the_directories_starts_nothing(cli, make, command):
    demo = make(3)
    for number in (1, 2, 3):
        demo.stop(f"demo/data/n{number}")
    FILE.write_text(FILE.read_text().replace(demo.id, "other"))
    done = cli(f"cluster {command} demo")
    assert (done.error, f'id = "{demo.id}"' in done.err, demo.locks) == ("E_WRONG_CLUSTER", True, {}), done.err
