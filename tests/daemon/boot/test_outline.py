"""A running node knows in advance whether its cluster file would stop its next start."""

import pytest

from raftnode.daemon.boot.outline import start_problem
from raftnode.storage.data_dir import format_data_dir
from tests.support.replicas import first_configuration

HEAD = '[cluster]\nname = "prod"\n'
NODE = '[[node]]\nname = "n1"\naddress = "127.0.0.1:1"\n'


@pytest.mark.parametrize(
    ("text", "with_data_dir", "without"),
    [
        (f'{HEAD}id = "id"\n{NODE}data_dir = "data"', "", ""),
        (f'{HEAD}{NODE}data_dir = "./data/"\ntypo = 1', "", ""),
        (f'{HEAD}id = "other"\n{NODE}data_dir = "data"', "the id other", "the id other"),
        (f'[cluster]\nname = "test"\n{NODE}data_dir = "data"', "the name test", "the name test"),
        (f'{HEAD}{NODE}data_dir = "elsewhere"', "", "elsewhere"),
        (f"{HEAD}{NODE}", "", "no [[node]] with this name and a data_dir"),
        ("[cluster", "", "cluster.toml"),
        (None, "", "cluster.toml"),
    ],
)
def test_the_file_matters_more_to_a_line_without_a_data_dir(tmp_path, text, with_data_dir, without):
    path, file = tmp_path / "data", tmp_path / "cluster.toml"
    names = {"cluster_id": "id", "cluster_name": "prod", "node_id": 1, "node_name": "n1", "capacity": "voter"}
    identity = format_data_dir(path, address="127.0.0.1:1", configuration=first_configuration([1]), **names)
    if text is not None:
        file.write_text(text)
    for listed, words in ((None, with_data_dir), (path, without)):
        problem = start_problem(file, identity, listed)
        assert (bool(problem), words in problem) == (bool(words), True), problem
