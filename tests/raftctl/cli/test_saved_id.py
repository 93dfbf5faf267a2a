"""A context saves the id of the first cluster that answers, and then refuses every other cluster."""

import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
import pytest

from raftctl.cli import registry
from raftctl.cli.context import CommandContext
from raftctl.local.atomic_write import locked
from raftctl.local.contexts import EndpointSource, changing_contexts, config_path, load_contexts
from raftctl.locks.environment import environment_for
from raftnode.wire import client as wire
from tests.raftctl.command_lines import arguments_for
from tests.raftctl.conftest import Cli
from tests.support.certificates import authority
from tests.support.fake_node import CLUSTER_ID, FakeCluster
from tests.support.printed_commands import commands_in

CONNECTING = sorted(path for path in registry.COMMANDS if registry.load(path).connects)


@pytest.fixture
def prod(cli: Cli) -> Iterator[FakeCluster]:
    """The cluster of the current context, which has no id yet."""
    with FakeCluster() as nodes:
        assert cli("context set prod -e", nodes.endpoints).code == 0
        yield nodes


@pytest.fixture
def file() -> Path:
    return Path(config_path())


def saved_id() -> str:
    return load_contexts(config_path()).saved["prod"].cluster_id


def make_temporary(nodes: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    status = nodes.status
    monkeypatch.setattr(nodes, "status", lambda node: msgspec.structs.replace(status(node), is_temporary=True))


@pytest.mark.usefixtures("prod")
@pytest.mark.parametrize(
    ("line", "code"),
    [("kv put k v", 0), ("kv get missing", 3), ("status", 0), ("version", 0), ("member list --context prod", 0)],
)
def test_the_first_answer_saves_the_id_and_later_commands_do_not_write(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, line: str, code: int
) -> None:
    assert (cli(line).code, saved_id()) == (code, CLUSTER_ID)
    monkeypatch.delattr("raftctl.local.contexts.changing_contexts")
    assert cli(line).code == code


@pytest.mark.long
@pytest.mark.parametrize("path", CONNECTING)
def test_every_command_that_gets_an_answer_saves_the_id_except_in_a_dry_run(
    cli: Cli, prod: FakeCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, path: str
) -> None:
    monkeypatch.chdir(tmp_path)
    denial = wire.Failed(0, wire.ErrorCode.DENIED, "enough seen")
    prod.interfere = lambda _node, request: denial if isinstance(request, wire.Watch) else None
    arguments = arguments_for(path, tmp_path, prod)
    cli(f"--timeout 2s {path}", *arguments)
    assert saved_id() == (CLUSTER_ID if prod.count(object) and "--dry-run" not in arguments else "")


@pytest.mark.usefixtures("prod")
@pytest.mark.parametrize("line", ["kv put k v", "member transfer n2"])
def test_only_the_real_run_saves_the_id(cli: Cli, line: str) -> None:
    assert (cli(f"{line} --dry-run").code, saved_id()) == (0, "")
    assert (cli(line).code, saved_id()) == (0, CLUSTER_ID)


def test_a_stream_saves_the_id_before_it_ends(cli: Cli, prod: FakeCluster) -> None:
    seen: list[str] = []

    def end_at_second_poll(_node: int, request: object) -> wire.Failed | None:
        if isinstance(request, wire.Watch):
            seen.append(saved_id())
        return wire.Failed(0, wire.ErrorCode.DENIED, "enough seen") if len(seen) > 1 else None

    prod.interfere = end_at_second_poll
    cli("kv watch k")
    assert seen[-1] == CLUSTER_ID


def test_a_cluster_without_a_leader_has_answered_too(cli: Cli, prod: FakeCluster) -> None:
    prod.leader = 0
    assert (cli("kv put k v --timeout 200ms").code, saved_id()) == (5, CLUSTER_ID)


def test_a_context_with_tls_saves_the_id(cli: Cli, tmp_path: Path) -> None:
    alice = authority().issue(tmp_path / "alice", "raft://demo/client/alice?role=admin")
    credentials = {i: authority().issue(tmp_path / f"n{i}", f"raft://demo/node/n{i}") for i in (1, 2, 3)}
    with FakeCluster(credentials=credentials) as nodes:
        cli("context set prod -e", nodes.endpoints, "--credentials", str(alice))
        assert (cli("kv put k v").code, saved_id()) == (0, CLUSTER_ID)


@pytest.mark.usefixtures("prod")
def test_the_thread_of_a_live_screen_saves_the_id() -> None:
    top = registry.load("top")
    with CommandContext(top, top.bind({})).cluster() as cluster, ThreadPoolExecutor(1) as pool:
        pool.submit(cluster.statuses).result()
    assert saved_id() == CLUSTER_ID


def test_a_temporary_node_is_not_saved(cli: Cli, prod: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    make_temporary(prod, monkeypatch)
    assert (cli("kv put k v").code, cli("status").code, saved_id()) == (0, 0, "")


def test_overridden_endpoints_save_nothing(cli: Cli, prod: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    for options in f"-e {prod.endpoints}", f"--context prod -e {prod.endpoints}", f"--cluster-id {CLUSTER_ID}":
        assert (cli(f"kv put k v {options}").code, saved_id()) == (0, ""), options
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", prod.endpoints)
    monkeypatch.setenv("RAFTCTL_CONTEXT", "prod")
    assert (cli("kv put k v").code, saved_id()) == (0, "")
    monkeypatch.delenv("RAFTCTL_ENDPOINTS")
    assert (cli("kv put k v").code, saved_id()) == (0, CLUSTER_ID)


def test_a_bundle_and_completion_save_nothing(cli: Cli, prod: FakeCluster, tmp_path: Path) -> None:
    bundle = str(tmp_path / "bundle.tar.gz")
    assert cli("bundle create", bundle, "-e", prod.endpoints).code == 0
    assert (cli("member list --bundle", bundle).code, saved_id()) == (0, "")
    assert ("n2" in cli("completion offer -- fish raftctl member remove ''").out, saved_id()) == (True, "")


@pytest.mark.parametrize("line", ["kv put k v", "status", "doctor", "version"])
@pytest.mark.parametrize("is_first", [False, True])
def test_endpoints_of_several_clusters_save_nothing(cli: Cli, prod: FakeCluster, line: str, is_first: bool) -> None:
    with FakeCluster(1, cluster_id="other") as other:
        endpoints = [other.endpoints, prod.endpoints] if is_first else [prod.endpoints, other.endpoints]
        cli("context set prod -e", ",".join(endpoints))
        cli(line)
    assert saved_id() == ""


@pytest.mark.parametrize(
    "change", [{"cluster_id": "chosen"}, {"endpoints": ("127.0.0.1:1",)}, None], ids=["id", "endpoints", "deleted"]
)
@pytest.mark.usefixtures("prod")
def test_a_context_that_was_changed_before_the_answer_stays_as_it_is(change) -> None:
    before = load_contexts(config_path()).saved["prod"]
    wanted: dict[str, EndpointSource] = {} if change is None else {"prod": before._replace(**change)}
    status = registry.load("status")
    with CommandContext(status, status.bind({})).cluster() as cluster:
        with changing_contexts(config_path(), dry_run=False) as contexts:
            contexts.saved = dict(wanted)
        cluster.statuses()
    assert load_contexts(config_path()).saved == wanted


@pytest.mark.parametrize(
    "layout",
    [
        'current = "prod" # A\n[contexts.prod] # B\nendpoints = [{}] # C\n\n# D\n[contexts.b]\nendpoints = ["b:1"]\n',
        'current = "prod" # A\r\n# B\r\n[contexts.prod] # C\r\nendpoints = [{}] # D',
        '# A\ncontexts.prod.endpoints = [{}] # B\ncurrent = "prod" # C\ncontexts.b.endpoints = ["b:1"] # D\n',
        'current = "prod" # A\n[contexts] # B\nprod = {{endpoints = [{}]}} # C\n# D\n',
        'current = "prod" # A\n[contexts] # B\nprod.endpoints = [{}] # C\nb.endpoints = ["b:1"] # D\n',
        '# A\n[contexts.prod] # B\nendpoints = [{}] # C\ncurrent = "prod"\n# D\n',
    ],
)
def test_the_file_keeps_its_comments_its_mode_and_its_link(
    cli: Cli, prod: FakeCluster, file: Path, tmp_path: Path, layout: str
) -> None:
    real = tmp_path / "dotfiles.toml"
    real.write_bytes(layout.format(f'"{prod.nodes[1].address}"').encode())
    real.chmod(0o640)
    file.unlink()
    file.symlink_to(real)
    assert (cli("kv put k v").err, saved_id()) == ("", CLUSTER_ID)
    assert (file.is_symlink(), real.stat().st_mode & 0o777) == (True, 0o640)
    assert [mark for mark in "ABCD" if f"# {mark}" not in real.read_text()] == []


@pytest.mark.usefixtures("prod")
@pytest.mark.parametrize("is_folder", [False, True])
def test_a_read_only_file_fails_no_command_and_stays(cli: Cli, file: Path, is_folder: bool) -> None:
    path = file.parent if is_folder else file
    mode = path.stat().st_mode
    path.chmod(mode & ~0o222)
    got, as_json = cli("kv put k v"), cli("kv get k -o json")
    path.chmod(mode)
    assert (got.code, as_json.code, as_json.err, saved_id()) == (0, 0, "", "")
    file.write_text(file.read_text() + got.err.partition("add this line to the context: ")[2])
    assert saved_id() == CLUSTER_ID


@pytest.mark.usefixtures("prod")
def test_the_wait_for_a_locked_file_does_not_count_against_the_timeout(cli: Cli) -> None:
    with locked(config_path()):
        began = time.monotonic()
        got = cli("member transfer n2 --timeout 900ms")
    assert (got.code, "cannot save" in got.err, time.monotonic() - began < 9) == (0, True, True)


@pytest.mark.usefixtures("prod")
def test_a_program_stays_with_the_cluster_that_its_lock_has_saved() -> None:
    lock = registry.load("lock")
    ctx = CommandContext(lock, lock.bind({"key": "k"}))
    with ctx.cluster() as cluster:
        cluster.statuses()
    assert environment_for(ctx, b"k", 1)["RAFTCTL_PINNED"].startswith(f"{CLUSTER_ID} ")


@pytest.mark.parametrize("line", ["kv put k v", "kv get k --consistency local", "status", "kv watch k"])
@pytest.mark.parametrize("stopped", ["", ",127.0.0.1:1,127.0.0.1:2"], ids=["same size", "smaller"])
def test_a_recreated_cluster_is_refused_with_the_command_that_continues(
    cli: Cli, prod: FakeCluster, line: str, stopped: str
) -> None:
    cli("context set prod --cluster-id former -e", prod.nodes[1].address + stopped)
    got = cli(f"{line} --timeout 2s")
    assert (got.code != 0, saved_id(), prod.count(wire.Write)) == (True, "former", 0)
    (advice,) = (shown.words for shown in commands_in(got.err) if shown.words[0] == "context")
    assert cli(" ".join(advice)).code == 0
    assert (cli("kv put k v").code, saved_id()) == (0, CLUSTER_ID)


def test_the_refusal_does_not_advise_the_id_of_a_temporary_node(
    cli: Cli, prod: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_temporary(prod, monkeypatch)
    cli("context set prod --cluster-id former")
    assert "raftctl context set prod --cluster-id ''" in cli("kv put k v").err


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("-e c:1", ""),
        ("-e c:1 --dry-run", "abc"),
        ("-e c:1,B:1", "abc"),
        ("-e c:1 --cluster-id abc", "abc"),
        ("-e c:1 --cluster-id new", "new"),
        ("--credentials /c", "abc"),
    ],
)
def test_new_endpoints_drop_the_id_if_no_address_stays(cli: Cli, options: str, expected: str) -> None:
    cli("context set prod -e a:1,b:1 --cluster-id abc")
    assert (cli(f"context set prod {options}").code, saved_id()) == (0, expected)


@pytest.mark.usefixtures("prod")
def test_a_shared_file_keeps_its_group(cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A read must not lock the other users out of the file."""
    group = 12345 if os.geteuid() == 0 else max(os.getgroups(), default=os.getegid())
    os.chown(file, -1, group)
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    monkeypatch.setattr("os.getgroups", lambda: [group])
    assert (cli("status").code, saved_id(), file.stat().st_gid) == (0, CLUSTER_ID, group)


def test_a_first_context_is_saved_although_a_variable_overrides_it(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """It becomes the current one, but the user has not asked for that."""
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", "127.0.0.1:1")
    (warning,) = cli("context set first -e 127.0.0.1:2 -o json").json["warnings"]
    assert warning.startswith("context first is overridden by RAFTCTL_ENDPOINTS=127.0.0.1:1")
