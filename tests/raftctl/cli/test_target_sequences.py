"""A shell or a program inherits the cluster a, and then makes a choice. test_target.py has the single commands."""

import os
import shlex
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

import pytest

from raftctl.cli import registry
from raftctl.cli.context import CommandContext
from raftctl.cluster.fetch import fetch_view
from raftctl.local.contexts import config_path, load_contexts
from raftctl.local.target import DEFAULT_ENDPOINT, Flags, find_target
from raftctl.locks.environment import environment_for
from tests.raftctl.cli.inheritance import run_program
from tests.raftctl.conftest import Cli, Outcome
from tests.support.fake_node import CLUSTER_ID, FakeCluster

A, B, TUNNEL, NEW, NEWER = DEFAULT_ENDPOINT, "127.0.0.1:2", "127.0.0.1:3", "127.0.0.1:4", "127.0.0.1:5"
ENDPOINTS, CONTEXT = "RAFTCTL_ENDPOINTS", "RAFTCTL_CONTEXT"

SHELLS = {
    "current": ({}, []),
    "endpoints": ({ENDPOINTS: A}, [ENDPOINTS]),
    "context": ({CONTEXT: "a"}, [CONTEXT]),
    "both": ({ENDPOINTS: A, CONTEXT: "a"}, [ENDPOINTS, CONTEXT]),
    "cluster up": ({ENDPOINTS: A, "RAFTCTL_CREDENTIALS": "/a"}, [ENDPOINTS, "RAFTCTL_CREDENTIALS"]),
}
"""The variables of a shell, and those of them that override the context b."""

PROGRAMS = {
    "current": ({}, {}, CONTEXT),
    "default": ({}, {}, None),
    "--context": ({ENDPOINTS: B}, {"context": "a"}, CONTEXT),
    CONTEXT: ({CONTEXT: "a"}, {}, CONTEXT),
    ENDPOINTS: ({ENDPOINTS: A}, {}, ENDPOINTS),
    "-e": ({}, {"endpoint": [A]}, ENDPOINTS),
    "tunnel": ({}, {"endpoint": [TUNNEL], "context": "a"}, ENDPOINTS),
}
"""The variables and options of a lock, and the variable that then names the cluster to its program."""


@pytest.fixture(autouse=True)
def contexts(cli: Cli, clean_environment: None) -> Iterator[None]:
    for name, address in ("a", A), ("b", B):
        assert cli(f"context set {name} -e {address} --cluster-id {name} --credentials /{name}").code == 0
    with patch.dict(os.environ):
        yield


@pytest.fixture(params=[(), (NEW,)], ids=["same members", "new member"])
def added(request) -> tuple[str, ...]:
    return request.param


@pytest.fixture(params=PROGRAMS)
def variable(request, added) -> str | None:
    """Run the test as each of the programs."""
    variables, options, variable = PROGRAMS[request.param]
    if request.param == "default":
        path = Path(config_path())
        path.write_text(path.read_text().replace('current = "a"', ""))
    os.environ.update(variables)
    run_program(*added, **options)
    return variable


def target(**flags) -> tuple[tuple[str, ...], str]:
    found = find_target(Flags(**flags))
    return found.endpoints, found.cluster_id


def to_unset(got: Outcome) -> list[str]:
    return got.err.partition(" unset ")[2].split()


def current() -> str:
    return load_contexts(config_path()).current


@pytest.mark.parametrize(
    "choice", ["context use b", "context set b --use", f"context set b --use -e {B} --token-file /t"]
)
@pytest.mark.parametrize("shell", SHELLS)
def test_a_shell_gets_its_choice_or_an_error_whose_advice_leads_there(cli: Cli, shell: str, choice: str) -> None:
    variables, overriding = SHELLS[shell]
    os.environ.update(variables)
    before = Path(config_path()).read_text()
    for line in f"{choice} --dry-run", choice:
        assert Path(config_path()).read_text() == before
        got = cli(line)
        assert (got.code, to_unset(got)) == (2 if overriding else 0, overriding), line
    assert (Path(config_path()).read_text() == before) == bool(overriding)
    for name in overriding:
        del os.environ[name]
    assert (cli(choice).code, target(), find_target(Flags()).credentials) == (0, ((B,), "b"), "/b")


