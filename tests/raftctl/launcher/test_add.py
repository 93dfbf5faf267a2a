"""raftctl cluster add without running nodes: its choices, its refusals, and what it writes into the file."""

import shutil
import socket
import tomllib
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftctl.cluster.connection import Cluster
from raftctl.cluster.health import build_view
from raftctl.completion.offer import offer
from raftctl.launcher.cluster import LocalCluster
from raftctl.launcher.file_advice import FileAdvice
from raftctl.launcher.newcomer import check_never_had_data, find_newcomer, free_address, free_name
from raftctl.launcher.removed_nodes import non_members
from raftctl.launcher.roster import Roster, nodes_beside, stored_roster
from raftctl.launcher.steps import Steps
from raftctl.local.atomic_write import locked
from raftctl.local.cluster_edit import text_with_node, text_without_node
from raftctl.local.cluster_files import cluster_id_here, load_cluster_file
from raftctl.pki.directory import Pki
from raftnode.cli_common.errors import CommandError
from raftnode.config.cluster_file import ClusterNode
from raftnode.core.membership import make_configuration
from raftnode.core.types import EntryKind, HardState, LogEntry
from raftnode.storage.data_dir import DataDir, format_data_dir
from raftnode.storage.wal import Wal
from raftnode.wire.client import MembersChanged, MemberState, MemberStatus
from raftnode.wire.peer import encode_member_context
from tests.support.fake_node import make_status
from tests.support.processes import neighboring_ports

FILE = Path("demo/cluster.toml")


@pytest.fixture(autouse=True)
def port(cli, tmp_path, monkeypatch):
    """The first port of the stopped cluster in demo."""
    monkeypatch.chdir(tmp_path)
    port = neighboring_ports(8)
    assert cli(f"cluster init demo --base-port {port}").code == 0
    return port


def demo():
    return load_cluster_file(str(FILE))


def roster(*members, highest_id=9):
    return Roster(1, [*demo().nodes, *members], highest_id)


def join_by_hand(name, node_id, address, directory="", **identity):
    file = demo()
    values = {"cluster_id": file.id, "cluster_name": "demo", "capacity": "learner"} | identity
    path = f"demo/data/{directory or name}"
    format_data_dir(
        path, node_id=node_id, node_name=name, address=address, configuration=file.configuration(), **values
    )


def files():
    return {path: path.read_bytes() if path.is_file() else None for path in Path().rglob("*")}


def test_the_first_name_and_port_follow_those_of_the_file(port):
    assert (free_name(demo(), None), free_address(demo(), None)) == ("n4", f"127.0.0.1:{port + 3}")
    FILE.write_text(FILE.read_text().replace('name = "n', 'name = "node'))
    assert free_name(demo(), None) == "n4"
    FILE.write_text(FILE.read_text().replace("node3", "n8"))
    assert free_name(demo(), None) == "n9", "a lower name may be that of a removed node"


def test_a_name_and_a_port_are_skipped_for_a_member_a_directory_or_a_program(port):
    members = roster(ClusterNode(4, "N4", f"localhost:{port + 3}", None))
    assert (free_name(demo(), members), free_address(demo(), members)) == ("n5", f"127.0.0.1:{port + 4}")
    join_by_hand("n5", 5, f"127.0.0.1:{port + 4}", "moved-away")
    assert (free_name(demo(), members), free_address(demo(), members)) == ("n6", f"127.0.0.1:{port + 5}")
    for directory, name in (("demo/data/n6", "n7"), ("demo/pki/n7", "n8")):
        Path(directory).mkdir(parents=True)
        assert free_name(demo(), members) == name
    with socket.create_server(("127.0.0.1", port + 5)):
        assert free_address(demo(), members) == f"127.0.0.1:{port + 6}"


def test_the_last_port_has_no_successor(port, monkeypatch):
    monkeypatch.setattr("raftctl.launcher.newcomer.is_taken", lambda _: False)
    FILE.write_text(FILE.read_text().replace(f":{port + 2}", ":65534"))
    assert free_address(demo(), None) == "127.0.0.1:65535"
    FILE.write_text(FILE.read_text().replace(":65534", ":65535"))
    with pytest.raises(CommandError, match="no free port above 65535"):
        free_address(demo(), None)


