"""What the argument of `tls revoke` matches, and what the command reports and writes, on scripted nodes."""

import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.pki.directory import Pki
from raftnode.wire import client as wire
from raftnode.wire.identity import CLIENT, Caller, Identity
from raftnode.wire.revocations import ConnectedGateway, ShownCertificates, by_name, by_serial
from tests.raftctl.data_dirs import tree
from tests.raftctl.launcher.scripted_demo import ScriptedDemo
from tests.support.fake_node import HANG_UP


@pytest.fixture
def demo(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with ScriptedDemo(monkeypatch, tls=True) as demo:
        yield demo


def connect_gateway(demo, revocation, is_current):
    """Let all nodes have this revocation, and report a gateway."""
    gateway = ConnectedGateway("n1-gateway", "0.14.0", is_current)
    known = wire.Revocations(0, [revocation], stored_by=[1, 2, 3, 4], gateways=[gateway])
    asked = wire.GetRevocations | wire.AddRevocations
    demo.nodes.interfere = lambda _, request: known if isinstance(request, asked) else None


@pytest.mark.parametrize(("is_current", "code"), [(True, 0), (False, 7)])
def test_the_json_says_where_the_revocation_is_in_effect(cli, demo, is_current, code):
    connect_gateway(demo, by_name("billing"), is_current)
    done = cli("tls revoke billing -f demo --timeout 1s -o json")
    assert done.code == code, done.err
    report = done.lines[0]
    assert {node["name"]: node["in_effect"] for node in report["nodes"]} == dict.fromkeys(demo.members(), True)
    reason = None if is_current else "has not confirmed it"
    assert report["gateways"] == [{"name": "n1-gateway", "in_effect": is_current, "reason": reason}]


def test_narrowing_a_client_says_the_same_of_its_older_certificate(cli, demo):
    assert cli("tls client bob --role writer -f demo").code == 0
    connect_gateway(demo, by_serial(Pki("demo/pki").current["bob"].serial), is_current=True)
    report = cli("tls client bob --read public/ --replace -f demo -o json").json
    assert report["gateways"] == [{"name": "n1-gateway", "in_effect": True, "reason": None}]


def issued(name, role="reader"):
    """Return the serial number of a new certificate, whatever its name is."""
    pki = Pki("demo/pki")
    return pki.issue(Identity("demo", CLIENT, name, (role,)), 90, pki.signer).serial


def seen(demo, name, serial, by="certificate", node=2):
    """Let a client connect to a node. Return its row."""
    caller = Caller(Identity("demo", CLIENT, name, ("writer",)), by, serial)
    return demo.nodes.traffic[node].join(caller, b"", b"", "10.0.0.31")


def in_file():
    return Pki("demo/pki").access.revocations


def test_only_from_file_shares_the_files_other_revocations_and_not_that_of_a_member(cli, demo):
    pki, anna = Pki("demo/pki"), issued("anna")
    serial = pki.current["n2"].serial
    pki.add_revocations({by_name("anna"), by_serial(serial)})
    assert cli("tls revoke billing --unknown -f demo").code == 0
    dry = cli("tls revoke --from-file -f demo --dry-run")
    assert (f"would revoke anna\n  certificate {anna} " in dry.out, demo.nodes.shared) == (True, {by_name("billing")})
    assert dry.advice[-1].startswith("tls renew n2 --install")
    report = cli("tls revoke --from-file -f demo -o json").json
    assert (report["revoked"], report["skipped"]) == ([{"name": "anna"}], [{"serial": serial, "holder": "n2"}])
    assert demo.nodes.shared == {by_name("anna"), by_name("billing")}
    assert cli("tls revoke --from-file -f demo").out == "changed: false  nothing is left to share\n"


@pytest.mark.parametrize("words", ["", "a --from-file", "--from-file --offline", "--from-file --unknown"])
def test_it_needs_either_an_argument_or_from_file(cli, demo, words):
    assert cli(f"tls revoke {words} -f demo").error == "E_USAGE"


@pytest.mark.parametrize("line", ["tls revoke billing -f demo", "member remove n4 --yes -e {} --credentials {}"])
def test_the_file_gets_the_members_list_and_loses_nothing(cli, demo, line):
    issued("billing")
    assert cli("tls token ci --role reader -f demo").code == 0
    Pki("demo/pki").add_revocations({by_name("offline")})
    before = Path("demo/pki/access.toml").read_text()
    demo.nodes.shared.add(by_name("by-a-colleague"))
    assert cli(line.format(demo.address(1), "demo/pki/admin")).code == 0
    assert (len(demo.nodes.shared), in_file()) == (2, {*demo.nodes.shared, by_name("offline")})
    assert Path("demo/pki/access.toml").read_text().startswith(before)


def test_a_file_that_cannot_be_written_does_not_prevent_the_revocation(cli, demo):
    issued("billing")
    Path("demo/pki/access.toml").write_text('revoked = [{name = "old"}]')
    done = cli("tls revoke billing -f demo")
    assert (done.code, demo.nodes.shared, "may lack the revocation" in done.err) == (0, {by_name("billing")}, True)


SPELLINGS = {
    "openssl -serial": lambda number: f"serial={number:040X}",
    "openssl -text": lambda number: number.to_bytes(20).hex(":"),
    "0x": hex,
    "cfssl": str,
    "step": lambda number: f"{number} ({number:#x})",
    "a line of a file": lambda number: f"{number:X}\r\n",
}


@pytest.mark.parametrize("source", ["pki", "recent clients"])
@pytest.mark.parametrize("spell", SPELLINGS.values(), ids=SPELLINGS)
def test_a_known_serial_number_matches_as_other_programs_print_it(cli, demo, spell, source):
    serial = issued("billing") if source == "pki" else seen(demo, "billing", "0A" * 20).serial
    done = cli("tls revoke -f demo", spell(int(serial, 16)))
    assert (done.code, demo.nodes.shared) == (0, {by_serial(serial)}), done.err
    assert done.out.startswith(f"changed: true  {serial} is revoked\n  certificate {serial} (")


@pytest.fixture
def token(cli, demo):
    """The secret and the entry of the token ci."""
    assert cli("tls token ci --role writer -f demo").code == 0
    return Path("demo/pki/ci/token").read_text().strip(), Pki("demo/pki").access.tokens[0]


@pytest.mark.parametrize("source", ["pki", "recent clients"])
@pytest.mark.parametrize("by_secret", [False, True])
def test_a_known_token_matches_by_its_hash_and_by_its_secret(cli, demo, token, by_secret, source):
    secret, entry = token
    if source == "recent clients":
        Path("demo/pki/access.toml").unlink()
        seen(demo, "ci", entry.serial, "token")
    done = cli("tls revoke -f demo", secret if by_secret else entry.sha256.upper())
    assert (done.code, demo.nodes.shared, in_file()) == (0, {by_serial(entry.serial)}, {by_serial(entry.serial)})


@pytest.mark.long
@pytest.mark.parametrize("is_known", [False, True])
@pytest.mark.parametrize(
    "case", ["", "--unknown", "--offline", "--dry-run", "-o json", "silent", "unconfirmed", "lone"]
)
def test_a_secret_is_never_printed_stored_or_sent(cli, demo, token, case, is_known):
    secret, sent = token[0] if is_known else "A" + token[0][:0:-1], []
    shutil.rmtree("demo/pki/ci")
    shutil.copytree("demo/pki", "lone/pki")
    demo.nodes.interfere = lambda _, request: HANG_UP if case == "silent" else sent.append(request)
    demo.nodes.unsaved = {3} if case == "unconfirmed" else set()
    options = {"silent": "--timeout 500ms", "unconfirmed": "--timeout 2s"}.get(case, case)
    done = cli("tls revoke " + ("--pki lone/pki" if case == "lone" else f"-f demo {options}"), secret)
    assert secret.lower() not in f"{done.out} {done.err} {sent} {tree(Path())}".lower()
    assert is_known or (done.code, demo.nodes.shared, in_file()) == (
        {"silent": 4, "lone": 2}.get(case, 3),
        set(),
        set(),
    )


@pytest.mark.parametrize("pasted", ["{}.", "Bearer {}", "'{}'", "x{}"])
def test_a_secret_that_is_pasted_with_more_still_matches(cli, demo, token, pasted):
    done = cli("tls revoke --unknown -f demo", pasted.format(token[0]))
    assert (demo.nodes.shared, token[0] in done.out + done.err) == ({by_serial(token[1].serial)}, False)


@pytest.mark.parametrize(
    "words", ["{:.32}", "{}. --unknown", "-B{:.41}", "--{:.41}", "-o{:.41}", "ci {}", "{} --ofline"]
)
def test_no_mistake_prints_what_may_be_a_secret(cli, demo, words):
    secret = "Xq7_" + "aZ3" * 13
    done = cli(f"tls revoke -f demo {words.format(secret)}")
    assert (done.code in (2, 3), secret[:20] in done.err, demo.nodes.shared) == (True, False, set())


def test_offline_warns_of_the_last_admin_which_still_revokes_others(cli, demo):
    issued("billing")
    assert "no valid admin" not in cli("tls revoke billing --offline -f demo").err
    done = cli("tls revoke admin --offline -f demo")
    assert (cli("tls revoke billing -f demo").code, demo.nodes.shared) == (0, {by_name("billing")})
    assert (cli(done.advice[0]).code, Pki("demo/pki").admins) == (0, ["admin2"])


def test_the_commands_that_copy_the_file_warn_if_it_locks_out_a_member(cli, demo):
    assert cli("tls revoke n1 --offline -f demo").code == 0
    for line in ("token ci --role reader", "node n2"):
        assert "warning: this access.toml locks out n1" in cli(f"tls {line} -f demo").err
    for line in ("init --rotate trust", "renew n1 n2"):
        assert "locks out" not in cli(f"tls {line} -f demo").err


def test_a_member_is_refused_by_its_name_and_by_its_present_certificate(cli, demo):
    for which in ("n2", demo.nodes.shown[2].node[-1]):
        assert (cli(f"tls revoke {which} -f demo").error, demo.nodes.shared) == ("E_REFUSED", set())


def test_the_gateway_of_a_former_member_loses_its_certificates_and_keeps_its_name(cli, demo):
    demo.nodes.shown[9] = ShownCertificates(9, "n9", ("A1",), ("B1", "B2"))
    assert (cli("tls revoke n9-gateway -f demo").code, demo.nodes.shared) == (0, {"serial:B1", "serial:B2"})


def test_a_name_with_the_form_of_a_secret_is_revoked_if_it_is_known(cli, demo):
    issued(name := "x" * 43)
    assert (cli(f"tls revoke {name} -f demo").code, demo.nodes.shared) == (0, {by_name(name)})


@pytest.mark.parametrize("form", ["a name and a serial", "decimal and hexadecimal", "a node and a client"])
def test_an_argument_that_matches_two_credentials_is_refused(cli, demo, form):
    which, name, serial = {
        "a name and a serial": ("db01", "db01", "DB01"),
        "decimal and hexadecimal": ("16", "anna", "16"),
        "a node and a client": ("n2", "n2", "77"),
    }[form]
    seen(demo, name, "10", "token")
    seen(demo, "billing", serial)
    done = cli(f"tls revoke {which} --unknown -f demo")
    assert (done.error, "the token 0x10 of" in done.err, demo.nodes.shared) == ("E_USAGE", True, set())
    assert (cli("tls revoke 0x10 -f demo").code, demo.nodes.shared) == (0, {"serial:10"})


@pytest.mark.parametrize(
    ("which", "revocation"),
    [
        ("biling", "name:biling"),
        ("db01", "name:db01"),
        ("abcdef1", "name:abcdef1"),
        ("abcdef12", "serial:ABCDEF12"),
        ("0x1a", "serial:1A"),
        ("1a:2b", "serial:1A2B"),
        ("1" * 19, "serial:0" + "1" * 19),
        ("serial=" + "1" * 40, "serial:" + "1" * 40),
    ],
)
def test_anything_else_needs_unknown_and_the_result_says_so(cli, demo, which, revocation):
    refused = cli(f"tls revoke {which} -f demo")
    assert (refused.error, demo.nodes.shared) == ("E_NOT_FOUND", set())
    assert "nothing known matched; would revoke the " in cli(f"tls revoke {which} -f demo --unknown --dry-run").out
    done = cli(refused.advice[-1])
    assert done.out == f"changed: true  nothing known matched; the {revocation.replace(':', ' ')} is revoked\n"
    assert demo.nodes.shared == {revocation}


def test_a_serial_number_in_the_list_is_no_evidence_of_a_credential(cli, demo):
    part = issued("billing")[:-2]
    assert cli(f"tls revoke {part} --unknown -f demo -o json").json["known"] is False
    assert cli(f"tls revoke {part} -f demo").error == "E_NOT_FOUND"


@pytest.mark.parametrize(
    "which", ["1" * 20, "1" * 48, "5 (0x5)", "a" * 41, "ab" * 32, "a_" * 21 + "a", "a b", "BILLING"]
)
def test_unknown_takes_no_decimal_number_no_form_of_a_token_and_no_other_case(cli, demo, which):
    issued("billing")
    assert (cli("tls revoke --unknown -f demo", which).code in (2, 3), demo.nodes.shared) == (True, set())


@pytest.mark.parametrize("dry_run", ["", "--dry-run"])
def test_every_credential_that_ends_is_named_with_its_open_connections(cli, demo, dry_run):
    other, own, revoked = issued("billing"), issued("Billing"), issued("Billing")
    demo.nodes.shared.add(by_serial(revoked))
    for node in (1, 2, 2):
        seen(demo, "billing", other, node=node)
    seen(demo, "billing", "AA", "token")
    seen(demo, "anna", "BB")
    line = f"tls revoke Billing -f demo {dry_run}"
    ended = {each["serial"]: each["connections"] for each in cli(f"{line} --dry-run -o json").json["credentials"]}
    assert ended == {other: 3, own: 0, "AA": 1}
    assert set(cli(line).out.splitlines()[1:]) == {
        f"  certificate {other} (reader) of billing, with 3 open connections",
        f"  certificate {own} (reader) of Billing, with 0 open connections",
        "  token AA (writer) of billing, with 1 open connection",
    }


def test_it_says_whose_clients_it_cannot_see(cli, demo):
    seen(demo, "billing", "", "")
    demo.nodes.interfere = lambda node, request: HANG_UP if node == 3 and isinstance(request, wire.GetClients) else None
    for which, code in (("anna", 3), ("billing", 0)):
        done = cli(f"tls revoke {which} -f demo")
        assert (done.code, "n2: it is too old to report serial numbers; n3: " in done.err) == (code, True), done.err
    assert demo.nodes.shared == {by_name("billing")}


@pytest.mark.long
@pytest.mark.parametrize("line", ["client {} --role reader", "token {} --role reader --file -", "node {}"])
@pytest.mark.parametrize("name", ["Admin", "CI", "N2"])
def test_no_new_name_differs_from_another_only_in_case(cli, demo, token, line, name):
    before = tree(Path("demo/pki"))
    done = cli(f"tls {line.format(name)} -f demo")
    assert (done.error, "only in case" in done.err, tree(Path("demo/pki"))) == ("E_EXISTS", True, before)


def test_existing_names_that_differ_only_in_case_still_renew(cli, demo):
    old = {issued("billing"), issued("Billing")}
    for line in ("renew billing Billing", "client Billing --role writer --replace", "token billing --read a --file -"):
        assert cli(f"tls {line} -f demo").code == 0
    assert old.isdisjoint(found.serial for found in Pki("demo/pki").current.values())


def test_a_repeated_tls_token_keeps_a_valid_token_with_the_same_rights(cli, demo, token):
    before = tree(Path("demo/pki"))
    again = cli("tls token ci --role writer --days 5 -f demo -o json").json
    assert (again["changed"], again["until"][:10]) == (False, f"{token[1].until:%Y-%m-%d}")
    assert cli("tls token ci --role writer -f demo --dry-run -o json").json["would_change"] is False
    assert [cli(f"tls token ci --role {role} -f demo").error for role in ("reader", "admin")] == ["E_EXISTS"] * 2
    demo.nodes.shared.add(by_serial(token[1].serial))
    assert (cli("tls token ci --role writer -f demo").error, tree(Path("demo/pki"))) == ("E_EXISTS", before)


def test_an_expired_token_is_not_kept(cli, demo, token, monkeypatch):
    assert "give that directory only to ci" in cli("tls token ci --role writer -f demo").err
    monkeypatch.setattr("raftctl.pki.directory.time", SimpleNamespace(time=lambda: token[1].ends_at + 1))
    assert cli("tls token ci --role writer -f demo").error == "E_EXISTS"


def test_a_narrower_token_names_the_wider_one_that_still_works(cli, demo, token):
    assert "has a token" in cli("tls token ci --role reader -f demo").err
    done = cli("tls token ci --role reader --file second -f demo")
    assert (cli(done.advice[-1]).code, demo.nodes.shared) == (0, {by_serial(token[1].serial)})


def test_no_new_secret_looks_like_an_option(cli, demo, monkeypatch):
    drawn = iter(["-" * 43, "a" * 43])
    monkeypatch.setattr("secrets.token_urlsafe", lambda _: next(drawn))
    assert cli("tls token ci --role writer --file - -f demo").out == "a" * 43 + "\n"
