"""`raftnode run --dev` without a running node: its options, its directory, and the errors that lead to it."""

import tempfile
from pathlib import Path

import pytest

from raftnode.cli_common.errors import ConflictError
from raftnode.config.settings import NodeSettings
from raftnode.daemon import dev
from raftnode.storage.data_dir import read_identity
from tests.daemon.command import Command, assert_problem


@pytest.fixture
def raftnode(monkeypatch, capsys, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(dev, "ignore_stops", lambda: None)
    yield Command(monkeypatch, capsys)
    assert list(tmp_path.iterdir()) == []


@pytest.fixture
def started(monkeypatch):
    """The identity and the settings of each node that would have run."""
    nodes = []

    def run_node(path, make_daemon):
        assert make_daemon.is_temporary
        nodes.append((read_identity(path), NodeSettings.load(path / "node.toml")))
        return 6

    monkeypatch.setattr(dev, "run_node", run_node)
    return nodes


@pytest.mark.parametrize(
    ("listen", "address"),
    [
        (None, "127.0.0.1:7001"),
        ("localhost:7002", "localhost:7002"),
        ("[::1]:7002", "[::1]:7002"),
        ("192.0.2.1:7002", "192.0.2.1:7002"),
        ("0.0.0.0:7002", "127.0.0.1:7002"),
        ("0:7002", "127.0.0.1:7002"),
        ("[::]:7002", "127.0.0.1:7002"),
    ],
)
def test_the_node_has_an_address_that_can_be_dialed(raftnode, started, listen, address):
    assert raftnode("run", "--dev", *(["--listen", listen] if listen else [])) == 6
    ((identity, settings),) = started
    assert (identity.address, settings.listen, settings.tls_mode) == (address, listen or address, "off")
    assert identity.configuration.voters == (identity.node_id,)


def test_each_start_is_another_cluster(raftnode, started):
    for _ in range(2):
        raftnode("run", "--dev")
    (one, _), (other, _) = started
    assert one.cluster_id != other.cluster_id
    assert one.cluster_name != other.cluster_name


@pytest.mark.parametrize(
    "option", ["--data-dir=d", "--config=c", "--cluster-file=f", "--name=n1", "--name=", "--credentials=t", "--rejoin"]
)
def test_an_option_of_a_lasting_node_is_refused(raftnode, started, option):
    for words in (["--dev", option], [option, "--dev"]):
        assert (raftnode("run", *words), started) == (2, [])
        assert_problem(raftnode, "E_USAGE", "raftctl cluster init")


@pytest.mark.parametrize("listen", ["", "7002", ":7002", "0.0.0.0", "a:0", "a:65536", "http://a:1", "a:1,b:2"])
def test_an_invalid_address_is_refused(raftnode, started, listen):
    assert (raftnode("run", "--dev", "--listen", listen), started) == (2, [])
    assert_problem(raftnode, "E_USAGE", "--listen", "host:port")


@pytest.mark.parametrize("words", ["", "--data-dir d", "--cluster-file f --name n1"])
def test_no_other_node_takes_listen(raftnode, words):
    assert raftnode("run", "--listen", "0.0.0.0:7001", *words.split()) == 2
    assert_problem(raftnode, "E_USAGE", "--listen needs --dev")


@pytest.mark.parametrize(
    ("words", "code"),
    [
        *((words, 2) for words in ("run", "dev", "--dev", "agent -dev", "run dev", "run -dev", "server --dev")),
        ("run --data-dir missing", 3),
        ("run --data-dir .", 3),
    ],
)
def test_a_newcomers_guess_leads_to_it(raftnode, words, code):
    assert raftnode(*words.split()) == code
    assert raftnode.err.endswith(": raftnode run --dev\n")


@pytest.mark.parametrize("words", ["run --dev --frob", "join --name dev", "frob"])
def test_other_usage_errors_do_not(raftnode, words):
    assert raftnode(*words.split()) == 2
    assert raftnode.err.endswith(" --help\n")


@pytest.mark.parametrize(
    ("code", "listen", "advice"),
    [
        ("E_ADDRESS_IN_USE", "127.0.0.1:7001", "raftnode run --dev --listen 127.0.0.1:7011\n"),
        ("E_ADDRESS_IN_USE", "[::1]:65535", "raftnode run --dev --listen '[::1]:7011'\n"),
        ("E_LISTEN", "192.0.2.1:7001", "give --listen"),
        ("E_DATA_DIR", "127.0.0.1:7001", "TMPDIR"),
    ],
)
def test_an_error_names_no_file_that_is_gone(raftnode, monkeypatch, code, listen, advice):
    def run_node(path, make_daemon):
        raise ConflictError("what", "why", "set node.listen in node.toml", code=code)

    monkeypatch.setattr(dev, "run_node", run_node)
    assert raftnode("run", "--dev", "--listen", listen) == 8
    assert_problem(raftnode, code, advice)
    assert "node.toml" not in raftnode.err


def test_without_a_temporary_directory_it_says_how_to_choose_one(raftnode, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(Path("missing").absolute()))
    assert raftnode("run", "--dev") == 8
    assert_problem(raftnode, "E_DATA_DIR", "TMPDIR")


@pytest.mark.parametrize(
    ("listen", "is_open"),
    [
        *((listen, False) for listen in ("127.0.0.1:1", "127.1:1", "LOCALHOST:1", "[::1]:1")),
        *((listen, True) for listen in ("0.0.0.0:1", "[::]:1", "192.0.2.1:1", "host:1")),
    ],
)
def test_it_warns_of_its_data_and_beyond_loopback_of_its_port(listen, is_open):
    text = dev.greeting(listen, "127.0.0.1:1")
    assert text.count("warning: ") == 1 + is_open
    assert "RAFTCTL_ENDPOINTS=127.0.0.1:1\n" in text
