"""Rights per prefix, and their narrowing, with a real node and gateway."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftnode.client import Client, Get, Value
from tests.compatibility.gateway import call, tls_of
from tests.raftctl.conftest import Cli
from tests.raftctl.pki.clusters import admits, follow, running

APP = "--credentials c/pki/app"


@pytest.fixture
def gateway(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The address of the gateway of the cluster in c/."""
    monkeypatch.chdir(tmp_path)
    with running(cli, "c", 1, gateways=True) as endpoint:
        host, port = endpoint.split(":")
        follow(cli, "kv put config/a 1", "kv put other 1")
        yield f"{host}:{int(port) + 1}"


def test_one_certificate_reads_one_prefix_and_writes_another(cli: Cli, gateway: str) -> None:
    follow(cli, "tls client app --read config/ --write svc/ -f c")
    reads = ("get config/a", "list config/", "history config/a", "export config/")
    follow(cli, *(f"kv {line} {APP}" for line in (*reads, "put svc/a 1")))
    for line in (
        "put config/a 2",
        "delete config/a",
        "incr config/a",
        "get other",
        "delete --prefix config/ --dry-run",
    ):
        assert cli(f"kv {line} {APP}").error == "E_DENIED", line

    tls = tls_of("c/pki/app")
    copy = {"compare": [{"key": b"config/a", "target": "VALUE", "value": b"1"}]}
    assert call(gateway, "kv/txn", tls, **copy, success=[{"request_put": {"key": b"svc/b"}}])["succeeded"]
    with pytest.raises(ConnectionError, match="permission denied"):
        call(gateway, "kv/txn", tls, **copy, failure=[{"request_put": {"key": b"config/a"}}])

    assert cli(f"whoami {APP}").out.endswith("only keys that begin with svc/; may also read config/\n")
    shown = [cli(f"whoami {APP} -o json").json]
    shown += [row for row in cli("clients -o json").json["clients"] if row["client"] == "app"]
    assert {json.dumps([each["prefixes"], each["read_prefixes"]]) for each in shown} == {'[["svc/"], ["config/"]]'}
    assert {row["via"] for row in shown[1:]} == {"n1", "n1 gateway"}


def test_an_import_into_a_prefix_that_is_only_readable_writes_nothing(cli: Cli, gateway: str) -> None:
    follow(cli, "kv put app/a 1")
    Path("all.jsonl").write_text(cli("kv export").out)
    follow(cli, "kv delete app/a", "tls client app --role reader --write app/ -f c")
    assert cli(f"kv import all.jsonl {APP}").error == "E_DENIED"
    assert cli("kv get app/a").error == "E_NOT_FOUND"


@pytest.mark.parametrize(("rights", "count"), [("--write svc/", 2), ("--read imp/", 300)])
def test_one_advice_is_enough_for_an_import(cli: Cli, gateway: str, rights: str, count: int) -> None:
    Path("keys.jsonl").write_text("".join(json.dumps({"key": f"imp/{n}", "value": ""}) + "\n" for n in range(count)))
    follow(cli, f"tls client app {rights} -f c")
    line = f"kv import keys.jsonl --format jsonl {APP}"
    follow(cli, cli(line).advice[0], line)
    assert cli(f"kv put other 2 {APP}").error == "E_DENIED"


@pytest.mark.parametrize("rights", ["--read config/", "--role reader"])
def test_a_transaction_that_only_reads_needs_no_right_to_write(cli: Cli, gateway: str, rights: str) -> None:
    follow(cli, f"tls client app {rights} -f c", f"kv txn {APP} if config/a = 1 then get config/a")
    assert cli(f"kv txn {APP} if config/a = 1 then get config/a else delete config/a").error == "E_DENIED"
    with Client(cli("context show -o json").json["endpoints"], credentials="c/pki/app") as client:
        done = client.txn(when=[Value("config/a", "2")], otherwise=[Get("config/a")])
    assert (done.held, done.results[0].item.value) == (False, b"1")


def test_the_advice_for_an_older_certificate_keeps_the_rights_of_the_newer_one(cli: Cli, gateway: str) -> None:
    follow(cli, "tls client app --write svc/ -f c")
    shutil.copytree("c/pki/app", "first")
    follow(cli, "tls client app --write svc/ --read config/ --replace -f c")
    shutil.copytree("c/pki/app", "second")
    follow(cli, cli("kv get other --credentials first").advice[0] + " -f c")
    follow(cli, f"kv get other {APP}", f"kv get config/a {APP}", "kv get config/a --credentials second")


@pytest.mark.parametrize("rights", ["--read config/", "--role reader", "--role monitor --read config/ --write svc/"])
def test_the_advice_after_a_denial_is_enough_and_revokes_nothing(cli: Cli, gateway: str, rights: str) -> None:
    follow(cli, f"tls client app {rights} -f c")
    shutil.copytree("c/pki/app", "first")
    for line in (f"kv put {APP} -- '-a b' 1", f"lock jobs --slots 3 {APP} -- true", f"kv incr config/n {APP}"):
        denied = cli(line)
        assert denied.error == "E_DENIED", denied.err
        follow(cli, denied.advice[0], line, f"kv get config/a {APP}")
        assert cli(f"kv put config/a 2 {APP}").error == "E_DENIED"
    assert admits(cli, "first")


def test_a_former_admin_is_refused_when_the_command_returns(cli: Cli, gateway: str) -> None:
    follow(cli, "tls client bob --role admin -f c")
    shutil.copytree("c/pki/bob", "former")
    assert call(gateway, "kv/range", tls_of("former"), key=b"other")["count"] == "1"
    follow(cli, "tls client bob --read config/ --replace -f c --credentials c/pki/bob")
    assert not admits(cli, "former")
    with pytest.raises(ConnectionError):
        call(gateway, "kv/range", tls_of("former"), key=b"other")
    assert cli("kv get config/a --credentials c/pki/bob").code == 0


def test_named_credentials_that_may_not_revoke_change_nothing(cli: Cli, gateway: str) -> None:
    follow(cli, "tls client bob --role writer -f c", "tls client ops --role operator -f c")
    assert cli("tls client bob --read config/ --replace -f c --credentials c/pki/ops").code == 9
    assert cli("kv put other 2 --credentials c/pki/bob").code == 0