def test_a_directory_decides_the_id_unless_the_members_have_the_same_node(port):
    join_by_hand("n4", 7, f"127.0.0.1:{port + 3}")
    earlier, same = (ClusterNode(node_id, "n4", f"127.0.0.1:{port + 4}", None) for node_id in (4, 7))
    node = find_newcomer(demo(), "n4", roster(earlier, highest_id=4)).node
    assert (node.id, node.kind, node.address) == (7, "learner", f"127.0.0.1:{port + 3}")
    node = find_newcomer(demo(), "n4", roster(same)).node
    assert (node.id, node.kind, node.address) == (7, "voter", f"127.0.0.1:{port + 4}")
    with pytest.raises(CommandError) as caught:
        find_newcomer(demo(), "n4", roster(highest_id=7))
    assert caught.value.code == "E_MEMBER_REMOVED"


def test_the_old_directory_of_a_member_that_has_moved_to_another_machine_is_not_started(port):
    join_by_hand("n4", 4, f"127.0.0.1:{port + 3}")
    with pytest.raises(CommandError, match="n4 is not on this machine"):
        find_newcomer(demo(), "n4", roster(ClusterNode(4, "n4", "192.0.2.4:7001", None)))


def test_an_empty_directory_gets_no_id_that_a_stopped_neighbor_has_met():
    """That neighbor would refuse the new directory for good."""
    file, node = demo(), ClusterNode(4, "n4", "127.0.0.1:4", Path("demo/data/n4"), "learner")
    states = {1: MemberState.UP, 2: MemberState.UP, 3: MemberState.DOWN, 4: MemberState.DOWN}
    members = [MemberStatus(n.id, n.name, n.address, n.kind, state=states[n.id]) for n in (*file.nodes, node)]
    view = build_view([make_status(1, members, cluster_id=file.id, role="leader", leader_id=1)])
    check_never_had_data(node, view, file.nodes, FileAdvice(file))
    with closing(DataDir.open("demo/data/n3")) as opened:
        opened.remember_instance(4, "an earlier directory")
    with pytest.raises(CommandError) as caught:
        check_never_had_data(node, view, file.nodes, FileAdvice(file))
    assert caught.value.code == "E_MEMBER_WIPED"


def test_without_a_leader_the_newest_committed_members_count():
    """n1 has missed the addition of n5, and the addition of n6 in the log of n3 is not committed."""
    log = []
    for index, size in enumerate((4, 5, 6), 1):
        contexts = {i: encode_member_context(f"n{i}", f"127.0.0.1:{i}") for i in range(1, size + 1)}
        data = make_configuration(list(contexts), contexts=contexts).encode()
        log.append(LogEntry(1, index, data, EntryKind.CONFIGURATION))
    for name, stored, committed in ("n1", 1, 1), ("n2", 2, 2), ("n3", 3, 2):
        with closing(Wal.open(f"demo/data/{name}/wal")) as wal:
            wal.save_hard_state(HardState(1, 1))
            wal.append(log[:stored])
            wal.note_commit(committed)
            wal.sync()
    assert [member.id for member in stored_roster(demo().nodes, demo().id).members] == [1, 2, 3, 4, 5]


def copy_of_n3(_):
    shutil.copytree("demo/data/n3", "demo/data/n4")


def of_another_cluster(port):
    join_by_hand("n4", 4, f"127.0.0.1:{port + 3}", cluster_id="other")


def at_the_address_of_n3(port):
    join_by_hand("n4", 4, f"localhost:{port + 2}")


def deployed(_):
    Path("demo/deployed").mkdir()
    Path("demo/deployed/state.json").write_text("{}")


def on_a_deployed_machine(_):
    Path("demo/data/n1/tls").mkdir()
    Path("demo/data/n1/tls/deployed-from").write_text("/prod/cluster.toml")


def embedded(port):
    shutil.rmtree("demo/data/n1")
    join_by_hand("n1", 1, f"127.0.0.1:{port}", machine=("counter", 1, (1,)))


def edit(old, new, count=-1):
    return lambda _: FILE.write_text(FILE.read_text().replace(old, new, count))


def on_another_machine(_):
    FILE.write_text(FILE.read_text() + '[[node]]\nid = 4\nname = "far"\naddress = "192.0.2.4:7001"\n')


