"""raftctl doctor --data-dir: what the node that runs on a directory says of itself. The nodes are scripted."""

import errno
import fcntl
import os
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftctl.diagnosis import local_node
from raftctl.diagnosis.gather import _is_apart
from raftctl.diagnosis.node_directory import read_node_directory
from raftnode.config import data_files
from raftnode.storage.data_dir import read_identity
from raftnode.wire import client as wire
from raftnode.wire.hello import REJECT_CLUSTER, REJECT_DENIED, REJECT_INSTANCE, REJECT_TLS_CA
from tests.raftctl.conftest import Cli, Outcome
from tests.raftctl.data_dirs import flip, make_data_dir
from tests.support.certificates import authority
from tests.support.fake_node import CLUSTER_ID, FakeCluster, FakeNode, make_status

GONE = "127.0.0.1:1"
"""Nothing listens there."""


class Here:
    """A data directory of n1 with a node that runs on it, whose status a test changes."""

    def __init__(self, path: Path) -> None:
        self.fields: dict[str, Any] = {"leader_id": 2, "leader_contact_ms": 50}
        self.own_address = ""
        self.others = [GONE, GONE]
        self.announced = ""
        self.seen: dict[str, Any] = {}
        self.node = FakeNode(self._answer, cluster_id=CLUSTER_ID)
        self.directory = make_data_dir(path / "n1", cluster_id=CLUSTER_ID)
        (self.directory / data_files.SETTINGS).write_text(f'[node]\nlisten = "{self.node.address}"\n')

    def _answer(self, request: Any) -> wire.Answer | str:
        if not isinstance(request, wire.GetStatus):
            return "hang up"
        places = [self.own_address or self.node.address, *self.others]
        members = [wire.MemberStatus(i, f"n{i}", place, "voter") for i, place in enumerate(places, 1)]
        return wire.StatusResult(0, msgspec.structs.replace(make_status(1, members), **self.fields))


