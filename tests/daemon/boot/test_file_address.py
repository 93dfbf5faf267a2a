"""What a node with data logs if its cluster file gives it another address than the cluster has."""

import io
import json
import time

import pytest

from raftnode.daemon.boot.file_address import ONE_WAY_SECONDS, Contacts, FileAddress
from raftnode.daemon.log import LogWriter
from raftnode.storage.data_dir import format_data_dir, read_identity
from tests.support.replicas import first_configuration

OLD, NEW, PEER = "host:7001", "other:7001", "peer:7001"
REACHED, ONE_WAY, ALONE = Contacts(OLD, True, [PEER]), Contacts(OLD, False, [PEER]), Contacts(OLD, False, [])


class Node:
    def __init__(self, path):
        identity = {"cluster_id": "id", "cluster_name": "prod", "node_id": 1, "node_name": "n1", "capacity": "voter"}
        format_data_dir(path / "data", address=OLD, configuration=first_configuration([1]), **identity)
        self.file, self._text = path / "cluster.toml", io.StringIO()
        log = LogWriter("n1", format="json", wall_clock=time.time, stream=self._text)
        self.check = FileAddress(self.file, read_identity(path / "data"), log).check

    def write(self, address, name="n1", cluster="prod"):
        self.file.write_text(f'[cluster]\nname = "{cluster}"\n[[node]]\nname = "{name}"\naddress = "{address}"\n')

    @property
    def lines(self):
        return [json.loads(line) for line in self._text.getvalue().splitlines()]


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path)


@pytest.mark.parametrize("file", [(OLD,), ("HOST.:7001",), (NEW, "n2"), (NEW, "n1", "test"), ('"',)])
def test_only_another_address_for_this_node_is_logged(node, file):
    node.write(*file)
    node.check(REACHED, 0.0)
    assert node.lines == []


@pytest.mark.parametrize("contacts", [REACHED, ALONE])
def test_both_addresses_are_logged_once_without_advice_to_move(node, contacts):
    """The file may be stale, and members that are down prove nothing."""
    node.write(NEW)
    for now in (0.0, 60.0):
        node.check(contacts, now)
    (line,) = node.lines
    assert (line["address"], line["file_address"], "member update" in line["advice"]) == (OLD, NEW, False)


def test_the_address_of_the_file_is_advised_if_running_members_do_not_reach_the_node(node):
    node.write(NEW)
    for now in (0.0, ONE_WAY_SECONDS - 1, ONE_WAY_SECONDS, 60.0):
        node.check(ONE_WAY, now)
    first, second = node.lines
    assert "member update" not in first["advice"]
    assert second["advice"].endswith(f"raftctl member update n1 --address {NEW} -e {PEER}")


def test_a_member_update_makes_the_file_stale(node):
    node.write(OLD)
    node.check(REACHED, 0.0)
    node.check(REACHED._replace(address=NEW), 2.0)
    (line,) = node.lines
    assert (line["address"], line["file_address"]) == (NEW, OLD)
    assert line["advice"].startswith(f"write {NEW} into the file")


def test_a_member_that_connects_restarts_the_wait_for_the_advice_to_move(node):
    node.write(NEW)
    for contacts, now in ((ONE_WAY, 0.0), (REACHED, 2.0), (ONE_WAY, 60.0)):
        node.check(contacts, now)
    assert ["member update" in line["advice"] for line in node.lines] == [False, False]
