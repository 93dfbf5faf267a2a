"""raftctl and `from_environment()` choose the same cluster and credentials, or the client fails."""

import os
import pickle
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

import pytest

from raftctl.local.contexts import EndpointSource
from raftctl.local.credentials import load_credentials
from raftctl.local.target import DEFAULT_ENDPOINT, Flags, Origin, find_target
from raftnode.cli_common.errors import UsageError
from raftnode.client import AsyncClient, Client, CredentialsError
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.variables import CONFIG, CONTEXT, CREDENTIALS, ENDPOINTS, PINNED, RESOLVED, TOKEN_FILE
from tests.raftctl.cli.inheritance import run_program
from tests.raftctl.conftest import Cli
from tests.support.certificates import authority, trust
from tests.support.fake_node import FakeCluster

A, B, NEW, NEWER = (f"127.0.0.1:{port}" for port in range(1, 5))


class Choice(NamedTuple):
    endpoints: tuple[str, ...]
    cluster_id: str = ""
    proof: str = ""
    """The certificate's name, or the token."""


@pytest.fixture(autouse=True)
def home(cli: Cli, clean_environment: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """The working directory is the home. It has two certificates, a token's directory, and other tokens."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in "alice", "bob":
        authority().issue(tmp_path / name, f"raft://demo/client/{name}?role=admin")
    trust(tmp_path / "ci", [authority()])
    for name, mode in ("ci/token", 0o600), ("alice/token", 0o600), ("other", 0o600), ("exposed", 0o644):
        Path(name).write_text(f"secret-{name}\n")
        Path(name).chmod(mode)
    Path("elsewhere").mkdir()
    assert cli(f"context set a -e {A} --cluster-id a --credentials alice").code == 0
    assert cli(f"context set b -e {B} --cluster-id b --credentials ci --token-file other").code == 0
    assert cli(f"context set plain -e {B}").code == 0
    with patch.dict(os.environ):
        yield


def proof(config: TlsConfig | None) -> str:
    return "" if config is None else config.owner + config.token


def of_raftctl(**flags) -> Choice:
    target = find_target(Flags(**flags))
    config = load_credentials(target.credentials, target.token_file) if target.credentials else None
    return Choice(target.endpoints, target.cluster_id, proof(config))


def of_client(client: Client | AsyncClient) -> Choice:
    guard = client._network.guard
    return Choice(tuple(client._store.dispatcher.endpoints), guard.cluster_id, proof(guard.trust))


def agreed(**options) -> Choice:
    """Return the choice of raftctl, which must be that of both clients, also in another process."""
    choice = of_raftctl(**options)
    for kind in Client, AsyncClient:
        client = kind.from_environment(**options)
        assert of_client(client) == of_client(pickle.loads(pickle.dumps(client))) == choice
    return choice


def run_in_shell(command: str) -> None:
    """Take the environment that a POSIX shell has after a command."""
    raftctl = f'raftctl() {{ {shlex.quote(sys.executable)} -m raftctl "$@"; }}'
    done = subprocess.run(["sh", "-ec", f"{raftctl}; {command}; env -0"], capture_output=True, text=True, check=True)
    assert done.stderr == ""
    os.environ.clear()
    os.environ.update(entry.split("=", 1) for entry in done.stdout.split("\0")[:-1])


def follow_the_advice() -> None:
    with pytest.raises(ValueError, match="in the shell: ") as caught:
        Client.from_environment()
    run_in_shell(str(caught.value).partition("in the shell: ")[2])


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({}, Choice((A,))),
        ({ENDPOINTS: f" {B}, {A},{B},\r"}, Choice((B, A))),
        ({CREDENTIALS: "", TOKEN_FILE: "", CONTEXT: "", PINNED: ""}, Choice((A,))),
        ({CONTEXT: "b"}, Choice((A,))),
        ({CREDENTIALS: "bob"}, Choice((A,), "", "bob")),
        ({CREDENTIALS: "~/alice"}, Choice((A,), "", "alice")),
        ({CREDENTIALS: "alice", TOKEN_FILE: "missing"}, Choice((A,), "", "alice")),
        ({CREDENTIALS: "~/ci"}, Choice((A,), "", "secret-ci/token")),
        ({CREDENTIALS: "ci", TOKEN_FILE: "~/other"}, Choice((A,), "", "secret-other")),
        ({TOKEN_FILE: "other"}, Choice((A,))),
        ({PINNED: f"an id {A}"}, Choice((A,), "an id")),
        ({PINNED: f"b {B}"}, Choice((A,))),
        ({PINNED: f"b {A},{B}"}, Choice((A,))),
    ],
)
def test_both_read_the_variables_alike(variables, expected: Choice) -> None:
    os.environ.update({ENDPOINTS: A} | variables)
    assert agreed() == expected


@pytest.mark.parametrize(
    ("variables", "error", "reason"),
    [
        ({ENDPOINTS: " "}, ValueError, ENDPOINTS),
        ({ENDPOINTS: ",", CONTEXT: "a"}, ValueError, ENDPOINTS),
        ({ENDPOINTS: f"{A},n2"}, ValueError, f"{ENDPOINTS}.*n2:7001"),
        ({CREDENTIALS: " "}, CredentialsError, "ca.crt"),
        ({CREDENTIALS: "alcie"}, CredentialsError, "alcie"),
        ({CREDENTIALS: "ci", TOKEN_FILE: "ohter"}, CredentialsError, "no token in ohter"),
        ({CREDENTIALS: "ci", TOKEN_FILE: "exposed"}, CredentialsError, "chmod 600 exposed"),
    ],
)
def test_both_refuse_a_wrong_variable(variables, error, reason: str) -> None:
    os.environ.update({ENDPOINTS: A} | variables)
    with pytest.raises(UsageError):
        of_raftctl()
    with pytest.raises(error, match=reason):
        Client.from_environment()


def test_arguments_beat_the_variables_as_options_do() -> None:
    os.environ.update({ENDPOINTS: A, CREDENTIALS: "bob", TOKEN_FILE: "other", PINNED: f"a {A}"})
    assert agreed(credentials="ci", cluster_id="given") == Choice((A,), "given", "secret-other")
    assert agreed(credentials="") == Choice((A,), "a", "bob")
    os.environ[TOKEN_FILE] = "missing"
    for kind in Client, AsyncClient:
        client = kind.from_environment(credentials=Path("ci"), token="own", timeout=7, program="billing")
        assert of_client(client).proof == "own"
        assert (client._store.timeout, client._network.guard.hello().program) == (7, b"billing")


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_the_constructor_reads_no_variable(kind) -> None:
    os.environ.update({ENDPOINTS: B, CREDENTIALS: "bob", TOKEN_FILE: "other", PINNED: f"a {A}"})
    assert of_client(kind(A)) == Choice((A,))
    assert of_client(kind(A, credentials="ci")).proof == "secret-ci/token"


@pytest.mark.parametrize("variables", [{}, {ENDPOINTS: ""}, {CREDENTIALS: "alice"}])
def test_the_client_has_no_default_address(variables) -> None:
    os.environ.update(variables)
    with pytest.raises(ValueError, match=f"{ENDPOINTS} is not set, and the client has no default"):
        AsyncClient.from_environment()


@pytest.mark.long
@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({}, Choice((A,), "a", "alice")),
        ({CONTEXT: "b"}, Choice((B,), "b", "secret-other")),
        ({CONTEXT: "a", CREDENTIALS: "bob"}, Choice((A,), "a", "bob")),
        ({CONTEXT: "-it's $(odd)"}, Choice((NEW,))),
    ],
)
def test_the_advice_for_a_context_gives_the_client_what_raftctl_had(cli: Cli, variables, expected: Choice) -> None:
    assert cli(f"context set -e {NEW} --", "-it's $(odd)").code == 0
    os.environ.update(variables)
    assert of_raftctl() == expected
    follow_the_advice()
    assert agreed() == expected


def test_an_export_leaves_nothing_of_another_cluster(cli: Cli) -> None:
    """Both contexts have one address, so the first one's id would count for the second."""
    run_in_shell(cli("context show b --export").out.strip())
    assert agreed() == Choice((B,), "b", "secret-other")
    os.environ[CONTEXT] = "b"
    run_in_shell(cli("context show plain --export").out.strip())
    assert (agreed(), os.environ[TOKEN_FILE], os.environ[CONTEXT]) == (Choice((B,)), "", "")


def test_an_export_runs_nothing_that_a_context_contains(cli: Cli) -> None:
    text = "x\n'; touch made; ' $(touch made) `touch made` \\"
    assert cli("context set a --credentials", text, "--cluster-id", text).code == 0
    run_in_shell(f"eval {shlex.quote(cli('context show --export').out)}")
    target = find_target(Flags())
    assert (target.credentials, target.cluster_id, os.path.exists("made")) == (os.path.abspath(text), text, False)


@pytest.mark.parametrize(("arguments", "code"), [("missing", 3), ("a -o json", 2)])
def test_a_failed_export_prints_no_command(cli: Cli, arguments: str, code: int) -> None:
    got = cli(f"context show --export {arguments}")
    assert (got.code, "export RAFTCTL" in got.out) == (code, False)


def test_an_exported_id_of_a_recreated_cluster_is_named(cli: Cli, cluster: FakeCluster) -> None:
    os.environ[PINNED] = f"earlier {cluster.endpoints}"
    got = cli("kv put k v")
    assert (got.code != 0, f"unset {PINNED}" in got.err) == (True, True), got.err
    del os.environ[PINNED]
    assert cli("kv put k v").code == 0


LOCKS = {
    "current": ({}, {}, Choice((A,), "a", "alice")),
    "-e": ({CONTEXT: "b"}, {"endpoint": [A]}, Choice((A,))),
    "-e of the current context": ({}, {"endpoint": [A]}, Choice((A,), "a", "alice")),
    "--context": ({ENDPOINTS: A, CREDENTIALS: "bob"}, {"context": "b"}, Choice((B,), "b", "secret-other")),
    "--credentials": ({}, {"credentials": "bob"}, Choice((A,), "a", "bob")),
    "--cluster-id": ({CONTEXT: "plain"}, {"cluster_id": "given"}, Choice((B,), "given")),
    "tunnel": ({}, {"endpoint": [B], "context": "a"}, Choice((B,), "a", "alice")),
    CONTEXT: ({CONTEXT: "b"}, {}, Choice((B,), "b", "secret-other")),
    CONFIG: ({CONFIG: "contexts.toml"}, {}, Choice((A,), "a", "alice")),
    ENDPOINTS: ({ENDPOINTS: B, CREDENTIALS: "ci", TOKEN_FILE: "other"}, {}, Choice((B,), "", "secret-other")),
    CREDENTIALS: ({CREDENTIALS: "bob"}, {}, Choice((A,), "a", "bob")),
    "default": ({}, {}, Choice((DEFAULT_ENDPOINT,))),
    "local node": ({}, {}, Choice((B,), "local", "bob")),
}
"""The variables and options of a lock, and the choice of its program."""


@pytest.fixture(params=LOCKS)
def lock(request, monkeypatch: pytest.MonkeyPatch) -> tuple[dict[str, object], Choice]:
    variables, options, expected = LOCKS[request.param]
    os.environ.update(variables)
    if request.param in ("default", "local node"):
        file = Path("contexts.toml")
        file.write_text(file.read_text().replace('current = "a"', ""))
    if request.param == "local node":
        source = EndpointSource((B,), "local", os.path.abspath("bob"))
        monkeypatch.setattr("raftctl.local.target.local_data_dir", lambda: "/data")
        monkeypatch.setattr("raftctl.local.target._local_node", lambda _: Origin("local node", lambda: source))
    return options, expected


def test_a_program_gets_the_cluster_of_its_lock_in_any_directory(lock) -> None:
    options, expected = lock
    run_program(**options)
    os.chdir("elsewhere")
    assert agreed() == expected


def test_a_program_gets_the_new_members_under_two_locks(lock) -> None:
    options, expected = lock
    run_program(NEW, **options)
    assert agreed() == expected._replace(endpoints=(*expected.endpoints, NEW))
    run_program(NEWER)
    assert agreed() == expected._replace(endpoints=(*expected.endpoints, NEW, NEWER))


@pytest.mark.parametrize("options", [{"context": "b"}, {"endpoint": [NEW], "context": "b"}])
def test_the_innermost_lock_counts(lock, options) -> None:
    run_program(**lock[0])
    run_program(**options)
    assert agreed() == Choice(tuple(options.get("endpoint", [B])), "b", "secret-other")


def test_a_program_may_give_its_child_other_endpoints_or_credentials(lock) -> None:
    options, expected = lock
    run_program(**options)
    with patch.dict(os.environ, {CREDENTIALS: "alice"}):
        assert agreed() == expected._replace(proof="alice")
    os.environ[ENDPOINTS] = NEW
    assert agreed()[:2] == ((NEW,), "")


@pytest.mark.parametrize("change", [{CONTEXT: "b"}, {CONTEXT: ""}, {CONFIG: "other.toml"}])
def test_the_client_fails_if_a_program_chooses_another_context_for_its_child(change) -> None:
    run_program(context="a")
    os.environ.update(change)
    with pytest.raises(ValueError, match="context show --export"):
        Client.from_environment()


def test_the_client_stays_with_the_lock_if_the_context_is_edited(cli: Cli) -> None:
    run_program()
    assert cli(f"context set a -e {B}").code == 0
    assert of_client(Client.from_environment()) == Choice((A,), "a", "alice")


def test_the_client_skips_the_words_of_a_newer_raftctl_but_refuses_a_broken_value() -> None:
    run_program()
    os.environ[RESOLVED] += " later"
    assert agreed() == Choice((A,), "a", "alice")
    os.environ[RESOLVED] = "'"
    with pytest.raises(ValueError, match=RESOLVED):
        Client.from_environment()
