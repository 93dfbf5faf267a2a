"""cluster.toml: one parser for both programs."""

from pathlib import Path

import pytest

from raftnode.cli_common.errors import RefusedError
from raftnode.config.cluster_file import ClusterFile, derived_id, render
from raftnode.config.settings import SettingsError
from raftnode.provisioning.format import format_node
from raftnode.wire.peer import decode_member_context
from tests.config.samples import CLUSTER
from tests.support.documents import blocks
from tests.support.reference import reference


def test_a_cluster_file_gives_nodes_and_their_first_configuration(tmp_path: Path) -> None:
    """Every node a voter, with name and address in its context; data_dir is relative to the file."""
    file = tmp_path / "cluster.toml"
    file.write_text(CLUSTER)
    cluster = ClusterFile.load(file)
    assert [node.data_dir for node in cluster.nodes] == [tmp_path / "data/n1", None]
    configuration = cluster.configuration()
    assert configuration.voters == (1, 2)
    assert configuration.highest_id == 2
    assert decode_member_context(configuration.contexts[2]).address == "h2:7001"


def test_the_example_in_the_reference_is_valid(tmp_path: Path) -> None:
    file = tmp_path / "cluster.toml"
    file.write_text(*blocks(reference("cluster.toml"), "toml"))
    assert [node.kind for node in ClusterFile.load(file).nodes] == ["voter", "observer"]


def test_a_cluster_without_an_id_gets_the_same_one_on_every_machine(tmp_path: Path) -> None:
    """The id follows from the name and the nodes: three machines format alike from copies of one file."""
    file = tmp_path / "cluster.toml"
    file.write_text(CLUSTER)
    cluster = ClusterFile.load(file)
    assert cluster.id == derived_id("demo", tuple(reversed(cluster.nodes)))
    file.write_text(CLUSTER.replace("h2:", "h3:"))
    assert ClusterFile.load(file).id != cluster.id
    file.write_text(CLUSTER.replace('name = "demo"', 'name = "demo"\nid = "given"'))
    assert ClusterFile.load(file).id == "given"


@pytest.mark.parametrize(
    ("old", "new", "key", "said"),
    [
        ('name = "demo"', "", "cluster.name", "is missing"),
        ("[cluster]\n", "[clutser]\n", "clutser", "did you mean 'cluster'"),
        ("id = 2", "id = 1", "node[2].id", "node[1] has the same"),
        ("id = 2", "id = 0", "node[2].id", "from 1"),
        ('"n2"', '"n1"', "node[2].name", "node[1] has the same"),
        ("h2:7001", "h1:7001", "node[2].address", "node[1] has the same"),
        ("h2:7001", "H1.:07001", "node[2].address", "node[1] has the same"),
        ("h2:7001", "0.0.0.0:7001", "node[2].address", "the other nodes can dial"),
        ("h2:7001", "[::]:7001", "node[2].address", "the other nodes can dial"),
        ("h2:7001", "h2", "node[2].address", "host:port"),
        ('data_dir = "data/n1"', "data_dir = 3", "node[1].data_dir", "must be a path"),
        ('"data/n1"', r'"data\n1"', "node[1].data_dir", "write / in place of"),
        ("address =", "adress =", "node[1].adress", "did you mean 'address'"),
        ("[[node]]", "[[nodes]]", "nodes", "did you mean 'node'"),
        ("id = 2", 'id = 2\nkind = "votr"', "node[2].kind", "voter, learner, observer"),
        ("id = 2", "id = 2\nkind = 1", "node[2].kind", "voter, learner, observer"),
        ("id = ", 'kind = "learner"\nid = ', "node[1].kind", "for at least one node"),
    ],
)
def test_a_wrong_cluster_file_is_refused(tmp_path: Path, old: str, new: str, key: str, said: str) -> None:
    """File, key and rule are named."""
    file = tmp_path / "cluster.toml"
    file.write_text(CLUSTER.replace(old, new))
    with pytest.raises(SettingsError) as caught:
        ClusterFile.load(file)
    assert caught.value.key == key
    assert said in str(caught.value)