REFUSALS = {
    "it does not run": (None, "n4", "E_UNREACHABLE", "cluster up demo"),
    "an empty name": (None, "''", "E_USAGE", ""),
    "a path as the name": (None, "../n4", "E_USAGE", ""),
    "a name in another case": (None, "N1", "E_CONFLICT", ""),
    "both kinds": (None, "n4 --learner --observer", "E_USAGE", ""),
    "a voter as an observer": (None, "n1 --observer", "E_CONFLICT", "cluster remove demo n1"),
    "a copy of another node": (copy_of_n3, "n4", "E_DATA_DIR", ""),
    "a node of another cluster": (of_another_cluster, "n4", "E_DATA_DIR", ""),
    "the address of a table": (at_the_address_of_n3, "n4", "E_CONFLICT", ""),
    "no directories": (lambda _: shutil.rmtree("demo/data"), "n4", "E_NO_DATA_DIR", "member add"),
    "another id in the file": (edit('id = "', 'id = "x'), "n1", "E_NO_DATA_DIR", ""),
    "a deployment": (deployed, "n4", "E_REFUSED", "deploy demo/cluster.toml"),
    "a deployed machine": (on_a_deployed_machine, "n4", "E_REFUSED", "deploy /prod/cluster.toml"),
    "one other machine": (edit("127.0.0.1", "192.0.2.1", 1), "n4", "E_REFUSED", "member add"),
    "one other host name": (edit("127.0.0.1", "db.invalid", 1), "n4", "E_REFUSED", "member add"),
    "another machine's node without a directory": (on_another_machine, "n4", "E_REFUSED", "member add"),
    "all on another machine": (edit("127.0.0.1", "192.0.2.1"), "n4", "E_REFUSED", "deploy demo/cluster.toml"),
    "embedded nodes": (embedded, "n4", "E_MACHINE", ""),
}


@pytest.mark.parametrize("dry_run", ["", "--dry-run"])
@pytest.mark.parametrize("case", REFUSALS)
def test_a_refusal_changes_nothing(cli, port, case, dry_run):
    prepare, words, code, advice = REFUSALS[case]
    if prepare:
        prepare(port)
    before = files()
    got = cli(f"cluster add demo {words} {dry_run}")
    assert (got.error, got.out, files()) == (code, "", before), got.err
    assert not advice or any(advice in command for command in got.advice), got.err


def test_it_waits_for_another_command_that_has_locked_the_file(cli, monkeypatch):
    monkeypatch.setattr("raftnode.config.system.LOCK_TIMEOUT_S", 0.0)
    with locked(str(FILE)):
        assert "another process has locked" in cli("cluster add demo").err
        assert cli("cluster add demo --dry-run").error == "E_UNREACHABLE"


def test_the_credentials_of_another_cluster_are_ignored_without_tls(cli, monkeypatch):
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", "missing")
    assert cli("cluster add demo n1 --dry-run").code == 0


def test_a_certificate_is_installed_after_its_key_in_a_private_directory(cli, port, monkeypatch):
    """The certificate shows that the step is complete."""
    assert cli(f"cluster init secure --tls --nodes 1 --base-port {port}").code == 0
    monkeypatch.setattr(Pki, "write", write := Mock())
    Pki("secure/pki").install("n1", Path("tls"))
    *others, last = (call.args[0].name for call in write.call_args_list)
    assert (sorted(others), last, Path("tls").stat().st_mode & 0o777) == (["ca.crt", "node.key"], "node.crt", 0o700)


def test_without_a_leader_a_dry_run_shows_the_start_of_a_member(cli, port):
    join_by_hand("n4", 4, f"127.0.0.1:{port + 3}")
    before = files()
    planned = cli("cluster add demo n4 --dry-run -o json").json
    assert (planned["id"], planned["steps"], planned["would_change"]) == (4, ["file", "start", "promote"], True)
    assert cli("cluster add demo n4 --learner --dry-run -o json").json["steps"] == ["file", "start"]
    assert cli("cluster add demo n1 --dry-run -o json").json["steps"] == ["start"]
    assert files() == before


def test_up_advises_the_command_only_for_a_file_that_it_takes(cli, port):
    join_by_hand("n4", 4, f"127.0.0.1:{port + 3}", capacity="observer")
    join_by_hand("n5", 5, f"127.0.0.1:{port + 4}", "n5.old")
    join_by_hand("n6", 6, f"127.0.0.1:{port + 5}", cluster_id="other")
    assert cli("cluster up demo --dry-run").advice == ["cluster add demo n4 --observer"]
    assert cli("cluster up demo --node n4").advice == ["cluster add demo n4 --observer"]
    assert cli("cluster up demo --node n9").advice == ["cluster list -f demo/cluster.toml"]
    given = cli("cluster up demo --dry-run --credentials c").advice
    assert given == ["cluster add demo n4 --observer --credentials c"]
    deployed(port)
    assert cli("cluster up demo --dry-run").advice == []


