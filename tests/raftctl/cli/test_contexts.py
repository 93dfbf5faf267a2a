"""The contexts file: what people write into it, what stays in it, and which context fits a cluster."""

import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.local import target
from raftctl.local.contexts import config_path, load_contexts
from raftctl.local.toml_edit import change_toml
from tests.raftctl.conftest import Cli
from tests.support.certificates import authority
from tests.support.fake_node import FakeCluster

WRITTEN = """# my clusters
current = "prod"   # the usual one

[contexts.prod]   # three racks
endpoints = [
  "10.0.0.1:7001", # rack a
  "10.0.0.2:7001",
]
cluster_id = "abc"
credentials = "/prod/alice" # until May

# for trying things out
[contexts."te st"]
endpoints = ["10.0.0.9:7001"]
color = "red"
"""


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """The file that RAFTCTL_CONFIG names."""
    path = tmp_path / "contexts.toml"
    path.write_text(WRITTEN)
    return path


@pytest.fixture
def secured(tmp_path: Path) -> Iterator[FakeCluster]:
    """Three nodes that speak TLS, which no variable names."""
    credentials = {i: authority().issue(tmp_path / f"n{i}", f"raft://demo/node/n{i}") for i in (1, 2, 3)}
    with FakeCluster(credentials=credentials) as nodes:
        yield nodes


def test_deleting_the_current_context_says_that_none_is_left(cli: Cli, file: Path) -> None:
    """The next command would ask the default address."""
    assert cli("context delete prod --dry-run").advice == []
    assert cli("context delete prod").advice == ["context use NAME"]
    assert cli("context delete 'te st'").advice == []


def test_a_context_keeps_what_no_option_names(cli: Cli, file: Path) -> None:
    """`context set` deleted the credentials, the cluster id and the comments."""
    assert "kept" not in cli("context set prod -e 10.0.0.1:7001").err
    shown = cli("context show prod -o json").json
    assert (shown["cluster_id"], shown["credentials"]) == ("abc", "/prod/alice")
    text = file.read_text()
    assert text.startswith('# my clusters\ncurrent = "prod"   # the usual one\n\n[contexts.prod]   # three racks\n')
    assert 'credentials = "/prod/alice" # until May\n\n# for trying things out\n[contexts."te st"]\n' in text
    assert cli("context set prod --credentials /prod/bob").code == 0
    assert 'credentials = "/prod/bob" # until May\n' in file.read_text()
    cli("context set prod --credentials '' --cluster-id ''")
    assert cli("context show prod -o json").json["credentials"] is None
    assert load_contexts(str(file)).saved["prod"].endpoints == ("10.0.0.1:7001",)


def test_a_context_for_other_nodes_says_what_it_keeps(cli: Cli) -> None:
    """They may be another cluster's, with another CA."""
    cli("context set prod -e h1:1 --cluster-id abc --credentials /c")
    got = cli("context set prod -e h2:1")
    assert got.err == "kept: /c; for another cluster, repeat it with --credentials ''\n"
    assert cli("context set prod -e h2:1,h3:1 --cluster-id abc").err == ""
    assert cli("context set prod -e h4:1 --cluster-id abc").err == ""
    assert "kept: /c" in cli("context set prod -e h5:1 --cluster-id other").err


@pytest.mark.parametrize("value", ['"a:1"', "[]", "[7001]", "7001"])
def test_endpoints_that_are_no_list_of_addresses_are_named(cli: Cli, file: Path, value: str) -> None:
    file.write_text(f"[contexts.a]\nendpoints = {value}\n")
    got = cli("context list")
    assert (got.code, "contexts.a.endpoints is not a list" in got.err) == (2, True)


def test_a_misspelled_list_of_endpoints_is_named(cli: Cli, file: Path) -> None:
    """The context cannot be used without it."""
    file.write_text('[contexts.a]\nendpoint = ["a:1"]\n')
    assert "there is 'endpoint' instead" in cli("context list").err


@pytest.mark.parametrize("name", ["", " "])
def test_a_context_has_a_name(cli: Cli, tmp_path: Path, name: str) -> None:
    """As from an unset variable in a script."""
    got = cli("context set -e h:1", name)
    assert (got.code, "a context needs a name" in got.err) == (2, True)
    assert not (tmp_path / "contexts.toml").exists()