@pytest.mark.parametrize("shell", SHELLS)
def test_a_shell_is_warned_if_its_variables_override_an_earlier_choice(cli: Cli, shell: str) -> None:
    variables, overriding = SHELLS[shell]
    cli("context use b")
    os.environ.update(variables)
    for line in "context show", "context show b", "context list":
        got = cli(line)
        assert (got.code, to_unset(got)) == (0, overriding), line
        assert len(cli(f"{line} -o json").json.get("warnings", ())) == bool(overriding), line


def test_an_address_that_two_clusters_have_had_does_not_name_either(cli: Cli) -> None:
    """The variable has no id, so the next write would go to the cluster that runs now."""
    cli(f"context set b -e {A} --cluster-id b")
    os.environ[ENDPOINTS] = A
    got = cli("context use b")
    assert (got.code, to_unset(got)) == (2, [ENDPOINTS])


@pytest.mark.parametrize("shell", SHELLS)
def test_a_shell_gets_no_warning_without_a_choice_of_another_cluster(cli: Cli, shell: str) -> None:
    os.environ.update(SHELLS[shell][0])
    for line in "context use a", "context set a --use", "context show", "context show b", "context set b":
        assert (cli(line).code, cli(line).err) == (0, ""), line


def test_the_first_context_is_saved_with_a_warning_because_it_was_not_chosen(cli: Cli) -> None:
    os.remove(config_path())
    os.environ[ENDPOINTS] = A
    got = cli(f"context set b -e {B}")
    assert (got.code, to_unset(got), current()) == (0, [ENDPOINTS], "b")


@pytest.mark.parametrize(
    ("variables", "overriding"),
    [
        ({ENDPOINTS: "", CONTEXT: "", "RAFTCTL_CREDENTIALS": ""}, []),
        ({ENDPOINTS: f"{NEW}, {B}\r"}, []),
        ({ENDPOINTS: B, CONTEXT: "a"}, []),
        ({ENDPOINTS: A, CONTEXT: "b"}, [ENDPOINTS]),
        ({ENDPOINTS: "non sense"}, [ENDPOINTS]),
        ({CONTEXT: "missing"}, [CONTEXT]),
        ({"RAFTCTL_CREDENTIALS": "/b/"}, []),
        ({"RAFTCTL_CREDENTIALS": "/a"}, ["RAFTCTL_CREDENTIALS"]),
        ({"RAFTCTL_TOKEN_FILE": "/a/token"}, ["RAFTCTL_TOKEN_FILE"]),
    ],
)
def test_only_variables_that_change_the_target_are_named(cli: Cli, variables, overriding) -> None:
    os.environ.update(variables)
    got = cli("context set b --use --token-file /b/token")
    assert (got.code, to_unset(got)) == (2 if overriding else 0, overriding)


def test_a_variable_may_supply_the_credentials_that_a_context_lacks(cli: Cli) -> None:
    os.environ["RAFTCTL_CREDENTIALS"] = "/a"
    assert cli("context set b --use --credentials ''").err == ""


def test_the_advice_leaves_the_credentials_of_the_other_cluster_behind(cli: Cli) -> None:
    cli("context set b --credentials ''")
    os.environ.update({ENDPOINTS: A, "RAFTCTL_CREDENTIALS": "/a"})
    assert cli("context use b").err.endswith(f" unset {ENDPOINTS} RAFTCTL_CREDENTIALS\n")
    run_program()
    assert cli("context use b").err.endswith(" --context b, and an empty RAFTCTL_CREDENTIALS\n")
    cli("context set b --credentials /b")
    assert cli("context use b").err.endswith(" --context b\n")


def test_a_program_without_a_choice_reaches_the_new_members(variable, added) -> None:
    endpoints, _ = target()
    assert (endpoints[0] in (A, TUNNEL), endpoints[1:]) == (True, added)
    # Its own lock sees one more.
    run_program(NEWER)
    assert target()[0] == (*endpoints, NEWER)


@pytest.mark.parametrize("options", [{}, {"endpoint": [TUNNEL]}])
def test_a_program_keeps_the_given_id_under_two_locks(cli: Cli, added, options) -> None:
    cli("context set a --cluster-id ''")
    run_program(*added, cluster_id="given", **options)
    run_program(NEWER)
    assert target()[1] == "given"


