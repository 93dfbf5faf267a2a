"""raftctl tls revoke with real nodes and gateways."""

import shlex
import shutil
import signal
import ssl
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from raftctl.launcher.processes import send_signal
from raftctl.pki.directory import Pki
from raftnode.config.access_file import render_revocations
from raftnode.config.cluster_file import ClusterFile
from raftnode.wire.revocations import REVOCATIONS_MAX, by_serial
from raftnode.wire.tls import Credentials
from tests.raftctl.conftest import Cli, Outcome
from tests.raftctl.pki.clusters import admits, follow, running
from tests.support.printed_commands import commands_in
from tests.support.processes import neighboring_ports
from tests.support.waiting import wait_until


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def one(cli: Cli) -> Iterator[str]:
    with running(cli, "c", 1) as endpoints:
        yield endpoints


@pytest.fixture
def three(cli: Cli) -> Iterator[str]:
    with running(cli, "c", 3) as endpoints:
        yield endpoints


def serial(name: str) -> str:
    return Credentials(f"c/pki/{name}").certificate.serial


def in_file(directory: str = "c") -> frozenset[str]:
    return Pki(f"{directory}/pki").access.revocations


def advised(done: Outcome) -> list[str]:
    return [shlex.join(shown.words) for shown in commands_in(done.err)]


def test_credentials_are_enough_for_a_recent_client_and_the_serial_of_whoami(cli: Cli, three: str) -> None:
    follow(cli, "tls client anna --role reader -f c", "tls client idle --role reader -f c")
    shutil.copytree("c/pki/admin", "admin")
    revoke = f"tls revoke -e {three} --credentials admin"
    assert admits(cli, "c/pki/billing")
    shown = cli("whoami --credentials c/pki/anna").out.split("by certificate ")[1].split()[0]
    for name, which in (("billing", "billing"), ("anna", shown)):
        done = cli(f"{revoke} {which} -o json")
        assert (done.code, done.json["changed"], done.json["file"]) == (0, True, None), done.err
        assert not any(admits(cli, f"c/pki/{name}", endpoint) for endpoint in three.split(","))
        assert not cli(f"{revoke} {which} -o json").json["changed"]
    unknown = cli(f"{revoke} idle")
    assert (unknown.error, admits(cli, "c/pki/idle")) == ("E_NOT_FOUND", True)
    follow(cli, *advised(unknown))
    assert (admits(cli, "c/pki/idle"), in_file()) == (False, set())
    assert cli(f"{revoke} admin").error == "E_REFUSED"
    assert cli(f"{revoke} n2").error == "E_REFUSED"


def test_a_member_that_is_down_is_named_and_gets_it_later(cli: Cli, three: str) -> None:
    follow(cli, "cluster down c --node n3")
    for which in ("n3", serial("n3")):
        assert (cli(f"tls revoke {which}").error, in_file()) == ("E_REFUSED", set())
    done = cli("tls revoke billing --timeout 1s")
    assert (done.error, "may not be in effect on n3 " in done.err) == ("E_NOT_COPIED", True), done.err
    assert (admits(cli, "c/pki/billing"), in_file()) == (False, {"name:billing"})
    follow(cli, "cluster up c")
    wait_until(lambda: not admits(cli, "c/pki/billing", three.split(",")[2]))
    follow(cli, *advised(done))


def test_a_members_certificate_is_revoked_after_its_renewal(cli: Cli, three: str) -> None:
    shutil.copytree("c/pki/n2", "stolen")
    refused = cli("tls revoke n2 -f c")
    assert (refused.error, in_file()) == ("E_REFUSED", set())
    renew, revoke, remove = advised(refused)
    assert remove.endswith("member remove n2")
    follow(cli, renew, revoke)
    assert not admits(cli, "stolen")
    assert cli("tls revoke n2 -f c").error == "E_REFUSED"

    second = serial("n2")
    follow(cli, renew)
    follow(cli, advised(cli("tls revoke n2 -f c"))[-2])
    assert (by_serial(second) in in_file(), by_serial(serial("n2")) in in_file()) == (True, False)
    follow(cli, "wait --health healthy")