def test_only_members_of_this_machine_are_advised_and_with_their_present_kind(port):
    for node_id in (4, 5):
        join_by_hand(f"n{node_id}", node_id, f"127.0.0.1:{port + node_id - 1}")
    members = roster(
        ClusterNode(4, "n4", f"127.0.0.1:{port + 3}", None),
        ClusterNode(6, "n6", "192.0.2.6:7001", None),
        ClusterNode(7, "N1", f"127.0.0.1:{port + 6}", None),
    )
    (line,) = FileAdvice(demo()).for_unlisted(nodes_beside(demo()), members)
    assert line.endswith(": raftctl cluster add demo n4")


def test_up_advises_the_command_for_a_new_voter_of_a_stopped_cluster(cli, port):
    with FILE.open("a") as file:
        file.write(f'[[node]]\nid = 4\nname = "n4"\naddress = "127.0.0.1:{port + 3}"\ndata_dir = "data/n4"\n')
    got = cli("cluster up demo")
    assert (got.code, got.advice) == (3, ["cluster up demo --node n1 --node n2 --node n3", "cluster add demo n4"])
    assert cli("cluster up demo --node n4").advice == ["cluster add demo n4"]


def test_list_takes_a_file_in_which_a_node_has_no_directory(cli):
    on_another_machine(None)
    assert [node["here"] for node in cli("cluster list demo -o json").json["nodes"]] == [True, True, True, False]


@pytest.mark.parametrize("identity", [{"cluster_name": "other"}, {"directory": "n1", "name": "n2"}])
def test_a_file_without_an_id_takes_it_only_from_its_own_nodes(port, identity):
    cluster_id = demo().id
    edit(f'id = "{cluster_id}"', "")(None)
    shutil.rmtree("demo/data/n1")
    join_by_hand(**{"name": "n1"} | identity, node_id=1, address=f"127.0.0.1:{port}", cluster_id="other")
    assert cluster_id_here(demo()) == cluster_id


def test_a_directory_of_another_cluster_is_not_taken_for_a_removed_node(port):
    """The advice would be to clean up after it."""
    of_another_cluster(port)
    assert non_members(demo(), [ClusterNode(4, "n4", "", Path("demo/data/n4"))], roster()) == []


def test_several_loopback_addresses_are_one_machine():
    edit("127.0.0.1", "127.0.0.2", 1)(None)
    assert FileAdvice(demo()).refusal() is None


def test_several_other_addresses_are_not_one_machine_even_if_this_one_has_them(monkeypatch):
    monkeypatch.setattr("raftctl.local.cluster_files.is_of_this_machine", lambda _: True)
    for host in ("192.0.2.1", "192.0.2.2", "192.0.2.2"):
        edit("127.0.0.1", host, 1)(None)
    assert FileAdvice(demo()).refusal().code == "E_REFUSED"


NODE = 'id = 1  # one\nname = "n1"\naddress = "127.0.0.1:1"\ndata_dir = "data/n1"'
INLINE = '{id = 1, name = "n1", address = "127.0.0.1:1", data_dir = "data/n1"}'
LAYOUTS = {
    "comments": f'# top\n[cluster]\nname = "demo"  # name\n\n# first\n[[node]]\n{NODE}\n# [[node]]\n',
    "no last newline": f'[cluster]\nname = "demo"\n[[node]]\n{NODE}',
    "the cluster last": f'[[node]]\n{NODE}\n\n[cluster]\nname = "demo"  # name',
    "dotted": f'cluster.name = "demo"  # name\n[[node]]\n{NODE}\n',
    "inline": f'cluster = {{name = "demo"}}  # name\nnode = [\n  {INLINE},  # one\n]\n',
    "windows": f'\ufeff[cluster]\nname = "demo"  # é\n\n[[node]]\n{NODE}\n'.replace("\n", "\r\n"),
}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_node_and_the_clusters_id_are_written_and_the_comments_stay(layout):
    FILE.write_bytes(LAYOUTS[layout].encode())
    file, node = demo(), ClusterNode(7, "n4", "127.0.0.1:4", Path("demo/data/n4"), "observer")
    cluster_id = cluster_id_here(file)
    text = text_with_node(file, cluster_id, node)
    FILE.write_bytes(text.encode())
    assert (demo().given_id, demo().nodes) == (cluster_id, (*file.nodes, node))
    assert tomllib.loads(text)["node"][1]["data_dir"] == "data/n4"
    comments = [[line[line.index("#") :] for line in t.splitlines() if "#" in line] for t in (text, LAYOUTS[layout])]
    assert comments[0] == comments[1]
    assert text.count("\r\n") in (0, text.count("\n"))
    assert text_with_node(demo(), cluster_id, node) is None


