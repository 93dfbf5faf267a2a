"""What a removal revokes, and what it says, on scripted nodes."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.pki.directory import Pki
from raftnode.wire import client as wire
from raftnode.wire.codes import Refusal
from raftnode.wire.revocations import ShownCertificates, key_and_value
from tests.raftctl.launcher.scripted_demo import FILE, ScriptedDemo, Typed

REMOVALS = ["member remove n4", "cluster remove demo n4", "cluster apply demo"]


@pytest.fixture
def demo(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("raftctl.members.revocation.OTHERS_S", 0.0)
    monkeypatch.setattr("raftctl.members.revocation.REVOKE_S", 0.0)
    with ScriptedDemo(monkeypatch, tls=True) as demo:
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", demo.nodes.endpoints)
        monkeypatch.setenv("RAFTCTL_CREDENTIALS", "demo/pki/admin")
        yield demo


def serial(name):
    return Pki("demo/pki").current[name].serial


def revoked(demo):
    return {key_and_value(each)[1] for each in demo.nodes.shared}


def delete_n4_from_the_file():
    FILE.write_text(FILE.read_text().rpartition("[[node]]")[0])


def without_pki(monkeypatch):
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", shutil.copytree("demo/pki/admin", "admin"))


def refuse_additions(demo, refusal):
    demo.nodes.interfere = lambda _, request: refusal if isinstance(request, wire.AddRevocations) else None


@pytest.mark.parametrize("line", REMOVALS)
def test_the_question_and_the_dry_run_say_it_and_only_a_yes_revokes(cli, demo, monkeypatch, line):
    delete_n4_from_the_file()
    assert "revoke" in cli(f"{line} --dry-run").out
    monkeypatch.setattr("sys.stdin", Typed("n\ny\n"))
    declined = cli(line)
    assert "and revoke the certificates of n4 and its gateway" in " ".join(declined.err.split())
    assert (declined.code, revoked(demo), Pki("demo/pki").access.digest) == (2, set(), "")
    assert (cli(line).code, revoked(demo)) == (0, {serial("n4")})
    assert Pki("demo/pki").access.revoked_serials == {serial("n4")}


def test_the_pki_adds_the_certificates_that_no_node_has_seen(cli, demo):
    shown = serial("n4")
    assert (cli("tls renew n4 -f demo").code, cli("tls gateway n4 -f demo").code) == (0, 0)
    done = cli("member remove n4 --yes -o json").json
    assert set(done["revoked"]) == revoked(demo) == {shown, serial("n4"), serial("n4-gateway")}


def test_the_pki_of_a_cluster_with_another_id_is_left_alone(cli, demo):
    """A restored copy has the CA and the certificates of the original."""
    FILE.write_text(FILE.read_text().replace(demo.id, "original"))
    assert (cli("member remove n4 --yes").code, revoked(demo)) == (0, {serial("n4")})
    assert not Path("demo/pki/access.toml").exists()


@pytest.mark.parametrize("line", ["member remove n4", "member remove 4 --if-exists", "cluster apply demo"])
def test_repeating_finishes_it_once_and_spares_a_later_certificate(cli, demo, line):
    delete_n4_from_the_file()
    demo.remove_by_hand(4)
    old = serial("n4")
    assert (cli(line).code, cli(f"{line} --dry-run -o json").json["would_change"], revoked(demo)) == (2, True, set())
    assert (cli(f"{line} --yes -o json").json["changed"], revoked(demo)) == (True, {old})
    assert cli("tls renew n4 --pki demo/pki").code == 0
    again = cli(f"{line} --yes")
    assert ("changed: true" in again.out, again.code, revoked(demo)) == (False, 3 * line.endswith("n4"), {old})


def test_a_kept_certificate_is_revoked_by_the_advised_command(cli, demo):
    kept = cli("member remove n4 --yes --keep-certificate")
    assert cli("member remove n4 --yes --keep-certificate --if-exists").code == 0
    assert (cli("cluster apply demo --yes").error, revoked(demo)) == ("E_NOT_JOINED", set())
    assert (cli(kept.advice[-1]).code, revoked(demo)) == (0, {serial("n4")})


def test_a_replacement_revokes_the_certificate_of_the_member_that_leaves(cli, demo):
    demo.nodes.members[3] = replace(demo.nodes.members[3], kind="learner")
    old = serial("n3")
    assert cli("member replace n3 n4 --yes -o json").json["revoked"] == [old]
    assert (demo.members(), revoked(demo)) == (["n1", "n2", "n4"], {old})


def test_a_replacement_keeps_it_on_request_also_when_repeated(cli, demo):
    demo.nodes.members[3] = replace(demo.nodes.members[3], kind="learner")
    for _ in range(2):
        assert cli("member replace n3 n4 --yes --keep-certificate").code == 0
    assert (demo.members(), revoked(demo)) == (["n1", "n2", "n4"], set())


def test_apply_and_its_plan_keep_the_certificate_of_a_name_that_the_file_still_has(cli, demo):
    FILE.write_text(FILE.read_text().rstrip() + '\nkind = "observer"\n')
    assert "member remove n4 --yes --keep-certificate" in cli("cluster plan demo").out
    assert cli("cluster apply demo --yes").error == "E_NOT_JOINED"
    assert (demo.members(), revoked(demo)) == (["n1", "n2", "n3"], set())


@pytest.mark.parametrize(("now", "is_revoked"), [((), False), (("AA",), False), (("BB",), True)])
def test_a_name_that_is_back_loses_only_a_certificate_that_it_is_known_not_to_use(cli, demo, now, is_revoked):
    demo.nodes.shown[9] = ShownCertificates(9, "n4", ("AA",), ("CC",))
    demo.nodes.shown[4] = replace(demo.nodes.shown[4], node=now)
    assert cli("member remove 9 --yes --if-exists").code == 0
    assert (revoked(demo), len(demo.members())) == ({"AA"} if is_revoked else set(), 4)


def test_a_certificate_that_another_members_gateway_uses_is_spared(cli, demo):
    for number in (1, 4):
        demo.nodes.shown[number] = replace(demo.nodes.shown[number], gateway=("CC",))
    assert (cli("member remove n4 --yes").code, revoked(demo)) == (0, {serial("n4")})


def test_without_a_majority_the_exit_code_is_7_and_the_advice_finishes_it(cli, demo):
    demo.nodes.unsaved = {2, 3}
    failed = cli("member remove n4 --yes --timeout 1s")
    assert (failed.code, "n2 cannot save it: the disk is full" in failed.err) == (7, True), failed.err
    demo.nodes.unsaved = {3}
    assert cli(failed.advice[-1] + " --if-exists").code == 0


def test_a_full_list_is_exit_code_7_with_the_nodes_reason(cli, demo):
    refuse_additions(demo, wire.Failed(0, wire.ErrorCode.REFUSED, "the list is full", reason_code=Refusal.LIST_FULL))
    failed = cli("member remove n4 --yes")
    assert (failed.code, "the list is full" in failed.err, demo.members()) == (7, True, ["n1", "n2", "n3"])
    refuse_additions(demo, None)
    assert (cli(failed.advice[-1]).code, revoked(demo)) == (0, {serial("n4")})


def test_a_certificate_that_no_node_has_seen_gets_the_command_for_the_ca(cli, demo, monkeypatch):
    without_pki(monkeypatch)
    del demo.nodes.shown[4]
    done = cli("member remove n4 --yes")
    assert (done.code, "no node has seen a certificate of n4" in done.err) == (0, True)
    assert done.advice == ["tls revoke n4"]