@pytest.mark.parametrize(
    "text",
    [
        '[contexts.a]\nendpoints = ["a:1"]\n[contexts.b]\nendpoints = ["b:1"]\ncurrent = "a"\n',
        '[contexts]\ncurrent = "a"\n[contexts.a]\nendpoints = ["a:1"]\n[contexts.b]\nendpoints = ["b:1"]\n',
        '[contexts.b]\nendpoints = ["b:1"]\n[contexts.a]\nendpoints = ["a:1"]\ncurrent = true\n',
    ],
)
def test_a_misplaced_current_is_read(cli: Cli, file: Path, text: str) -> None:
    """It was ignored, and commands asked 127.0.0.1:7001. The next change moves it to the top."""
    file.write_text(text)
    got = cli("config explain -o json")
    assert got.json["endpoints"] == ["a:1"]
    assert cli("context list").err == ""
    cli("context use b")
    assert tomllib.loads(file.read_text())["current"] == "b"
    assert file.read_text().count("current") == 1


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('curent = "a"\n', "curent is unknown and has no effect; did you mean 'current'?"),
        ('[b]\nendpoints = ["b:1"]\n', "b is unknown and has no effect; for a context, write [contexts.b]"),
        ('[contexts.b]\nendpoints = ["b:1"]\ncredental = "/c"\n', "contexts.b.credental is unknown"),
        ('current = "b"\n[contexts.b]\nendpoints = ["127.0.0.1:1"]\ncurrent = "c"\n', "current is there twice"),
        ('[contexts.b]\nendpoints = ["b:1"]\ncurrent = "c"\n', "current names 'c', which is not a context"),
    ],
)
def test_what_has_no_effect_is_said(
    cli: Cli, cluster: FakeCluster, file: Path, monkeypatch: pytest.MonkeyPatch, text: str, said: str
) -> None:
    """A command reports each flaw once if it depends on the file, and not at all if it names the nodes.

    If no context is current, the flaw may be the reason, so the default address is not asked.
    """
    monkeypatch.setattr(target, "DEFAULT_ENDPOINT", cluster.endpoints.split(",")[0])
    file.write_text(text)
    assert cli("member list").err == ""
    monkeypatch.delenv("RAFTCTL_ENDPOINTS")
    for line in ("member list", "context list", "config explain"):
        got = cli(line)
        is_refused = line == "member list" and not load_contexts(str(file)).current
        assert (got.code == 2, got.err.count(f"{file}: {said}")) == (is_refused, 1), got.err


def test_an_address_of_the_current_context_brings_its_credentials(
    cli: Cli, secured: FakeCluster, tmp_path: Path
) -> None:
    """With -e, a command went without them, and was refused."""
    authority().issue(tmp_path / "alice", "raft://demo/client/alice?role=admin")
    first, *others = secured.endpoints.split(",")
    cli("context set prod -e", first, "--credentials", str(tmp_path / "alice"))
    assert cli("member list -e", secured.endpoints).code == 0
    assert "which has this endpoint" in cli("config explain -e", first).out
    assert cli("member list -e", others[0]).code == 9


def test_the_credentials_of_a_context_are_for_its_cluster_only(cli: Cli, secured: FakeCluster, tmp_path: Path) -> None:
    """Another cluster may have its addresses now, such as one that was made from the rest of it."""
    authority().issue(tmp_path / "alice", "raft://demo/client/alice?role=admin")
    cli("context set prod --cluster-id former -e", secured.endpoints, "--credentials", str(tmp_path / "alice"))
    got = cli("member list -e", secured.endpoints)
    assert (got.code, "cluster former" in got.err) == (2, True)
    assert cli("member list -e", secured.endpoints, "--credentials", str(tmp_path / "alice")).code == 0


def test_the_context_that_fits_is_named(cli: Cli, secured: FakeCluster, tmp_path: Path) -> None:
    """After `cluster init --tls`, the current context may be an older one with the same addresses.

    It is named for one command only: the other context may be that of a job with fewer rights.
    """
    authority().issue(tmp_path / "alice", "raft://demo/client/alice?role=admin")
    cli("context set old -e", secured.endpoints)
    assert "--context" not in cli("member list").err
    cli("context set new -e", secured.endpoints, "--credentials", str(tmp_path / "alice"))
    got = cli("member list")
    assert got.code == 9
    assert "context new has credentials for this address: use --context new for this command; or" in got.err
    assert "use --context new for this command; or" in cli("member list --context old").err
    assert cli("member list --context new").code == 0
    (tmp_path / "empty").mkdir()
    got = cli("member list --credentials", str(tmp_path / "empty"))
    assert "use --context new instead of --credentials; or" in got.err
    authority().issue(tmp_path / "job", "raft://demo/client/job?role=backup")
    cli("context set a-job -e", secured.endpoints, "--credentials", str(tmp_path / "job"))
    cli("context use new")
    got = cli("member list --credentials", str(tmp_path / "empty"))
    assert "context new has credentials for this address: leave out --credentials; or" in got.err, (
        "the current one first"
    )