@pytest.mark.parametrize(
    ("first", "second", "one_machine"),
    [
        ("10.0.0.1:7001", "10.0.0.2:7001", False),
        ("node1.example:7001", "node2.example:7001", False),
        ("10.0.0.1:7001", "10.0.0.1:7002", True),
        ("Node1.example:7001", "node1.example.:7002", True),
        ("127.0.0.1:7001", "localhost:7002", True),
        ("127.0.0.1:7001", "127.0.0.2:7001", True),
        ("127.0.0.1:7001", "10.0.0.2:7001", True),
    ],
)
def test_nodes_on_different_machines_may_have_the_same_data_directory(
    tmp_path: Path, first: str, second: str, one_machine: bool
) -> None:
    """The manual uses /var/lib/raftnode on each machine. On one machine, two nodes would share their data."""
    file = tmp_path / "cluster.toml"
    directory = 'data_dir = "/var/lib/raftnode"'
    text = CLUSTER.replace('data_dir = "data/n1"', directory) + f"{directory}\n"
    file.write_text(text.replace("h1:7001", first).replace("h2:7001", second))
    if one_machine:
        with pytest.raises(SettingsError, match="has the same, on the same machine") as caught:
            ClusterFile.load(file)
        assert caught.value.key == "node[2].data_dir"
    else:
        assert {node.data_path for node in ClusterFile.load(file).nodes} == {"/var/lib/raftnode"}


@pytest.mark.parametrize(
    ("old", "new", "key"),
    [
        ("[cluster]", "[site]\nroom = 'b12'\n[cluster]", "site"),
        ('name = "demo"', 'name = "demo"\nowner = "ops"', "cluster.owner"),
        ("id = 2", "id = 2\nweight = 3", "node[2].weight"),
        ("h2:7001", "0.0.0.0:7001", "node[2].address"),
    ],
)
def test_an_existing_cluster_may_have_a_file_that_cannot_form_one(tmp_path: Path, old: str, new: str, key: str) -> None:
    """The caller gets each flaw, with its line and what to do."""
    file = tmp_path / "cluster.toml"
    file.write_text(CLUSTER.replace(old, new))
    with pytest.raises(SettingsError) as caught:
        ClusterFile.load(file)
    flaws: list[SettingsError] = []
    assert [node.id for node in ClusterFile.load(file, tolerate=flaws.append).nodes] == [1, 2]
    assert [str(flaw) for flaw in flaws] == [str(caught.value)]
    assert (flaws[0].key, flaws[0].line > 0) == (key, True)


@pytest.mark.parametrize(
    ("old", "new"),
    [("address =", "adress ="), ("data_dir =", "datadir ="), ("[[node]]", "[[nodes]]"), ("[cluster]", "[clutser]")],
)
def test_a_misspelled_key_that_is_needed_is_always_refused(tmp_path: Path, old: str, new: str) -> None:
    """The error names the wrong key and the right one, not only what is missing."""
    file = tmp_path / "cluster.toml"
    file.write_text(CLUSTER.replace(old, new))
    with pytest.raises(SettingsError, match=f"did you mean '{old.strip('[]= ')}'"):
        ClusterFile.load(file, data_dirs=True, tolerate=lambda _: None)


def test_a_file_that_is_written_is_read_back_the_same(tmp_path: Path) -> None:
    """render() and load() are inverse. Another [[node]] can be written below the others."""
    file = tmp_path / "cluster.toml"
    file.write_text(
        CLUSTER.replace('address = "h2:7001"', 'address = "h2:7001"\ndata_dir = "data/n2"\nkind = "learner"')
    )
    cluster = ClusterFile.load(file)
    file.write_text(render(cluster.name, cluster.id, cluster.nodes))
    assert file.read_text().count("[[node]]\n") == 2
    again = ClusterFile.load(file)
    assert (again.name, again.given_id, again.nodes) == (cluster.name, cluster.id, cluster.nodes)


def test_only_voters_form_a_cluster(tmp_path: Path) -> None:
    """The others join it later: formatted as founders, they would be members that the cluster does not know."""
    file = tmp_path / "cluster.toml"
    file.write_text(CLUSTER + 'kind = "observer"\n')
    cluster = ClusterFile.load(file)
    assert [node.kind for node in cluster.nodes] == ["voter", "observer"]
    assert cluster.configuration().members() == (1,)
    with pytest.raises(RefusedError) as caught:
        format_node(cluster, "n2", tmp_path / "data")
    assert caught.value.next_step.endswith(
        "raftnode join --cluster h1:7001 --name n2 --address h2:7001 --data-dir DIR --observer"
    )


@pytest.mark.parametrize(
    ("old", "new", "line"),
    [
        ('name = "demo"', 'name = "demo x"', 3),
        ('name = "demo"', "", 2),
        ("id = 2", "id = 1", 10),
        ('name = "n2"\n', "", 9),
        ("[cluster]", "[clutser]", 2),
        ("h2:7001", "h2", 12),
    ],
)
def test_the_line_of_a_mistake_is_named(tmp_path: Path, old: str, new: str, line: int) -> None:
    """A file may have dozens of nodes; a key that is missing has the line of its table."""
    file = tmp_path / "cluster.toml"
    file.write_text(CLUSTER.replace(old, new))
    with pytest.raises(SettingsError, match=f"cluster.toml, line {line}: ") as caught:
        ClusterFile.load(file)
    assert f", line {line}: " in caught.value.lines()[0]