@pytest.mark.parametrize("layout", LAYOUTS)
def test_deleting_a_node_undoes_its_addition(layout):
    FILE.write_bytes(LAYOUTS[layout].encode())
    before = text_with_node(demo(), "c", demo().nodes[0])
    FILE.write_bytes(text_with_node(demo(), "c", ClusterNode(7, "n4", "127.0.0.1:4", Path("demo/data/n4"))).encode())
    assert text_without_node(demo(), "c", "n4", ()).split() == before.split()


@pytest.mark.parametrize("number", [1, 2, 3])
def test_deleting_a_node_keeps_the_comments_around_it(number):
    tables = {
        i: f'[[node]]\nid = {i}  # in {i}\nname = "n{i}"\naddress = "h:{i}"\ndata_dir = "n{i}"\n' for i in (1, 2, 3)
    }
    text = (
        '[cluster]\nname = "demo"\nid = "c"\n' + "".join(f"\n# before {i}\n{tables[i]}" for i in tables) + "\n# end\n"
    )
    FILE.write_text(text)
    assert text_without_node(demo(), "c", f"n{number}", ()).split() == text.replace(tables[number], "").split()


def test_the_file_of_cluster_init_is_the_same_after_a_node_has_come_and_gone():
    before = FILE.read_text()
    FILE.write_text(text_with_node(demo(), demo().id, ClusterNode(7, "n4", "127.0.0.1:4", Path("demo/data/n4"))))
    assert text_without_node(demo(), demo().id, "n4", ()) == before


def test_the_id_does_not_part_a_comment_from_its_table():
    FILE.write_text(LAYOUTS["comments"])
    assert '# name\nid = "c"\n\n# first\n[[node]]\n' in text_with_node(demo(), "c", demo().nodes[0])


def test_a_table_that_has_the_assigned_id_gets_a_free_one():
    FILE.write_text(text_with_node(demo(), demo().id, ClusterNode(2, "n3", "", None, "learner")))
    assert [(node.id, node.kind) for node in demo().nodes] == [(1, "voter"), (4, "voter"), (2, "learner")]


def test_completion_offers_the_tables_and_the_directories(port):
    join_by_hand("n4", 4, f"127.0.0.1:{port + 3}")
    assert offer("raftctl", ["cluster", "add", "de"]).files
    assert offer("raftctl", ["cluster", "add", "demo", ""]).words == ["n1", "n2", "n3", "n4"]
    assert offer("raftctl", ["member", "add", ""]).words == []
    Path("demo/data/n4").rename("demo/data/n4.removed-4")
    for words in (["remove", "demo"], ["add", "demo", "--replace"]):
        assert offer("raftctl", ["cluster", *words, ""]).words == ["n1", "n2", "n3"]


def test_a_dry_run_has_the_leaders_evaluation(cli, monkeypatch):
    members = [MemberStatus(node.id, node.name, node.address, "voter") for node in demo().nodes]
    monkeypatch.setattr(LocalCluster, "look", lambda _: build_view([make_status(1, members)]))
    monkeypatch.setattr(Cluster, "call_leader", lambda *_: MembersChanged(0, True, 0, members, 3, 4, 2, 3, 1, 1))
    planned = cli("cluster add demo --dry-run -o json").json
    assert [tuple(planned[name].values()) for name in ("voters", "quorum", "tolerates")] == [(3, 4), (2, 3), (1, 1)]


def test_a_member_that_starts_without_a_leader_gets_a_warning(cli, monkeypatch):
    monkeypatch.setattr(Steps, "_start", Mock())
    (warning,) = cli("cluster add demo n1 -o json").json["warnings"]
    assert ("no leader" in warning, "cluster up demo" in warning) == (True, True)