def test_a_context_of_a_cluster_that_was_made_anew_can_be_corrected(cli: Cli, cluster: FakeCluster) -> None:
    """It keeps the id and the credentials of the former one, at the same addresses."""
    cli("context set demo --credentials /gone --cluster-id former -e", cluster.endpoints)
    got = cli("member list --context demo")
    assert "see which" in got.err
    cli("context set demo --credentials ''")
    got = cli("member list --context demo")
    assert got.advice == cli("version --context demo").advice == ["context set demo --cluster-id c0ffee"]
    cli(got.advice[0])
    assert cli("member list --context demo").code == 0


def test_credentials_that_the_nodes_no_longer_want_can_be_taken_away(
    cli: Cli, cluster: FakeCluster, tmp_path: Path
) -> None:
    """As after a cluster was moved back to plain connections."""
    authority().issue(tmp_path / "alice", "raft://demo/client/alice?role=admin")
    cli("context set demo --credentials", str(tmp_path / "alice"), "-e", cluster.endpoints)
    for option in ("--context demo", f"-e {cluster.endpoints}"):
        assert "raftctl context set demo --credentials ''; or" in cli(f"member list {option}").err
    cli("context set demo --credentials ''")
    assert cli("member list --context demo").code == 0


def test_a_context_that_names_former_members_can_be_updated(cli: Cli, cluster: FakeCluster, tmp_path: Path) -> None:
    """Nothing said so until the last one was gone. Other addresses of a member are fine."""
    nodes = cluster.endpoints
    cli("context set prod -e", f"127.0.0.1:1,{nodes.split(',')[0]}")
    got = cli("member list --context prod")
    assert f"127.0.0.1:1, and no member is there; update it: raftctl context set prod -e {nodes}\n" in got.err
    cli("context set prod -e", nodes)
    assert cli("member list --context prod").err == ""
    assert cli("member list -e", f"127.0.0.1:1,{nodes}").err == ""


def test_a_relative_configuration_directory_is_ignored(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The XDG Base Directory Specification says so. Somebody who has a file there is told."""
    assert config_path({"XDG_CONFIG_HOME": "x", "HOME": "/h"}) == "/h/.config/raftctl/config.toml"
    monkeypatch.delenv("RAFTCTL_CONFIG")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", "here")
    monkeypatch.chdir(tmp_path)
    assert cli("context list").err == ""
    (tmp_path / "here" / "raftctl").mkdir(parents=True)
    (tmp_path / "here" / "raftctl" / "config.toml").write_text(WRITTEN)
    monkeypatch.setattr(target, "DEFAULT_ENDPOINT", "127.0.0.1:1")
    assert cli("kv put k v").code == 2
    for line in ("context set new -e h:1", "context list"):
        got = cli(line)
        assert got.err.count("is ignored, because XDG_CONFIG_HOME is not an absolute path") == 1
    monkeypatch.setenv("RAFTCTL_CONFIG", got.err.split("RAFTCTL_CONFIG=")[1].strip())
    assert cli("context list -o json").json["current"] == "prod"


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_a_toml_file_is_changed_where_its_values_change(newline: str) -> None:
    """Any change gives the document that is wanted, also where the comments cannot be kept."""
    text = WRITTEN.replace("\n", newline)
    document = tomllib.loads(text)
    assert change_toml(text, document) == text
    del document["contexts"]["prod"]
    document["current"] = "te st"
    document["contexts"]["new"] = {"endpoints": ["h:1"]}
    changed = change_toml(text, document)
    assert tomllib.loads(changed) == document
    assert f'current = "te st"   # the usual one{newline}' in changed
    assert f"{newline}# for trying things out{newline}" in changed
    assert "rack" not in changed
    inline = 'contexts = {a = {endpoints = ["a:1"]}}'
    assert tomllib.loads(change_toml(inline, document)) == document


def test_a_new_table_does_not_swallow_the_dotted_keys_after_it() -> None:
    text = 'contexts.a.endpoints = ["a:1"]\ncurrent = "a"\ncontexts.b.endpoints = ["b:1"]\n'
    document = tomllib.loads(text)
    document["contexts"]["new"] = {"endpoints": ["h:1"]}
    assert tomllib.loads(change_toml(text, document)) == document