def test_no_certificate_is_kept_that_only_the_cluster_has_revoked(cli: Cli, three: str) -> None:
    follow(cli, "tls client anna --role reader -f c", "tls client boss --role admin -f c")
    shutil.copytree("c/pki/boss", "boss")
    elsewhere = f"-e {three} --credentials boss"
    follow(cli, f"member remove n3 --yes --keep-certificate {elsewhere}", "cluster down c --node n3")
    for which in ("n3", f"{serial('anna')} --unknown", "billing --unknown", "admin"):
        follow(cli, f"tls revoke {which} {elsewhere}")
    assert in_file() == set()
    assert "left out, because they were revoked: admin, anna, billing, n3" in cli("tls renew --all --dry-run -f c").err
    for line in ("client billing --role reader", "renew billing", "token billing --role reader --file token"):
        assert cli(f"tls {line} -f c").error == "E_REVOKED"
    for name, line in (("n3", "node n3"), ("anna", "client anna --role reader")):
        before, done = serial(name), cli(f"tls {line} -f c")
        assert (done.code, serial(name) != before, "on purpose" in done.err) == (0, True, True), done.err
    assert admits(cli, "c/pki/anna")


def test_own_credentials_need_another_admin(cli: Cli, one: str) -> None:
    for which in ("admin -f c", "admin", f"{serial('admin')} -f c", "admin -f c --dry-run"):
        refused = cli(f"tls revoke {which}")
        assert (refused.error, in_file()) == ("E_REFUSED", set())
    follow(cli, *advised(cli("tls revoke admin -f c")))
    assert (admits(cli, "c/pki/admin"), admits(cli, "c/pki/admin2")) == (False, True)
    again = cli("tls revoke admin -f c")
    assert again.out == "changed: false  admin is revoked\n"
    follow(cli, *advised(again), "status")


def test_one_of_two_tokens_ends(cli: Cli, one: str, monkeypatch: pytest.MonkeyPatch) -> None:
    follow(cli, "tls token ci --role reader -f c", "tls token ci --role reader --file second --install -f c")
    shown = cli("whoami --credentials c/pki/ci").out.split("by token ")[1].split()[0]
    follow(cli, f"tls revoke {shown} -f c")
    assert not admits(cli, "c/pki/ci")
    states = {each["serial"]: each["state"] for each in cli("tls status --pki c/pki -o json").json["certificates"]}
    assert [each for each, state in states.items() if state == "revoked"] == [shown]
    shutil.copy("second", "c/pki/ci/token")
    assert admits(cli, "c/pki/ci")


def test_revocations_in_files_are_shared_except_that_of_a_member(cli: Cli, one: str) -> None:
    follow(
        cli, "tls client anna --role reader -f c", "tls revoke billing --offline -f c", "tls revoke n1 --offline -f c"
    )
    assert admits(cli, "c/pki/billing")
    follow(cli, "tls revoke anna -f c", "tls revoke --from-file -f c --dry-run")
    assert (admits(cli, "c/pki/billing"), admits(cli, "c/pki/anna")) == (True, False)
    done = cli("tls revoke --from-file -f c")
    assert (done.code, admits(cli, "c/pki/billing"), admits(cli, "c/data/n1/tls")) == (0, False, True)
    follow(cli, *advised(done))
    assert cli("tls revoke --from-file -f c -o json").json["skipped"] == []

    Path("c/data/n1/tls/access.toml").write_text(render_revocations(["name:local", "serial:1A"]))
    send_signal("c/data/n1", signal.SIGHUP)
    wait_until(lambda: "tls revoke --from-file" in cli("status").err)
    follow(cli, "tls revoke --from-file")
    assert {"name:local", "serial:1A"} <= in_file()


def test_a_typo_revokes_nothing(cli: Cli, one: str) -> None:
    right = serial("billing")
    wrong = right[:9] + ("0" if right[9] != "0" else "1") + right[10:]
    for which in ("biling", "Billing", "db01", right[:8], right[:-1], right[2:], wrong, "N1 --unknown"):
        assert cli(f"tls revoke {which} -f c").error == "E_NOT_FOUND", which
    assert cli("tls revoke n1-gateway --unknown -f c").error == "E_NOT_FOUND"
    for which in ("", "a b", right[:4] + "..!", "client/billing"):
        assert cli("tls revoke --unknown -f c", which).error == "E_USAGE", which
    assert in_file() == set()


def test_a_full_list_refuses_and_leaves_the_file_as_it_was(cli: Cli, one: str) -> None:
    Pki("c/pki").add_revocations(f"name:old{number}" for number in range(REVOCATIONS_MAX - 1))
    follow(cli, "tls revoke --from-file -f c", "tls revoke last --unknown -f c")
    refused = cli("tls revoke billing -f c")
    assert (refused.error, "name:billing" in in_file()) == ("E_REFUSED", False)
    assert "--offline" in refused.err