@pytest.fixture
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Here]:
    """Give a node that runs: this process has the lock of its directory."""
    monkeypatch.setattr(local_node, "ELECTION_S", 0.0)
    found = Here(tmp_path)
    with found.node, open(found.directory / data_files.LOCK, "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield found


def examine(cli: Cli, here: Here) -> tuple[Outcome, dict[str, Any]]:
    done = cli("doctor -o json --data-dir", str(here.directory))
    findings = [f for f in done.json["findings"] if f["severity"] == "critical"]
    return done, findings[0] if findings else {}


def test_a_node_that_follows_a_leader_is_well(cli: Cli, here: Here, monkeypatch) -> None:
    """Empty output and exit 0 mean that it said so. Only a terminal gets a line."""
    done = cli("doctor --data-dir", str(here.directory))
    assert (done.code, done.out, done.err) == (0, "", "")
    monkeypatch.setattr("_pytest.capture.CaptureIO.isatty", lambda _: True, raising=False)
    monkeypatch.setenv("COLUMNS", "300")
    done = cli("doctor --data-dir", str(here.directory))
    assert (done.code, done.out, done.err) == (0, "", f"no problems found in {here.directory}\n")
    assert here.node.requests


def test_a_node_without_a_leader_says_whom_it_cannot_reach(cli: Cli, here: Here) -> None:
    """Its connections may still look open: then this command has tried them. Machines that answer are not cut off."""
    here.fields = {}
    done, found = examine(cli, here)
    assert (done.code, found["code"]) == (3, "leader.none")
    assert found["next"] == f"raftctl doctor -e {here.node.address}"
    assert f"n2 at {GONE}: connection refused" in found["evidence"]


def test_only_the_node_says_to_whom_it_cannot_connect(cli: Cli, here: Here) -> None:
    """A member that does not answer this command may hang, while the node is still connected to it."""
    here.fields = {"cannot_dial": {3: "timed out"}}
    _, found = examine(cli, here)
    assert [line for line in found["evidence"] if "cannot connect" in line] == [
        f"n1 cannot connect to n3 at {GONE}: timed out"
    ]


def test_members_that_do_not_answer_cannot_be_told_a_new_address(cli: Cli, here: Here) -> None:
    """Nor is it known where they look for the node."""
    here.fields, here.own_address = {}, "127.0.0.1:2"
    _, found = examine(cli, here)
    assert (found["code"], found["next"]) == ("address.unreachable", f"raftctl doctor -e {here.node.address}")
    assert "other members expect" not in found["text"]
    assert any(f"raftctl member update n1 --address {here.node.address}" in line for line in found["evidence"])


@pytest.fixture
def leader(here: Here) -> Iterator[FakeNode]:
    """Give n2, which leads. It says what the test puts into `here.seen` of the members and of itself."""

    def answer(request: Any) -> wire.Answer | str:
        if not isinstance(request, wire.GetStatus):
            return "hang up"
        members = [wire.MemberStatus(1, "n1", here.announced or here.node.address, "voter")]
        return wire.StatusResult(0, make_status(2, members, role="leader", configuration_index=5, **here.seen))

    with FakeNode(answer, node_id=2, cluster_id=CLUSTER_ID) as node:
        here.others = [node.address, GONE]
        here.fields = {}
        yield node


def test_a_node_that_the_others_look_for_elsewhere_is_moved(cli: Cli, here: Here, leader: FakeNode) -> None:
    here.own_address = here.announced = "127.0.0.1:2"
    here.fields = {"configuration_index": 5}
    _, found = examine(cli, here)
    assert found["code"] == "address.unreachable"
    assert found["next"] == f"raftctl member update n1 --address {here.node.address} -e {leader.address},{GONE}"


OUTER = "127.0.0.1:2"
"""The address of a node behind NAT, to which its own machine cannot connect."""


@pytest.mark.parametrize(
    ("unable", "found"),
    [
        ((), []),
        ((3,), [("warning", "address.barred")]),
        ((2, 3), [("critical", "address.unreachable")]),
    ],
)
def test_a_leader_is_to_move_only_if_no_member_reaches_it(
    cli: Cli, here: Here, unable: tuple[int, ...], found: list[tuple[str, str]]
) -> None:
    """Its inner address would isolate a leader behind NAT."""

    def follower(node: int) -> FakeNode:
        status = make_status(node, [], leader_id=1, cannot_dial={1: "timed out"} if node in unable else {})
        return FakeNode(lambda _: wire.StatusResult(0, status), node_id=node, cluster_id=CLUSTER_ID)

    with follower(2) as n2, follower(3) as n3:
        here.fields, here.own_address, here.others = {"role": "leader"}, OUTER, [n2.address, n3.address]
        done, _ = examine(cli, here)
    assert [(f["severity"], f["code"]) for f in done.json["findings"]] == found
    assert ("member update" in done.out) == (unable == (2, 3))


@pytest.mark.parametrize(("fields", "critical"), [({"role": "leader"}, None), ({}, "leader.none")])
def test_silent_members_do_not_show_that_an_address_is_wrong(
    cli: Cli, here: Here, monkeypatch: pytest.MonkeyPatch, fields: dict[str, Any], critical: str | None
) -> None:
    monkeypatch.setattr(local_node, "is_surely_here", lambda address: False, raising=False)
    here.fields, here.own_address = fields, OUTER
    done, found = examine(cli, here)
    assert (found.get("code"), "member update" in done.out) == (critical, False)
    assert done.json["findings"][-1]["code"] == "address.unconfirmed"


def test_a_wiped_node_behind_nat_joins_with_its_outer_address(cli: Cli, here: Here, leader: FakeNode) -> None:
    """A member that refuses it has reached it."""
    here.own_address = here.announced = OUTER
    here.fields = {"cannot_dial": {2: "it was wiped"}, "cannot_dial_codes": {2: REJECT_INSTANCE}}
    here.seen = {"cannot_dial": {1: "it was wiped"}, "cannot_dial_codes": {1: REJECT_INSTANCE}}
    _, found = examine(cli, here)
    assert f"--address {OUTER} " in found["evidence"][1]


def test_a_node_that_was_moved_is_to_listen_there(cli: Cli, here: Here, leader: FakeNode) -> None:
    """After `member update`, its own log still has the old address: only the others know the new one."""
    here.announced = GONE
    _, found = examine(cli, here)
    assert found["code"] == "address.unreachable"
    assert f"expect n1 at {GONE}, where it does not answer: connection refused" in found["text"]
    assert any(f'listen = "{GONE}"' in line for line in found["evidence"])
    assert found["next"].endswith(f"{here.directory}/node.toml")


def test_a_node_that_only_its_own_machine_reaches_is_behind_a_firewall(cli: Cli, here: Here, leader: FakeNode) -> None:
    """The doctor of the whole cluster sends the operator here: the answer is not to ask that one again."""
    here.seen = {"cannot_dial": {1: "timed out"}}
    _, found = examine(cli, here)
    assert found["code"] == "address.barred"
    assert found["text"] == f"n2 cannot connect to n1 at {here.node.address}: timed out"


def test_a_node_that_the_others_refuse_is_to_be_replaced(cli: Cli, here: Here) -> None:
    reasons = dict.fromkeys((2, 3), "it was wiped")
    here.fields = {"cannot_dial": reasons, "cannot_dial_codes": dict.fromkeys(reasons, REJECT_INSTANCE)}
    _, found = examine(cli, here)
    assert (found["code"], found["text"]) == ("node.refused", "n2, n3 refuse n1: it was wiped")
    assert found["next"] == f"raftctl member remove n1 -e {GONE},{GONE}"
    assert "-exec mv -t " in found["evidence"][0]


@pytest.mark.parametrize(("refusing", "renewed"), [((2, 3), "n1"), ((3,), "n1 n3")])
def test_a_single_refusal_may_be_about_either_certificate(
    cli: Cli, here: Here, refusing: tuple[int, ...], renewed: str
) -> None:
    """If that of n3 is wrong, a new certificate for n1 does not help."""
    here.fields |= {
        "cannot_dial": dict.fromkeys(refusing, "unknown authority"),
        "cannot_dial_codes": dict.fromkeys(refusing, REJECT_TLS_CA),
    }
    done, _ = examine(cli, here)
    assert done.json["findings"][0]["next"] == f"raftctl tls renew {renewed}"


@pytest.mark.parametrize(("refusing", "revoked"), [((2, 3), "n1"), ((3,), "n1"), ((3,), "n3")])
def test_a_revocation_is_not_undone_without_a_check(
    cli: Cli, here: Here, refusing: tuple[int, ...], revoked: str
) -> None:
    """A removed node does not learn of its removal, because the others refuse its certificate first."""
    here.fields |= {
        "cannot_dial": dict.fromkeys(refusing, f"denied: the certificate of node {revoked} was revoked"),
        "cannot_dial_codes": dict.fromkeys(refusing, REJECT_DENIED),
    }
    found = examine(cli, here)[0].json["findings"][0]
    assert found["next"] == "raftctl member list"
    why, removed, member = found["evidence"]
    assert "revoked deliberately" in why
    assert f"if {revoked} was removed, stop it" in removed
    assert member.endswith(f"raftctl tls renew {revoked}")


def test_a_node_with_data_is_never_told_to_give_way(cli: Cli, here: Here) -> None:
    """Those that do not accept it may be the ones that were wiped."""
    reasons = dict.fromkeys((2, 3), "n2 was wiped")
    codes = dict.fromkeys(reasons, REJECT_INSTANCE)
    here.fields = {"cannot_dial": reasons, "cannot_dial_codes": codes, "last_log_index": 12}
    _, found = examine(cli, here)
    assert (found["code"], found["next"]) == ("node.refused", f"raftctl doctor -e {here.node.address}")
    assert found["evidence"] == ["the log of n1 ends at entry 12: keep its data"]


@pytest.mark.parametrize(
    ("status", "fields"),
    [
        ({"cannot_dial": {2: "wiped"}, "cannot_dial_codes": {2: REJECT_INSTANCE}}, {}),
        ({}, {"unreachable": "connection refused"}),
        ({}, {}),
        (None, {"failure": "no answer in time"}),
    ],
)
def test_every_command_that_connects_has_the_credentials(here: Here, status: Any, fields: dict[str, Any]) -> None:
    """The node speaks TLS, and so do the others."""
    members = [wire.MemberStatus(i, f"n{i}", place, "voter") for i, place in enumerate((here.node.address, GONE), 1)]
    asked = None if status is None else make_status(1, members, **status)
    address = "127.0.0.1:2" if "unreachable" in fields else here.node.address
    node = local_node.RunningNode(
        here.node.address, address, asked, credentials="/data/tls", others=members[1:], **fields
    )
    (found,) = local_node.diagnose_running(read_node_directory(str(here.directory)), node)
    assert found.next.startswith("raftctl ")
    assert found.next.endswith(" --credentials /data/tls")


@pytest.mark.parametrize("third", ["up", "down"])
def test_what_only_the_leader_knows_is_asked_of_it(cli: Cli, here: Here, third: str) -> None:
    """An older copy of the disk was put back: the node itself sees nothing wrong.

    Without a quorum, the next step is on another machine, of which this command knows nothing.
    """
    reason = "n1 lost its log: it ends at entry 3, and n1 had acknowledged entry 9"

    def answer(request: Any) -> wire.Answer:
        places = {1: here.node.address, 2: leader.address, 3: GONE}
        states = {1: ("lost-log", reason), 2: ("up", ""), 3: (third, "")}
        members = [
            wire.MemberStatus(i, f"n{i}", place, "voter", last_contact_ms=9, state=states[i][0], reason=states[i][1])
            for i, place in places.items()
        ]
        return wire.StatusResult(0, make_status(2, members, role="leader", leader_id=2))

    with FakeNode(answer, node_id=2, cluster_id=CLUSTER_ID) as leader:
        here.fields["leader_address"] = leader.address
        done, found = examine(cli, here)
    assert (done.code, found["code"]) == (3, "voter.lost-log")
    assert reason in found["text"]
    if third == "down":
        assert found["next"] == f"raftctl doctor -e {here.node.address}"
        return
    assert found["next"] == f"raftctl member remove n1 -e {GONE},{GONE}"
    away, join = found["evidence"][1:3]
    assert " -exec mv -t " in away
    assert ": raftnode join " in join


def test_a_node_that_has_the_address_of_an_old_directory_is_not_to_be_stopped(cli: Cli, tmp_path: Path) -> None:
    """After a recovery, the new cluster runs at the addresses of the old one."""
    old = Here(tmp_path)
    old.fields["cluster_id"] = "beef"
    with old.node:
        _, found = examine(cli, old)
    assert (found["code"], found["next"]) == ("address.taken", f"raftctl status -e {old.node.address}")
    assert "n1 of another cluster (demo, beef) runs at " in found["text"]
    assert not any("raftnode run" in line for line in found["evidence"])
    assert found["evidence"][0].startswith("two clusters have the name demo")


@pytest.mark.parametrize(("name", "code"), [("demo", "cluster.split"), ("test", "node.refused")])
def test_a_node_that_a_cluster_of_its_name_refuses_shows_both(cli: Cli, here: Here, name: str, code: str) -> None:
    with FakeCluster(1, cluster_id="beef") as other:
        other.name = name
        here.others[0] = other.endpoints
        here.fields = {"cannot_dial": {2: "this is cluster beef"}, "cannot_dial_codes": {2: REJECT_CLUSTER}}
        done, found = examine(cli, here)
    assert (found["code"], done.json["findings"][-1]["code"]) == (code, "node.refused")


def test_a_node_whose_disk_is_full_says_so(cli: Cli, here: Here) -> None:
    here.fields["storage_state"] = "full"
    _, found = examine(cli, here)
    assert (found["code"], found["next_on"], found["next"][:8]) == ("disk.full", "n1", "du -axh ")


def test_each_full_disk_is_found_without_its_node(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first, second = make_data_dir(tmp_path / "n1"), make_data_dir(tmp_path / "n2", node=2)
    full = os.statvfs_result((4096, 4096, 1000, 0, 0, 0, 0, 0, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: full)
    found = cli("doctor -o name --data-dir", str(first), "--data-dir", str(second)).out.splitlines()
    assert {"disk.full n1", "disk.full n2"} <= set(found)


def test_a_running_node_that_could_not_start_again_is_not_well(cli: Cli, here: Here) -> None:
    """It goes on with its former files, and another node's certificate was copied over them."""
    authority().issue(here.directory / "tls", "raft://demo/node/n2")
    found = next(f for f in cli("doctor -o json --data-dir", str(here.directory)).json["findings"])
    assert (found["severity"], found["code"], found["next"]) == ("warning", "start.refused", "raftctl tls node n1")
    assert "--config" in found["evidence"][-1], "a directory does not show whether its node reads other settings"
    assert "belongs to node n2" in found["text"]


def test_a_node_whose_directory_is_not_here_is_in_a_container(here: Here, tmp_path: Path) -> None:
    """Its process number is then that of another process here, and its commands would look at other files."""
    identity = read_identity(here.directory)
    node = identity.cluster_name, identity.node_name
    assert not _is_apart(node, os.getpid(), str(here.directory))
    assert _is_apart(node, os.getpid(), str(tmp_path))


def test_what_could_not_be_examined_is_said(cli: Cli, here: Here) -> None:
    """A node that runs and does not answer is not well."""
    here.node.close()
    (found,) = cli("doctor -o json --data-dir", str(here.directory)).json["findings"]
    assert (found["severity"], found["code"]) == ("warning", "node.silent")
    assert "connection refused" in found["text"]
    assert found["evidence"] == [
        "its data, settings and certificate were examined; its connections and its leader were not"
    ]


def test_an_address_that_the_machine_has_lost_is_named(cli: Cli, here: Here, monkeypatch: pytest.MonkeyPatch) -> None:
    """Not even its own machine reaches the node then."""
    here.node.close()

    def refuse(*_: object) -> None:
        raise OSError(errno.EADDRNOTAVAIL, "no such address")

    monkeypatch.setattr(socket.socket, "bind", refuse)
    _, found = examine(cli, here)
    assert found["code"] == "address.gone"
    assert "raftctl member update n1 --address " in found["evidence"][1]


def test_a_node_in_a_container_has_not_lost_its_address(cli: Cli, here: Here, monkeypatch: pytest.MonkeyPatch) -> None:
    """The host does not have the container's addresses."""
    here.node.close()
    readlink = os.readlink
    monkeypatch.setattr(local_node, "is_of_this_machine", lambda address: False)
    monkeypatch.setattr(os, "readlink", lambda path: "net:[1]" if path == "/proc/self/ns/net" else readlink(path))
    done, _ = examine(cli, here)
    assert [found["code"] for found in done.json["findings"]] == ["node.silent"]


def test_a_node_with_damaged_files_is_not_to_be_restarted(cli: Cli, here: Here) -> None:
    here.fields["damaged_files"] = {"/d/wal/segment-000000000001.wal": "wrong checksum"}
    _, found = examine(cli, here)
    assert (found["code"], "do not restart" in found["text"]) == ("storage.damaged", True)
    assert found["next"].endswith(f" -e {here.node.address}")


@pytest.mark.parametrize("is_known", [False, True])
def test_a_running_node_is_told_to_heal_its_damage(cli: Cli, here: Here, is_known: bool) -> None:
    (segment,) = (here.directory / "wal").glob("*.wal")
    flip(segment, segment.stat().st_size // 2)
    here.fields["damaged_files"] = {str(segment): "wrong checksum"} if is_known else {}
    reload = f"raftnode config reload --data-dir {here.directory}"
    _, found = examine(cli, here)
    assert ("do not restart" in found["text"], found["next"]) == (True, reload)
    assert "new member" not in str(found)
    (damage,) = cli("log verify -o json --data-dir", str(here.directory)).json["damage"]
    assert damage["advice"].startswith("do not restart")
    assert reload in damage["advice"]
    shown = cli("log verify --data-dir", str(here.directory))
    assert (shown.code, "do not restart" in shown.err, "new member" in shown.err) == (3, True, False)


def test_no_reload_is_advised_for_a_file_that_a_node_cannot_heal(cli: Cli, here: Here) -> None:
    (here.directory / "boots.json").write_text("{")
    for command in ("doctor", "log verify"):
        shown = cli(f"{command} -o json --data-dir", str(here.directory)).out
        assert ("do not restart" in shown, "config reload" in shown) == (True, False)
