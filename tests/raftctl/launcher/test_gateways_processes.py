"""raftctl with a real node and the gateway that `cluster up --gateway` starts."""

import http.client
import json
import shlex
import shutil
import signal
import ssl
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftctl.launcher.processes import lock_held, send_signal
from raftnode.client import Client
from raftnode.wire.gateway import GATEWAY, member_key
from tests.raftctl.conftest import Cli
from tests.support.printed_commands import commands_in
from tests.support.processes import free_ports
from tests.support.waiting import wait_until


@pytest.fixture
def ports(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[list[int]]:
    """The ports of the node and its gateway, which run with TLS in the working directory."""
    node, gateway = ports = free_ports(2)
    assert cli(f"cluster init --tls --nodes 1 --base-port {node}", str(tmp_path / "c")).code == 0
    monkeypatch.chdir(tmp_path / "c")
    try:
        done = cli(f"cluster up --gateway --gateway-port {gateway}")
        assert (done.code, f"ETCDCTL_ENDPOINTS=https://127.0.0.1:{gateway} " in done.err) == (0, True), done.err
        yield ports
    finally:
        assert cli("cluster down").code == 0
    assert not lock_held("gateways/n1")


def post(port: int, client: str, path: str, body: object) -> tuple[int, Any]:
    tls = ssl.create_default_context(cafile=f"pki/{client}/ca.crt")
    tls.load_cert_chain(f"pki/{client}/client.crt", f"pki/{client}/client.key")
    with closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=30, context=tls)) as connection:
        connection.request("POST", f"/v3/{path}", json.dumps(body))
        response = connection.getresponse()
        return response.status, json.load(response)


def test_a_revocation_holds_only_when_the_gateway_has_it(cli: Cli, ports: list[int]) -> None:
    assert cli("tls client app --role reader").code == 0
    assert post(ports[1], "app", "kv/range", {"key": "YQ=="})[0] == 200
    send_signal("gateways/n1", signal.SIGSTOP)
    try:
        done = cli("tls revoke app --timeout 1s")
        assert (done.error, "in effect on n1-gateway " in done.err) == ("E_NOT_COPIED", True), done.err
    finally:
        send_signal("gateways/n1", signal.SIGCONT)
    done = cli("tls revoke app")
    assert (done.code, "in effect on n1 and n1-gateway" in done.err) == (0, True), done.err
    with pytest.raises(OSError):
        post(ports[1], "app", "kv/range", {"key": "YQ=="})


def gateway_findings(cli: Cli, options: str = "") -> list[tuple[str, str]]:
    found = cli(f"doctor -o json {options}").json["findings"]
    return [(each["code"], each["severity"]) for each in found if each["code"].startswith(("gateway.", "client."))]


def test_a_stopped_gateway_is_reported_until_it_is_forgotten(cli: Cli, ports: list[int]) -> None:
    """A monitor sees it, although it cannot read keys. The nodes stay healthy."""
    assert cli("tls client nagios --role monitor").code == 0
    wait_until(lambda: [each["state"] for each in cli("status -o json").json["gateways"]] == ["healthy"])
    assert cli("member forget-gateway n1").error == "E_REFUSED"
    send_signal("gateways/n1", signal.SIGSTOP)
    try:
        assert gateway_findings(cli) == [("gateway.unreachable", "warning")]
    finally:
        send_signal("gateways/n1", signal.SIGKILL)
    wait_until(lambda: gateway_findings(cli, "--credentials pki/nagios") == [("gateway.down", "critical")])
    assert cli("status").advice == ["member forget-gateway n1"]
    assert [cli(line).code for line in ("cluster health", "cluster health --check", "doctor --check")] == [0, 0, 2]
    assert cli("member forget-gateway n1 --dry-run -o json").json["would_change"]
    assert [cli("member forget-gateway n1 -o json").json["changed"] for _ in range(2)] == [True, False]
    assert (gateway_findings(cli), cli("status -o json").json["gateways"]) == ([], [])


def test_the_gateway_of_a_removed_node_is_reported_while_it_runs(cli: Cli, ports: list[int]) -> None:
    """A node that joined again with a new id has the URL of its former self. Invalid keys are ignored."""
    with Client(f"127.0.0.1:{ports[0]}", credentials="pki/admin") as client:
        client.put(member_key(7), f"https://127.0.0.1:{ports[1]}")
        client.put(member_key(8), b"http://[\xff")
        client.put(GATEWAY + b"9" * 30, "http://[")
        assert gateway_findings(cli) == []
        client.put(member_key(7), f"https://127.0.0.1:{ports[1]}/")
    assert gateway_findings(cli) == [("gateway.removed", "warning")]
    send_signal("gateways/n1", signal.SIGKILL)
    wait_until(lambda: gateway_findings(cli) == [("gateway.down", "critical")])


def test_a_client_of_a_gateway_is_reported_before_its_token_expires(cli: Cli, ports: list[int]) -> None:
    assert cli("tls token app --role reader --days 2 --file app.token").code == 0
    login = {"name": "app", "password": Path("app.token").read_text().strip()}
    shutil.copy("pki/access.toml", "pki/n1-gateway")
    wait_until(lambda: post(ports[1], "admin", "auth/authenticate", login)[0] == 200)
    assert gateway_findings(cli) == [("client.token-ends", "warning")]
    (revoke,) = (shown.words for shown in commands_in(cli("doctor").out) if "revoke" in shown.words)
    assert cli(shlex.join(revoke)).code == 0
    wait_until(lambda: gateway_findings(cli) == [])


def test_a_gateway_that_missed_a_token_is_reported_and_still_up(cli: Cli, ports: list[int]) -> None:
    """A monitor lacks the CA's copy, and compares the gateway with the nodes."""
    for line in ("tls client nagios --role monitor", "tls token app --role reader --install"):
        assert cli(line).code == 0
    shutil.copytree("pki/nagios", "nagios")
    own = Path("pki/n1-gateway/access.toml")
    own.write_text("# from an older image\n")
    differs = [("gateway.access-differs", "warning")]
    wait_until(lambda: gateway_findings(cli) == differs)
    assert gateway_findings(cli, "--credentials nagios") == differs
    for line in ("status", "tls status"):
        assert "tls gateway n1" in cli(line).advice[-1]
    (gateway,) = cli("tls status -o json").json["gateways"]
    assert (gateway["state"], gateway["access_differs"]) == ("healthy", True)

    shutil.copy("pki/access.toml", own)
    wait_until(lambda: gateway_findings(cli) == [])
    assert gateway_findings(cli, "--credentials nagios") == []
    send_signal("gateways/n1", signal.SIGKILL)
    wait_until(lambda: "cannot compare the access.toml of the gateway of n1" in cli("tls status").err)
