"""Every combination of the sources that name a cluster. The expectations follow "Choosing a cluster" in the manual."""

import itertools
import os
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest
import tomli_w

from raftctl.local.contexts import EndpointSource, load_contexts
from raftctl.local.target import Flags, NamedFile, find_target
from raftnode.cli_common.errors import UsageError
from tests.raftctl.conftest import Cli

STATES = (None, "", "a", "b")
"""A source is absent, is empty, or names one of two clusters."""
ADDRESS = {"a": "127.0.0.1:1", "b": "127.0.0.1:2", "": ""}
TUNNEL = {"a": "127.0.0.1:3", "b": "127.0.0.1:4"}
USAGE = "a usage error"


class Row(NamedTuple):
    current: str | None = None
    endpoints_variable: str | None = None
    context_variable: str | None = None
    credentials_variable: str | None = None
    endpoint: str | None = None
    context: str | None = None
    cluster_id: str | None = None
    credentials: str | None = None
    file: str | None = None


class Saved(NamedTuple):
    """What the contexts a and b have."""

    has_id: bool
    has_credentials: bool
    has_tunnel: bool

    def address(self, name: str) -> str:
        return (TUNNEL if self.has_tunnel else ADDRESS)[name]

    def id(self, name: str | None) -> str:
        return name if name and self.has_id else ""

    def credentials(self, name: str | None) -> str:
        return f"/context/{name}" if name and self.has_credentials else ""


def documented(row: Row, saved: Saved) -> tuple[str, str, str] | str:
    """Return the endpoint, the cluster id and the credentials that the manual promises."""
    if row.endpoint == "" or row.cluster_id == "" or (row.context == "" and row.endpoint is None):
        return USAGE

    shares_file = row.current == row.file and (saved.has_id or not saved.has_tunnel)
    order = [
        ("address", row.endpoint),
        ("context", row.context),
        ("address", row.endpoints_variable),
        ("context", row.context_variable),
        ("context", row.current if row.file is None or shares_file else None),
        ("file", row.file),
        ("default", "default"),
    ]
    kind, name = next(source for source in order if source[1])
    address = saved.address(name) if kind == "context" else ADDRESS.get(name, "127.0.0.1:7001")
    supplier = name if kind == "context" else None

    credentials = directory("flag", row.credentials) or saved.credentials(row.context)
    credentials = credentials or directory("variable", row.credentials_variable) or saved.credentials(supplier)
    current = row.context_variable or row.current
    if not credentials and row.endpoint and saved.credentials(current) and saved.address(current) == address:
        credentials, supplier = saved.credentials(current), current
    if not credentials and kind == "file":
        credentials = directory("file", name)
    return address, row.cluster_id or saved.id(row.context) or saved.id(supplier), credentials


def directory(source: str, state: str | None) -> str | None:
    return state and f"/{source}/{state}"


def save(monkeypatch: pytest.MonkeyPatch, saved: Saved, current: str | None) -> None:
    """Write the contexts. They are parsed only once, because that would take most of the time of a row."""
    contexts = {
        name: {"endpoints": [saved.address(name)], "cluster_id": saved.id(name), "credentials": saved.credentials(name)}
        for name in "ab"
    }
    selected = {} if current is None else {"current": current}
    Path(os.environ["RAFTCTL_CONFIG"]).write_text(tomli_w.dumps({**selected, "contexts": contexts}))
    for module in ("contexts", "target"):
        monkeypatch.setattr(f"raftctl.local.{module}.load_contexts", cache(load_contexts))


def export(monkeypatch: pytest.MonkeyPatch, row: Row) -> None:
    variables = {
        "RAFTCTL_ENDPOINTS": ADDRESS.get(row.endpoints_variable),
        "RAFTCTL_CONTEXT": row.context_variable,
        "RAFTCTL_CREDENTIALS": directory("variable", row.credentials_variable),
    }
    for name, value in variables.items():
        if value is None:
            monkeypatch.delenv(name, raising=False)
        else:
            monkeypatch.setenv(name, value)