@pytest.mark.parametrize(
    ("edit", "expected"),
    [
        (f"-e {NEWER} --cluster-id a", (NEWER, A, NEW)),
        (f"-e {B}", (B,)),
        (f"-e {NEWER},{A} --cluster-id ''", (NEWER, A, NEW)),
        (f"-e {B} --cluster-id ''", (B,)),
        (f"-e {A} --cluster-id drill", (A,)),
    ],
)
def test_an_edited_context_gets_the_new_members_only_of_its_own_cluster(cli: Cli, edit: str, expected) -> None:
    run_program(NEW)
    cli(f"context set a {edit}")
    assert target()[0] == expected


def test_a_context_that_got_its_id_later_gets_the_new_members(cli: Cli, cluster: FakeCluster) -> None:
    """A change of members saves the id, and advises new endpoints."""
    del os.environ[ENDPOINTS]
    cli("context set a --cluster-id '' --credentials '' -e", cluster.endpoints)
    lock = registry.load("lock")
    ctx = CommandContext(lock, lock.bind({"key": "k"}))
    with ctx.cluster() as connection, patch.object(CommandContext, "current_endpoints", (NEW,)):
        fetch_view(connection, 30)
        os.environ.update(environment_for(ctx, b"k", 1))
    cli(f"context set a -e {NEWER} --cluster-id", CLUSTER_ID)
    assert target()[0] == (NEWER, NEW)


def test_the_options_of_a_program_beat_what_it_inherits(variable) -> None:
    assert target(context="b") == ((B,), "b")
    assert target(endpoint=[B]) == ((B,), "")
    assert target(endpoint=[A])[0] == (A,)


@pytest.mark.parametrize("address", [A, B])
def test_the_endpoints_of_a_program_beat_what_it_inherits(variable, address: str) -> None:
    os.environ[ENDPOINTS] = address
    assert target()[0] == (address,)


def test_the_context_of_a_program_yields_only_to_endpoints_from_the_user(variable) -> None:
    inherited = target()
    os.environ[CONTEXT] = "b"
    assert target() == (inherited if variable == ENDPOINTS else ((B,), "b"))


def test_new_members_do_not_send_the_inherited_credentials_to_another_context() -> None:
    run_program(NEW)
    os.environ[CONTEXT] = "b"
    assert find_target(Flags()).credentials == "/b"


@pytest.mark.parametrize("option", ["", "--dry-run"])
def test_context_use_fails_if_the_program_would_stay_with_its_cluster(cli: Cli, variable, option: str) -> None:
    inherited, before = target(), current()
    got = cli(f"context use b {option}")
    if variable is None:
        assert (got.code, got.err, target()) == (0, "", inherited if option else ((B,), "b"))
    else:
        assert (got.code, got.out, current(), target()) == (2, "", before, inherited)
        assert all(text in got.err for text in (f"{variable}=", "later commands would still use", "--context b"))


def test_context_set_saves_nothing_if_the_program_cannot_use_it(cli: Cli, variable) -> None:
    got = cli(f"context set 'c d' --use -e {B}")
    is_saved = "c d" in load_contexts(config_path()).saved
    assert (got.code, is_saved, "unset" in got.err) == (2 if variable else 0, variable is None, False)
    assert (f"--context {shlex.quote('c d')}" in got.err) == (target()[0] != (B,)) == (variable is not None)


def test_a_program_may_choose_the_context_of_its_own_cluster(cli: Cli, variable) -> None:
    got = cli("context use a")
    assert (got.code, got.err, current()) == (0, "", "a")


@pytest.mark.parametrize(
    ("values", "code"),
    [
        (f"-e {A}", 0),
        (f"-e {TUNNEL} --cluster-id a", 0),
        (f"-e {TUNNEL}", 2),
        (f"-e {A} --cluster-id drill", 2),
    ],
)
def test_ids_tell_clusters_apart_before_addresses_do(cli: Cli, values: str, code: int) -> None:
    cli(f"context set other --credentials /a {values}")
    run_program(endpoint=[A], cluster_id="a")
    got = cli("context use other")
    assert (got.code, "--context other" in got.err) == (code, code != 0)


@pytest.mark.parametrize("options", [{}, {"endpoint": [A], "cluster_id": "a"}])
def test_a_program_cannot_switch_to_other_rights_in_its_own_cluster(cli: Cli, options) -> None:
    cli(f"context set reader --credentials /reader -e {A} --cluster-id a")
    run_program(**options)
    got = cli("context use reader")
    assert (got.code, "--context reader" in got.err) == (2, True)
