"""Which endpoints are used, and the contexts that name them."""

import os
import stat
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftctl.local import target
from raftctl.local.atomic_write import locked
from raftctl.local.contexts import config_path, load_contexts, parse_endpoints, split_address
from raftnode.cli_common.errors import UsageError
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster


def test_flag_beats_environment_beats_context_beats_default(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """config explain shows every place and which one won."""
    assert cli("config explain -o json").json["source"] == "default"
    cli("context set prod --endpoint 10.0.0.1:7001")
    assert cli("config explain -o json").json["endpoints"] == ["10.0.0.1:7001"]
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", "10.0.0.2:7001,10.0.0.3:7001")
    assert cli("config explain -o json").json["endpoints"] == ["10.0.0.2:7001", "10.0.0.3:7001"]
    assert cli("config explain -o json --context prod").json["endpoints"] == ["10.0.0.1:7001"]
    shown = cli("config explain -e h:1 --context prod -o json").json
    assert shown["endpoints"] == ["h:1"]
    assert [p["won"] for p in shown["places"]] == [True, False, False, False, False]


def test_a_contexts_file_that_does_not_exist_is_told_where_it_matters(
    cli: Cli, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Where nothing else names the nodes, the command would silently ask those of this machine."""
    monkeypatch.setattr(target, "DEFAULT_ENDPOINT", cluster.endpoints.split(",")[0])
    assert "RAFTCTL_CONFIG" not in cli("member list").err
    monkeypatch.delenv("RAFTCTL_ENDPOINTS")
    got = cli("member list")
    assert got.code == 0
    assert f"RAFTCTL_CONFIG names {tmp_path / 'contexts.toml'}, which does not exist" in got.err
    (tmp_path / "contexts.toml").touch()
    assert cli("member list").err == ""


def test_contexts_are_saved_used_shown_and_deleted(cli: Cli) -> None:
    """The first one becomes current; each change says whether it changed anything."""
    assert cli("context set prod -e 10.0.0.1:7001 -o json").json["changed"] is True
    assert cli("context set prod -e 10.0.0.1:7001 -o json").json["changed"] is False
    cli("context set test -e 10.0.0.9:7001")
    assert cli("context list -o json").json["current"] == "prod"
    assert cli("context use test -o json").json["changed"] is True
    assert cli("context show -o json").json["endpoints"] == ["10.0.0.9:7001"]
    assert cli("context delete test -o json").json["changed"] is True
    again = cli("context delete test")
    assert (again.code, "--if-exists" in again.err) == (3, True)
    assert cli("context delete test --if-exists -o json").json["changed"] is False
    assert cli("context show").code == 3
    assert cli("context use nowhere").code == 3
    assert cli("context set empty").code == 2
    assert cli("status --context nowhere").code == 3


def test_a_home_directory_may_stand_in_options_variables_and_the_contexts_file(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """cron sets variables without a shell, and no shell replaces ~ after --option= ."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("RAFTCTL_CONFIG", "~/mine.toml")
    (tmp_path / "mine.toml").write_text('[contexts.c]\nendpoints = ["h:1"]\ncredentials = "~/c"\ntoken_file = "~/t"\n')
    shown = cli("config explain --context c -o json").json
    assert (shown["credentials"], shown["token_file"]) == (str(tmp_path / "c"), str(tmp_path / "t"))
    assert cli("config explain --credentials=~/b -o json").json["credentials"] == str(tmp_path / "b")
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", "~/a")
    assert cli("config explain -o json").json["credentials"] == str(tmp_path / "a")


@pytest.mark.parametrize(
    "text",
    [
        "current = 1",
        "contexts = 1",
        "[contexts.a]\nendpoints = []",
        '[contexts.a]\nendpoints = "h:1"',
        '[contexts.a]\nendpoints = ["h"]',
        "not toml",
        "[contexts.a]",
    ],
)
def test_a_bad_contexts_file_names_itself(cli: Cli, tmp_path: Path, text: str) -> None:
    """Exit 2 with the file and the key, no traceback."""
    (tmp_path / "contexts.toml").write_text(text, encoding="utf-8")
    got = cli("context list")
    assert got.code == 2
    assert "E_USAGE" in got.err


def test_addresses() -> None:
    """host:port, with brackets around an IPv6 host."""
    assert split_address("[::1]:7001") == ("::1", 7001)
    assert parse_endpoints(["a:1, b:2", "a:1"]) == ("a:1", "b:2")
    for wrong in ("host", "host:", ":1", "host:0", "host:65536", "::1:7001", "host:x"):
        with pytest.raises(UsageError):
            split_address(wrong)


def test_endpoints_from_a_file_with_variables(cli: Cli, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """No shell has removed the quotation marks, and Windows ends lines with CR LF."""
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", f"{cluster.endpoints}\r")
    assert cli("member list").code == 0
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", f'"{cluster.endpoints}"')
    assert "without the quotation marks" in cli("member list").err


@pytest.mark.parametrize("empty", ["", ",", " , "])
def test_endpoints_that_name_none_are_a_wrong_command_line(cli: Cli, empty: str) -> None:
    """As from an unset variable in a script: no node was asked, so none can be said not to answer."""
    got = cli("status", "-e", empty)
    assert (got.code, "no endpoint is given" in got.err) == (2, True)


def test_where_the_contexts_file_is() -> None:
    """RAFTCTL_CONFIG over XDG_CONFIG_HOME over HOME."""
    assert config_path({"RAFTCTL_CONFIG": "/c"}) == "/c"
    assert config_path({"XDG_CONFIG_HOME": "/x", "HOME": "/h"}) == "/x/raftctl/config.toml"
    assert config_path({"HOME": "/h"}) == "/h/.config/raftctl/config.toml"


BROKEN = {
    "nonsense": lambda path: path.write_text("not toml"),
    "a directory": lambda path: path.mkdir(),
    "a broken link": lambda path: path.symlink_to("nowhere"),
    "a link to itself": lambda path: path.symlink_to(path),
}


@pytest.mark.parametrize("what", BROKEN)
def test_a_broken_contexts_file_ends_only_what_needs_it(
    cluster: FakeCluster, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, what: str
) -> None:
    """It is not read while a stronger place names endpoints, and is never taken for an empty one."""
    BROKEN[what](tmp_path / "contexts.toml")
    monkeypatch.setenv("RAFTCTL_CONTEXT", "nowhere")
    assert cli("status").code == 0
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", "nonsense")
    assert cli(f"status -e {cluster.endpoints}").code == 0
    assert cli("status").code == 2
    monkeypatch.delenv("RAFTCTL_ENDPOINTS")
    assert cli("status").code == 2
    monkeypatch.delenv("RAFTCTL_CONTEXT")
    for line in ("status", "context list", "context set demo -e h:1", "context delete demo --if-exists"):
        got = cli(line)
        assert (got.code, "contexts.toml" in got.err) == (2, True), line


def test_config_explain_shows_what_is_broken(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each place with its problem, also where the broken one wins."""
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", "nonsense")
    monkeypatch.setenv("RAFTCTL_CONTEXT", "nowhere")
    (tmp_path / "contexts.toml").write_text("not toml")
    got = cli("config explain -o json")
    assert (got.code, got.json["endpoints"], "not an address" in got.json["problem"]) == (0, [], True)
    assert [p["problem"] is None for p in got.json["places"]] == [False, False, False, True]
    assert cli("config explain -e h:1 -o json").json["problem"] is None
    assert "broken: cannot read" in cli("config explain").out


def test_contexts_that_are_saved_at_the_same_time_are_all_kept(cli: Cli, tmp_path: Path) -> None:
    """A change waits for one that another command has begun, and builds on it."""
    file = tmp_path / "new" / "contexts.toml"
    begun = threading.Event()

    def other_command() -> None:
        with locked(str(file)):
            begun.set()
            time.sleep(0.05)  # without the lock, the command below would read the file now
            file.write_text('[contexts.one]\nendpoints = ["h:1"]')

    with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor() as threads:
        patch.setenv("RAFTCTL_CONFIG", str(file))
        other = threads.submit(other_command)
        begun.wait()
        cli("context set two -e h:2")
        other.result()
    assert sorted(load_contexts(str(file)).saved) == ["one", "two"]
    assert os.listdir(tmp_path / "new") == ["contexts.toml"]


def test_a_contexts_file_stays_whose_and_where_it_is(cli: Cli, tmp_path: Path) -> None:
    """A link stays a link, and the users who could read the file still can; a new one is for its owner."""
    file = tmp_path / "contexts.toml"
    cli("context set one -e h:1")
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    file.chmod(0o640)
    (tmp_path / "kept").mkdir()
    file.rename(tmp_path / "kept" / "file")
    file.symlink_to("kept/file")
    cli("context set two -e h:1")
    assert file.is_symlink()
    assert stat.S_IMODE(file.stat().st_mode) == 0o640
    assert sorted(load_contexts(str(tmp_path / "kept" / "file")).saved) == ["one", "two"]