def found(row: Row) -> tuple[str, str, str] | str:
    endpoints = () if row.endpoint is None else (ADDRESS[row.endpoint],)
    flags = Flags(endpoints, row.context, row.cluster_id, directory("flag", row.credentials))
    file = None
    if row.file:
        file = NamedFile("cluster.toml", EndpointSource((ADDRESS[row.file],), row.file, directory("file", row.file)))
    try:
        target = find_target(flags, file)
    except UsageError:
        return USAGE
    return *target.endpoints, target.cluster_id, target.credentials


@pytest.mark.long
@pytest.mark.parametrize("saved", [Saved(*has) for has in itertools.product((True, False), repeat=3)], ids=str)
def test_each_combination_has_the_documented_target(monkeypatch: pytest.MonkeyPatch, saved: Saved) -> None:
    """An empty file name fails before a target is needed: see test_named_file.py."""
    for current in STATES:
        save(monkeypatch, saved, current)
        for variables in itertools.product(STATES, STATES):
            export(monkeypatch, Row(current, *variables))
            for endpoint, context, file in itertools.product(STATES, STATES, (None, "a", "b")):
                row = Row(current, *variables, endpoint=endpoint, context=context, file=file)
                assert found(row) == documented(row, saved), row


@pytest.mark.parametrize("current", [None, "a"])
def test_a_given_id_and_given_credentials_have_the_documented_rank(monkeypatch: pytest.MonkeyPatch, current) -> None:
    saved = Saved(has_id=True, has_credentials=True, has_tunnel=False)
    save(monkeypatch, saved, current)
    for variable in STATES:
        export(monkeypatch, Row(credentials_variable=variable))
        for rest in itertools.product(STATES, STATES, STATES, STATES, (None, "a", "b")):
            row = Row(current, None, None, variable, *rest)
            assert found(row) == documented(row, saved), row


@pytest.mark.long
@pytest.mark.parametrize("current", STATES)
def test_config_explain_prints_the_documented_target(cli: Cli, monkeypatch: pytest.MonkeyPatch, current) -> None:
    saved = Saved(has_id=True, has_credentials=True, has_tunnel=False)
    save(monkeypatch, saved, current)
    for listed, named, endpoint, context in itertools.product(STATES, repeat=4):
        row = Row(current, listed, named, endpoint=endpoint, context=context)
        export(monkeypatch, row)
        options = {"--endpoint": ADDRESS.get(endpoint), "--context": context}
        got = cli("config explain -o json", *(f"{name}={text}" for name, text in options.items() if text is not None))
        shown = USAGE
        if got.code != 2 and not got.json["problem"]:
            shown = (*got.json["endpoints"], got.json["cluster_id"] or "", got.json["credentials"] or "")
        assert shown == documented(row, saved), row


def test_config_explain_names_the_origin_of_the_id(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    save(monkeypatch, Saved(has_id=True, has_credentials=False, has_tunnel=False), "b")
    line = f"config explain --context a -e {ADDRESS['b']}"
    assert "cluster id: a, from flag --context a\n" in cli(line).out
    assert cli(f"{line} -o json").json["cluster_id_source"] == "flag --context a"


@pytest.mark.parametrize(
    ("address", "beside", "expected"),
    [("127.0.0.1:1", "", "c/data/n1/tls"), ("127.0.0.1:1", "pki/admin", "pki/admin"), ("127.0.0.1:2", "", "")],
)
def test_a_file_without_credentials_gets_those_of_its_local_node(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, address: str, beside: str, expected: str
) -> None:
    monkeypatch.chdir(tmp_path)
    assert cli("cluster init c --tls --nodes 1 --base-port 1").code == cli("context delete c").code == 0
    monkeypatch.setattr("raftctl.local.node.DATA_DIRS", ("c/data/n1",))
    file = NamedFile("copy.toml", EndpointSource((address, "127.0.0.1:3"), "", beside))
    target = find_target(Flags(), file)
    assert (target.endpoints, target.credentials) == (file.source.endpoints, expected)
    Path("c/data/n1/node.toml").write_text("broken")
    assert find_target(Flags(), file).credentials == beside