def test_a_drill_never_revokes_in_production(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every drill has production's name, and production's context is current."""
    with running(cli, "other", 1) as other, running(cli, "c", 1) as production:
        shutil.copytree("c/pki", "copy/pki")
        text, file = Path("other/cluster.toml").read_text(), ClusterFile.load(Path("other/cluster.toml"))
        without_id = text.replace(f'id = "{file.given_id}"\n', "")
        admin = f"-e {production} --credentials c/pki/admin"
        for changed in (text, without_id, text.replace('"demo"', '"drill"')):
            Path("copy/cluster.toml").write_text(changed)
            for options in ("-f copy", "--pki copy/pki"):
                assert cli(f"tls revoke billing {options}").code != 0
                for target in (admin, "--context demo"):
                    assert cli(f"tls revoke billing {options} {target}").error == "E_WRONG_CLUSTER"
                with monkeypatch.context() as patched:
                    patched.setenv("RAFTCTL_ENDPOINTS", production)
                    assert cli(f"tls revoke billing {options}").error == "E_WRONG_CLUSTER"
        shutil.copytree("other/pki", "lone/ca")
        assert cli("tls revoke billing --pki lone/ca").error == "E_WRONG_CLUSTER"
        shutil.rmtree("copy/pki")
        assert cli(f"tls revoke billing --unknown -f copy {admin}").error == "E_WRONG_CLUSTER"
        with monkeypatch.context() as patched:
            patched.chdir("c")
            assert cli("tls revoke billing -f dril").error == "E_USAGE"
        follow(cli, "tls revoke billing -f other")
        assert (admits(cli, "other/pki/billing", other), admits(cli, "c/pki/billing"), in_file()) == (
            False,
            True,
            set(),
        )


def test_without_a_node_only_offline_writes_the_file(cli: Cli, one: str) -> None:
    follow(cli, "cluster down c")
    done = cli("tls revoke billing -f c")
    assert (done.code, "nothing was revoked" in done.err, in_file()) == (4, True, set())
    offline = cli(advised(done)[-1])
    assert (offline.code, "nothing is in effect yet" in offline.err, in_file()) == (0, True, {"name:billing"})
    shutil.copy("c/pki/access.toml", "c/data/n1/tls")
    follow(cli, "cluster up c")
    assert not admits(cli, "c/pki/billing")
    follow(cli, *advised(offline))


def test_a_frozen_gateway_counts_and_a_stopped_one_does_not(cli: Cli) -> None:
    with running(cli, "c", 1, gateways=True):
        done = cli("tls revoke billing -f c -o json")
        assert [(each["name"], each["in_effect"]) for each in done.json["gateways"]] == [("n1-gateway", True)], done.err
        send_signal("c/gateways/n1", signal.SIGSTOP)
        try:
            done = cli("tls revoke anna --unknown -f c --timeout 1s")
        finally:
            send_signal("c/gateways/n1", signal.SIGCONT)
        assert (done.error, "may not be in effect on n1-gateway " in done.err) == ("E_NOT_COPIED", True), done.err
        wait_until(lambda: cli(advised(done)[-1]).code == 0)

        before = serial("n1-gateway")
        done = cli("tls revoke n1-gateway -f c")
        assert done.code == 0, done.err
        assert cli("tls revoke carl --unknown -f c --timeout 1s").error == "E_NOT_COPIED"
        follow(cli, *advised(done), "tls revoke carl -f c")
        assert serial("n1-gateway") != before

        send_signal("c/gateways/n1", signal.SIGKILL)
        done = cli("tls revoke dora --unknown -f c -o json")
        assert (done.code, done.json["gateways"]) == (0, []), done.err


def test_the_advice_of_status_shares_a_revocation_that_is_only_in_the_file(cli: Cli, one: str) -> None:
    follow(cli, "tls revoke billing --offline -f c")
    follow(cli, "bundle create b.zip")
    assert cli("status --bundle b.zip").code == cli("status").code
    follow(cli, *advised(cli("status")))
    assert (admits(cli, "c/pki/billing"), advised(cli("status"))) == (False, [])
    assert [node["revocations"] for node in cli("tls status -o json").json["nodes"]] == [1]


def test_the_optional_mode_gets_a_warning_and_needs_credentials(cli: Cli, one: str) -> None:
    Path("c/data/n1/node.toml").write_text('[tls]\nmode = "optional"\n')
    follow(cli, "cluster down c", "cluster up c")
    done = cli("tls revoke billing")
    assert (done.code, "callers without TLS are admitted by n1" in done.err) == (0, True), done.err
    Path("contexts.toml").unlink()
    assert cli(f"tls revoke admin --unknown -e {one}").error == "E_USAGE"


def test_the_record_of_a_deployment_names_its_cluster(cli: Cli, one: str) -> None:
    shutil.copytree("c/pki", "drill/pki")
    Path("drill/deployed").mkdir()
    Path("drill/deployed/state.json").write_text('{"cluster_id": "beef"}')
    assert cli("tls revoke billing --pki drill/pki").error == "E_WRONG_CLUSTER"
    done = cli("tls revoke billing --unknown --credentials drill/pki/admin")
    assert (done.code, admits(cli, "c/pki/billing"), in_file("drill")) == (0, False, set()), done.err


def test_the_last_resort_ends_a_wrong_revocation(cli: Cli, one: str) -> None:
    follow(cli, "tls client anna --role reader -f c", "tls revoke billing", "tls revoke anna", "cluster down c")
    Path("c/data/n1/revoked.json").unlink()
    Path("c/pki/access.toml").write_text(render_revocations(["name:anna"]))
    follow(cli, "cluster up c", "tls revoke --from-file")
    assert (admits(cli, "c/pki/billing"), admits(cli, "c/pki/anna")) == (True, False)


def test_the_revocations_of_the_current_context_do_not_bind_another_clusters_ca(cli: Cli, one: str) -> None:
    follow(cli, "tls revoke billing -f c", "tls init --name other --pki other")
    follow(cli, "tls client billing --role reader --pki other")
    assert cli("tls client billing --role reader -f c").error == "E_REVOKED"


@pytest.mark.parametrize("is_inside", [False, True], ids=["-f drill", "in its directory"])
def test_the_advice_for_a_stopped_drill_leaves_the_ca_of_the_credentials_alone(cli, monkeypatch, tmp_path, is_inside):
    follow(cli, f"cluster init c --tls --nodes 1 --base-port {neighboring_ports(1)}", "tls client v --role reader -f c")
    shutil.copytree("c", "drill")
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", str(tmp_path / "c/pki/admin"))
    monkeypatch.chdir("drill" if is_inside else ".")
    for options in ("--dry-run", "", "--offline"):
        done = cli(f"tls revoke v --timeout 1s {options}" + " -f drill" * (not is_inside))
        advice = [line for line in advised(done) if "tls revoke" in line]
        assert advice
        assert str(tmp_path / "c/pki") not in " ".join(advice)


def test_status_and_doctor_advise_a_new_certificate_for_a_revoked_gateway(cli: Cli) -> None:
    with running(cli, "c", 1, gateways=True):
        follow(cli, "tls revoke n1-gateway -f c")
        wait_until(lambda: "the nodes refuse its certificate" in cli("status").err)
        status = cli("status")
        assert "other revocations" not in status.err
        assert "raftctl tls renew n1-gateway" in cli("doctor").out
        follow(cli, *advised(status))
        wait_until(lambda: "1/1 gateway up" in cli("status").out)


def test_a_node_that_removes_itself_blames_no_gateway_and_vouches_for_nobody(cli: Cli) -> None:
    with running(cli, "c", 3, gateways=True) as endpoints:
        done = cli("member remove n3 --yes --credentials c/data/n3/tls")
        assert (done.code, "keeps spreading" in done.err) == (0, False), done.err
        wait_until(lambda: "node.removed" in cli("events list --data-dir c/data/n3").out)
        removed_first = ",".join(reversed(endpoints.split(",")))
        asked = cli(f"whoami --credentials c/pki/n3-gateway -e {removed_first} --timeout 5s")
        assert (asked.out, "the certificate of n3-gateway was revoked" in asked.err) == ("", True)


def test_the_local_commands_use_another_admin_after_a_revocation_without_pki(cli: Cli, one: str) -> None:
    follow(cli, "tls client boss --role admin -f c")
    shutil.copytree("c/pki/boss", "boss")
    follow(cli, f"tls revoke admin -e {one} --credentials boss", "cluster restart c --yes", "cluster down c")
    follow(cli, "cluster up c")
    assert in_file() == set()


def test_a_narrowing_ends_a_colleagues_renewal_that_only_a_gateway_has_seen(cli: Cli) -> None:
    with running(cli, "c", 1, gateways=True):
        shutil.copytree("c/pki", "copy/pki")
        follow(cli, "tls renew billing --pki copy/pki")
        context = ssl.create_default_context(cafile="c/pki/ca.crt")
        context.load_cert_chain("copy/pki/billing/client.crt", "copy/pki/billing/client.key")
        url = urlsplit(Path("c/gateways/n1/url").read_text().strip())
        with closing(HTTPSConnection(url.hostname, url.port, context=context)) as connection:
            connection.request("POST", "/v3/kv/range", '{"key": "aw=="}')
            assert connection.getresponse().status == 200
            done = cli("tls client billing --read public/ --replace -f c -o json").json
        ended = {each["serial"]: each["connections"] for each in done["credentials"]}
        assert ended[Credentials("copy/pki/billing").certificate.serial] == 1
        assert not admits(cli, "copy/pki/billing")
