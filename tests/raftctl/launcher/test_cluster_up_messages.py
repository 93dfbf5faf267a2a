"""How long raftctl cluster up waits for nodes, and what it says about them."""

import fcntl
import shlex
from itertools import chain, repeat
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftctl.launcher import waiting
from raftctl.launcher.gateways import wait_for_gateways
from raftctl.launcher.processes import Child
from raftctl.launcher.taken_ports import init_command, is_unused
from raftctl.launcher.waiting import loading_s, still_running, wait_for_answers
from raftctl.local.cluster_files import load_cluster_file
from raftnode.cli_common.errors import CommandError, UnknownOutcomeError
from raftnode.client.deadline import Deadline
from raftnode.client.errors import ConnectionDenied
from tests.support.processes import neighboring_ports


def test_a_node_that_was_running_at_the_start_has_ended(made: Path) -> None:
    """It was shutting down, so the command did not start it."""
    file = load_cluster_file(str(made))
    with pytest.raises(UnknownOutcomeError) as caught:
        wait_for_answers(file.nodes[:1], file.given_id, [], Deadline(0.1), None)
    assert caught.value.why == "n1 started, but then exited"


def test_the_wait_names_the_nodes_that_do_not_answer_yet(made):
    file, shown = load_cluster_file(str(made)), []
    with pytest.raises(UnknownOutcomeError):
        wait_for_answers(file.nodes[:2], file.given_id, [], Deadline(0.1), None, shown.append)
    assert shown[-1] == "waiting for n1, n2 to load the data and answer"


@pytest.mark.parametrize(("mib", "seconds"), [(0, 0), (800, 400), (8000, 900)])
def test_the_time_to_load_grows_with_the_data(made, mib, seconds):
    nodes = load_cluster_file(str(made)).nodes
    with Path(nodes[0].data_path, "sparse").open("wb") as file:
        file.truncate(mib * 2**20)
    assert loading_s(nodes) == pytest.approx(seconds, abs=5)


def test_a_missing_or_damaged_directory_does_not_count_as_unused(made: Path) -> None:
    nodes = load_cluster_file(str(made)).nodes
    Path(nodes[1].data_path).rename(made.parent / "unmounted")
    next(Path(nodes[2].data_path).glob("wal/*.wal")).write_bytes(b"damage" * 100)
    assert [is_unused(node) for node in nodes] == [True, False, False]


@pytest.mark.parametrize("options", ["--nodes 2", "--nodes 1 --host 127.0.0.2", "--nodes 1 --host 127.0.0.2 --tls"])
def test_the_cluster_that_is_advised_for_taken_ports_is_like_the_first(cli, tmp_path, options):
    assert cli(f"cluster init {options} --base-port {neighboring_ports(2)}", str(tmp_path / "first")).code == 0
    words = shlex.split(init_command(load_cluster_file(str(tmp_path / "first/cluster.toml"))))
    assert words[4:-2] == options.split()


def test_a_denial_is_not_blamed_on_a_node_that_is_still_launching(made: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Another cluster has its port, and answers long before the node finds that out."""
    node = load_cluster_file(str(made)).nodes[0]
    log = Path(node.data_path, "raftnode.log")
    log.touch()
    denied = Mock(answers={}, failures={node.address: Mock(spec=ConnectionDenied)})
    monkeypatch.setattr(waiting, "ask_all", Mock(return_value=denied))
    monkeypatch.setattr(waiting, "SETTLE_S", 0.0)
    Path(node.data_path, "LOCK").touch()
    monkeypatch.setattr("fcntl.flock", flock := Mock())
    children = [Child(node.name, 0, str(log), 0)]

    monkeypatch.setattr(Child, "poll", Mock(side_effect=chain([None] * 6, repeat(8))))
    with pytest.raises(CommandError) as raised:
        wait_for_answers([node], "", children, Deadline(60.0), None)
    assert raised.value.code == "E_NODE_EXITED"

    flock.reset_mock()
    monkeypatch.setattr(Child, "poll", Mock(side_effect=chain([None] * 6, repeat(8))))
    assert still_running([node], "", children, Deadline(60.0), None) == []
    assert not flock.called, "a node exits if a probe has its lock at the wrong moment"


def failing_child(directory, exit_codes):
    log = directory / "raftnode.log"
    log.write_text("cannot listen\n")
    child = Child("child", 0, str(log), 0)
    child.poll = exit_codes.__next__
    return child


@pytest.mark.usefixtures("no_pauses")
@pytest.mark.parametrize(("exit_code", "reported"), [(6, 6), (0, 1), (77, 1), (-9, 1)])
def test_without_waiting_a_node_that_fails_after_a_slow_launch_is_an_error(made, clock, exit_code, reported):
    """The command takes over the node's exit code only if that means the same for both programs."""
    file, ends_at = load_cluster_file(str(made)), clock.now() + waiting.SETTLE_S + 1
    child = failing_child(made.parent, (exit_code if clock.now() > ends_at else None for _ in repeat(None)))
    with pytest.raises(CommandError) as caught:
        waiting.wait_for_start(file.nodes[:1], file.id, [child], Deadline(60), None)
    assert (caught.value.code, caught.value.exit_code) == ("E_NODE_EXITED", reported)


def test_a_node_that_ends_because_another_command_has_started_it_is_no_failure(tmp_path):
    child = failing_child(tmp_path, repeat(8))
    with (tmp_path / "LOCK").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        waiting.check_alive([child])
    with pytest.raises(CommandError):
        waiting.check_alive([child])


def test_a_gateway_that_fails_later_than_another_is_awaited(tmp_path):
    """Otherwise, the error would list it as running."""
    early, late = (failing_child(tmp_path, chain([None] * polls, repeat(8))) for polls in (0, 3))
    with pytest.raises(CommandError) as caught:
        wait_for_gateways([early, late], Deadline(60))
    assert (caught.value.code, late.poll()) == ("E_NODE_EXITED", 8)


@pytest.mark.parametrize(("exit_code", "error"), [(8, "E_NODE_EXITED"), (None, "E_TIMEOUT")])
def test_a_gateway_that_hangs_does_not_hide_the_failure_of_another(tmp_path, exit_code, error):
    with pytest.raises(CommandError) as caught:
        wait_for_gateways([failing_child(tmp_path, repeat(code)) for code in (None, exit_code)], Deadline(0.1))
    assert caught.value.code == error
