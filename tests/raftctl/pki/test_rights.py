"""--read and --write, the list of certificates, and how --replace narrows a client, on scripted nodes."""

import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.commands.tls.status import issued_report
from raftctl.pki.directory import Pki
from raftnode.wire import client as wire
from raftnode.wire.identity import CLIENT, Caller, Identity
from raftnode.wire.revocations import by_name, by_serial
from raftnode.wire.tls import Credentials
from tests.raftctl.conftest import Cli, use_terminal
from tests.raftctl.data_dirs import tree
from tests.raftctl.launcher.scripted_demo import ScriptedDemo
from tests.support.fake_node import HANG_UP

NARROW = "tls client bob --read public/ --replace -f demo"


@pytest.fixture
def demo(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ScriptedDemo]:
    monkeypatch.chdir(tmp_path)
    with ScriptedDemo(monkeypatch, 3, tls=True) as scripted:
        yield scripted


@pytest.fixture
def pki(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Pki:
    """A CA without a cluster, in the working directory."""
    monkeypatch.chdir(tmp_path)
    assert cli("tls init --name demo").code == 0
    return Pki("pki")


def issue(cli: Cli, line: str, directory: str = "demo/pki") -> str:
    """Issue a certificate for bob, and return its serial number."""
    done = cli(f"tls client bob {line} --pki {directory}")
    assert done.code == 0, done.err
    return Credentials(f"{directory}/bob").certificate.serial


def listed(cli: Cli, directory: str = "pki") -> list[dict]:
    return cli(f"tls status --pki {directory} -o json").json["certificates"]


@pytest.mark.parametrize("kind", ["client", "token"])
@pytest.mark.parametrize(
    ("options", "may", "record"),
    [
        ("--read a/ --read b/", "reader within a/, b/", (["reader"], ["a/", "b/"], [])),
        ("--write a/", "writer within a/", (["writer"], ["a/"], [])),
        ("--read a/x --write a/ --write a/", "writer within a/", (["writer"], ["a/"], [])),
        ("--read a/ --write a/x", "writer within a/x; reader within a/", (["writer"], ["a/x"], ["a/"])),
        ("--role reader --write a/", "writer within a/; reader of all keys", (["writer"], ["a/"], [""])),
        ("--role monitor --read a/", "monitor, reader within a/", (["monitor", "reader"], ["a/"], [])),
        ("--role writer --prefix a --read b", "writer within a; reader within b", (["writer"], ["a"], ["b"])),
        ("--role reader --prefix a --write b", "writer within b; reader within a", (["writer"], ["b"], ["a"])),
    ],
)
def test_the_options_add_up(cli: Cli, pki: Pki, kind: str, options: str, may: str, record: tuple) -> None:
    assert may in cli(f"tls {kind} app {options}").out
    (found,) = (each for each in listed(cli) if each["name"] == "app")
    assert (found["roles"], found["prefixes"], found["read_prefixes"]) == record
    assert f"  {may}{' (token)' * (kind == 'token')}  " in cli("tls status --pki pki").out


@pytest.mark.parametrize("kind", ["client", "token"])
@pytest.mark.parametrize(
    ("options", "said"),
    [
        ("", "needs a role or a prefix"),
        ("--read ''", "--read is empty"),
        ("--write a --read " + "x" * 1025, "is not 1 to 1024 bytes long"),
        ("--read a --write ''", "--write is empty"),
        (" ".join(f"--read r{n}/ --write w{n}/" for n in range(51)), "at most 100"),
        ("--role admin --read a", "--read does not limit app"),
        ("--role backup --write a", "--write does not limit app"),
        ("--role writer --write a", "may read and write all keys"),
        ("--role writer --read a", "may read and write all keys"),
        ("--role reader --read a", "may read all keys"),
        ("--prefix a --write b", "--prefix does not limit app"),
        ("--role writer --role reader --prefix a", "every role applies to every prefix"),
    ],
)
def test_options_that_would_mislead_make_nothing(cli: Cli, pki: Pki, kind: str, options: str, said: str) -> None:
    before = tree(pki.directory)
    done = cli(f"tls {kind} app {options}")
    assert (done.code, said in done.err, tree(pki.directory)) == (2, True, before), done.err


@pytest.mark.parametrize(
    ("options", "may"),
    [
        ("--role reader --prefix config/ --role writer --prefix svc/", "writer within svc/; reader within config/"),
        (
            "--role writer --prefix a --role monitor --role reader --prefix b",
            "monitor, writer within a; reader within b",
        ),
        ("--role reader --role writer --prefix svc/ --read a", "writer within svc/; reader within a"),
    ],
)
def test_both_roles_with_a_prefix_get_the_new_line(cli: Cli, pki: Pki, options: str, may: str) -> None:
    (line,) = cli(f"tls client app {options}").advice
    assert f"  {may}  " in cli(line).out


def test_a_star_gets_a_warning_with_its_option(cli: Cli, pki: Pki) -> None:
    said = cli("tls client app --read 'a/*' --write '*'").err
    assert "for all keys that begin with a/: --read a/" in said
    assert "for all keys: leave --write out" in said


def test_a_certificate_with_both_roles_is_shown_as_a_writer_and_keeps_its_rights(cli: Cli, pki: Pki) -> None:
    identity = Identity("demo", CLIENT, "app", ("reader", "writer"), (b"config/", b"svc/"))
    pki.issue(identity, 90, pki.signer)
    assert "  writer within config/, svc/  " in cli("tls status --pki pki").out
    assert cli("tls client app --write svc/ --write config/ -o json").json["changed"] is False
    assert cli("tls renew app").code == 0
    assert Credentials("pki/app").certificate.identity == identity


def test_a_renewal_keeps_both_kinds_also_for_a_colleague(cli: Cli, pki: Pki) -> None:
    issue(cli, "--role monitor --read config/ --write svc/", "pki")
    identity = Credentials("pki/bob").certificate.identity
    assert cli("tls renew bob").code == 0
    assert (Credentials("pki/bob").certificate.identity, Pki("pki").access.revocations) == (identity, set())
    shutil.rmtree("pki/bob")
    (line,) = cli("tls renew --all").advice
    assert cli(line).code == 0
    assert Credentials("pki/bob").certificate.identity == identity


def test_the_list_is_sorted_fits_a_terminal_and_says_what_still_works(
    cli: Cli, pki: Pki, monkeypatch: pytest.MonkeyPatch
) -> None:
    for line in ("client Zoe --role admin", "token ci --write ci/", "client anna --role reader", "node n1"):
        assert cli(f"tls {line}").code == 0
    older = issue(cli, "--read config/", "pki")
    issue(cli, "--read config/ --write services/billing/ --replace", "pki")
    assert [each["name"] for each in listed(cli)[1:]] == ["anna", "bob", "bob", "ci", "n1", "Zoe"]
    assert [(each["state"], each["works"]) for each in listed(cli) if each["serial"] == older] == [("replaced", True)]
    use_terminal(monkeypatch)
    lines = cli("tls status --pki pki").out.splitlines()
    assert max(map(len, lines)) <= 80
    assert lines[0].split() == ["NAME", "MAY", "UNTIL", "STATE"]
    assert sum(line.startswith("bob ") and line.endswith("  replaced, still works") for line in lines) == 1


def test_the_list_does_not_say_that_a_certificate_of_a_forgotten_ca_works(cli: Cli, pki: Pki) -> None:
    older = issue(cli, "--role reader", "pki")
    for line in ("init --rotate trust", "init --rotate sign", "renew --all", "init --rotate forget"):
        assert cli(f"tls {line}").code == 0
    assert [each["works"] for each in listed(cli) if each["serial"] == older] == [False]
    assert f"CA forgotten  {older}" in cli("tls status --pki pki").out


@pytest.mark.parametrize(
    ("before", "after", "revokes"),
    [
        ("--role admin", "--read public/", True),
        ("--role admin", "--role writer --role operator --role backup", True),
        ("--role reader", "--read a/", True),
        ("--role monitor --write a/", "--write a/", True),
        ("--write a/", "--read a/ --write b/", True),
        ("--write a/", "--write a/x", True),
        ("--read a/ --write b/", "--write b/", True),
        ("--read a/", "--write a/", False),
        ("--write a/x", "--write a/", False),
        ("--read a/ --write b/", "--role reader --write b/", False),
        ("--role monitor", "--role operator", False),
        ("--role writer", "--role admin", False),
    ],
)
def test_only_a_certificate_with_a_lost_right_is_revoked(
    cli: Cli, demo: ScriptedDemo, before: str, after: str, revokes: bool
) -> None:
    older = issue(cli, before)
    done = cli(f"tls client bob {after} --replace -f demo")
    expected = {by_serial(older)} if revokes else set()
    assert (done.code, demo.nodes.shared, Pki("demo/pki").access.revocations) == (0, expected, expected), done.err
    assert Credentials("demo/pki/bob").certificate.serial != older
    assert (f"{older} (" in done.out, "still works until" in done.err) == (revokes, not revokes)
    assert "on purpose" not in done.err


def test_every_older_certificate_of_the_name_counts_and_the_dry_run_shows_them(cli: Cli, demo: ScriptedDemo) -> None:
    assert cli("tls client anna --role admin -f demo").code == 0
    narrow, first = issue(cli, "--read public/a"), issue(cli, "--role writer --replace")
    assert cli("tls renew bob -f demo").code == 0
    wider = {first, Credentials("demo/pki/bob").certificate.serial}
    before = tree(Path("demo/pki"))
    shown, record = cli(f"{NARROW} --dry-run").out, cli(f"{NARROW} --dry-run -o json").json
    assert all(f"would revoke the older certificate {serial} (writer)" in shown for serial in wider)
    assert ({each["serial"] for each in record["revoked"]}, record["would_change"]) == (wider, True)
    assert (tree(Path("demo/pki")), demo.nodes.shared) == (before, set())

    done = cli(f"{NARROW} -o json").json
    assert (done["changed"], {each["serial"] for each in done["revoked"]}) == (True, wider)
    assert demo.nodes.shared == set(map(by_serial, wider))
    assert [each["state"] for each in listed(cli, "demo/pki") if each["serial"] == narrow] == ["replaced"]
    assert cli(f"{NARROW} -o json").json["changed"] is False


def test_an_expired_certificate_needs_no_revocation(cli: Cli, pki: Pki, monkeypatch: pytest.MonkeyPatch) -> None:
    issue(cli, "--role admin --days 1", "pki")
    later = time.time() + 2 * 86400
    monkeypatch.setattr("time.time", lambda: later)
    assert (
        cli("tls client bob --read a --replace --dry-run").out == "changed: false  would issue certificates for bob\n"
    )


def test_a_certificate_whose_directory_was_given_away_is_revoked_too(cli: Cli, demo: ScriptedDemo) -> None:
    older = issue(cli, "--role admin")
    shutil.move("demo/pki/bob", "given")
    assert (cli(NARROW).code, demo.nodes.shared) == (0, {by_serial(older)})


@pytest.mark.parametrize("fault", ["the nodes refuse", "the name is revoked", "no CA key", "another cluster"])
def test_a_failed_check_replaces_and_revokes_nothing(cli: Cli, demo: ScriptedDemo, fault: str) -> None:
    issue(cli, "--role admin")
    if fault == "the nodes refuse":
        full = wire.Failed(0, wire.ErrorCode.REFUSED, "the list is full")
        demo.nodes.interfere = lambda _, request: full if isinstance(request, wire.AddRevocations) else None
    elif fault == "the name is revoked":
        demo.nodes.shared.add(by_name("bob"))
    elif fault == "no CA key":
        Path("demo/pki/ca.key").unlink()
    else:
        demo.nodes.name = "drill"
    before = tree(Path("demo/pki")), set(demo.nodes.shared)
    done = cli(NARROW)
    assert done.code in (2, 6), done.err
    assert (tree(Path("demo/pki")), demo.nodes.shared) == before


@pytest.mark.parametrize("way", ["advice", "repetition"])
def test_a_missing_confirmation_gives_7_until_it_comes(cli: Cli, demo: ScriptedDemo, way: str) -> None:
    older = {issue(cli, "--role writer"), issue(cli, "--role admin --replace")}
    demo.nodes.interfere = lambda node, _: HANG_UP if node == 3 else None
    demo.nodes.unsaved = {3}
    done = cli(f"{NARROW} --timeout 500ms")
    assert (done.code, done.error) == (7, "E_NOT_COPIED"), done.err
    new = Credentials("demo/pki/bob").certificate
    assert new.identity.roles == ("reader",)
    assert cli(f"{NARROW} --timeout 500ms").code == 7
    demo.nodes.interfere, demo.nodes.unsaved = lambda *_: None, set()
    assert cli(done.advice[-1] if way == "advice" else NARROW).code == 0
    assert (demo.nodes.shared, Credentials("demo/pki/bob").certificate) == (set(map(by_serial, older)), new)


def test_offline_asks_no_node_and_says_how_to_finish(cli: Cli, demo: ScriptedDemo) -> None:
    older = issue(cli, "--role admin")
    asked = []
    demo.nodes.interfere = lambda _, request: asked.append(request)
    assert cli("tls client anna --role reader --offline -f demo").code == 0
    done = cli(f"{NARROW} --offline")
    assert (done.code, asked, Pki("demo/pki").access.revocations) == (0, [], {by_serial(older)})
    assert "nothing is in effect yet" in done.err
    assert (cli(done.advice[-1]).code, demo.nodes.shared) == (0, {by_serial(older)})


def test_without_a_cluster_it_needs_offline_and_a_later_widening_does_not(cli: Cli, pki: Pki) -> None:
    older = issue(cli, "--role admin", "pki")
    refused = cli("tls client bob --read a/ --replace")
    assert (refused.code, Credentials("pki/bob").certificate.serial) == (2, older)
    assert cli(refused.advice[-1]).code == 0
    issue(cli, "--write a/ --replace", "pki")
    assert Pki("pki").access.revocations == {by_serial(older)}


def test_a_widening_revokes_a_wider_certificate_that_an_earlier_release_left(cli: Cli, demo: ScriptedDemo) -> None:
    older, pki = issue(cli, "--role admin"), Pki("demo/pki")
    pki.issue(Identity("demo", CLIENT, "bob", ("reader",), (b"public/a",)), 90, pki.signer)
    assert (cli(NARROW).code, demo.nodes.shared) == (0, {by_serial(older)})


@pytest.mark.parametrize("own", ["bob", "anna"])
def test_it_uses_an_admin_in_place_of_credentials_that_end_or_may_not_revoke(
    cli: Cli, demo: ScriptedDemo, monkeypatch: pytest.MonkeyPatch, own: str
) -> None:
    issue(cli, "--role admin")
    assert cli("tls client anna --role writer -f demo").code == 0
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", f"demo/pki/{own}")
    done = cli(NARROW)
    assert (done.code, "using demo/pki/admin, because" in done.err) == (0, True), done.err


def test_the_only_admin_is_narrowed_after_another_one_is_issued(cli: Cli, demo: ScriptedDemo) -> None:
    before = tree(Path("demo/pki"))
    refused = cli("tls client admin --role reader --replace -f demo")
    assert (refused.code, tree(Path("demo/pki"))) == (6, before)
    assert [cli(line).code for line in refused.advice] == [0, 0]
    assert (Pki("demo/pki").admins, len(demo.nodes.shared)) == (["admin2"], 1)


def test_a_wider_token_is_named_until_a_narrowing_revokes_it(cli: Cli, demo: ScriptedDemo) -> None:
    issue(cli, "--read public/")
    for line in ("bob --role writer --file wide", "bob --read public/a --file narrow", "ci --role writer"):
        assert cli(f"tls token {line} -f demo").code == 0
    done = cli("tls client bob --read public/ -f demo")
    assert (done.err.count("warning: a token of"), "a token of bob (writer) has more rights" in done.err) == (1, True)
    wide, done = Pki("demo/pki").access.tokens[0].serial, cli(NARROW)
    assert (done.code, demo.nodes.shared, "a token of" in done.err) == (0, {by_serial(wide)}, False)
    assert done.out.startswith(f"changed: true  revoking the older token {wide} (writer) of bob")


def seen(demo, name, role, serial, by="certificate"):
    """Let a client connect to n2."""
    demo.nodes.traffic[2].join(Caller(Identity("demo", CLIENT, name, (role,)), by, serial), b"", b"", "10.0.0.31")


@pytest.mark.parametrize("before", ["--role admin", "--read public/", "--read public/a", ""])
def test_the_wider_credentials_of_the_recent_clients_are_revoked_too(cli, demo, before):
    if before:
        issue(cli, before)
    for client in (("bob", "reader", "A1"), ("bob", "writer", "B2", "token"), ("anna", "admin", "C3")):
        seen(demo, *client)
    done = cli(NARROW)
    assert (done.code, demo.nodes.shared & {"serial:A1", "serial:B2", "serial:C3"}) == (0, {"serial:A1", "serial:B2"})
    assert "token B2 (writer) of bob, with 1 open connection" in done.out
    assert "lists no earlier clients" in done.err


@pytest.mark.parametrize("asks", [False, True], ids=["no node is named", "no node answers"])
def test_it_says_if_it_cannot_look_at_the_recent_clients(cli, demo, asks):
    shutil.copytree("demo/pki", "lone/pki")
    demo.nodes.interfere = lambda *_: HANG_UP
    done = cli(f"tls client bob --read a --replace --timeout 500ms --pki {'demo' if asks else 'lone'}/pki")
    assert (done.code, "was checked for wider credentials of bob: no node " in done.err) == (0, True), done.err


def test_a_widening_needs_no_confirmation(cli, demo):
    issue(cli, "--role admin")
    issue(cli, "--read a --replace")
    demo.nodes.unsaved = {3}
    assert cli("tls client bob --role reader --replace -f demo").code == 0


@pytest.mark.parametrize("line", ["renew bob", "renew --all", "client bob --read x --replace --keep-rights"])
@pytest.mark.parametrize("has_expired", [False, True])
def test_an_outdated_copy_of_the_directory_does_not_undo_a_narrowing(cli, demo, monkeypatch, line, has_expired):
    older = issue(cli, "--role admin --days 1")
    shutil.copytree("demo", "copy")
    assert cli("tls renew bob --days 9 -f demo").code == 0
    later = time.time() + 2 * 86400 * has_expired
    monkeypatch.setattr("raftctl.pki.evidence.time", SimpleNamespace(time=lambda: later))
    assert cli(NARROW).code == 0
    assert cli(f"tls {line} -f copy").error == ("E_REVOKED" if line == "renew bob" else "")
    now = Credentials("copy/pki/bob").certificate
    assert now.serial == older or now.identity.roles == ("reader",)


def test_a_renewal_says_if_it_cannot_ask_the_nodes_for_revocations(cli, demo):
    issue(cli, "--role admin")
    assert "was checked" not in cli("tls renew bob -f demo").err
    demo.nodes.interfere = lambda *_: HANG_UP
    assert "was checked for a revocation of bob: no node" in cli("tls renew bob -f demo --timeout 500ms").err


def test_a_damaged_record_is_reported_because_it_may_hide_a_wider_certificate(cli: Cli, demo: ScriptedDemo) -> None:
    first, second = issue(cli, "--role writer"), issue(cli, "--role admin --replace")
    Path(f"demo/pki/issued/{first}.crt").write_text("damaged")
    done = cli(NARROW)
    assert (done.error, first in done.err, demo.nodes.shared) == ("E_DAMAGED", True, {by_serial(second)})


@pytest.mark.parametrize(
    ("present", "added", "may"),
    [
        ("--write web/ --read config/", "--read flags/x --write web/", "writer within web/; reader within config/, fl"),
        ("--role monitor --write a", "--role reader", "monitor, writer within a; reader of all keys"),
        ("--role operator", "--read a", "operator, reader within a"),
        ("--read a", "--role monitor", "monitor, reader within a"),
        ("--role admin", "--read a", "admin  "),
    ],
)
def test_keep_rights_only_adds(cli: Cli, pki: Pki, present: str, added: str, may: str) -> None:
    pki.issue(Identity("demo", CLIENT, "bob", ("admin",)), 90, pki.signer)
    shutil.rmtree("pki/bob")
    issue(cli, present, "pki")
    done = cli(f"tls client bob {added} --replace --keep-rights")
    assert (done.code, f"  {may}" in done.out, Pki("pki").access.revocations) == (0, True, set()), done


def test_keep_rights_keeps_no_revoked_rights_and_cannot_limit_a_backup(cli: Cli, pki: Pki) -> None:
    older = issue(cli, "--role backup --keep-rights", "pki")
    assert "cannot have both" in cli("tls client bob --read a --replace --keep-rights").err
    assert cli(f"tls revoke {older} --offline").code == 0
    assert "  reader within a  " in cli("tls client bob --read a --replace --keep-rights").out


def test_the_list_says_that_revoked_and_expired_certificates_do_not_work(cli: Cli, pki: Pki) -> None:
    revoked = issue(cli, "--role admin", "pki")
    expired = issue(cli, "--role reader --days 1 --replace --offline", "pki")
    report = issued_report(Pki("pki"), time.time() + 2 * 86400)
    items = {each["serial"]: each for each in report.data["certificates"]}
    for serial, state in ((revoked, "revoked"), (expired, "expired")):
        assert (items[serial]["state"], items[serial]["works"]) == (state, False)
        assert [items[serial]["until"][:10], state, serial] in [row[2:] for row in report.rows]


@pytest.mark.parametrize("dry_run", ["", "--dry-run"])
def test_without_a_node_it_changes_nothing_and_advises_offline(cli: Cli, demo: ScriptedDemo, dry_run: str) -> None:
    older = issue(cli, "--role admin")
    demo.nodes.interfere = lambda *_: HANG_UP
    before = tree(Path("demo/pki"))
    done = cli(f"{NARROW} {dry_run} --timeout 500ms")
    assert (done.code, tree(Path("demo/pki"))) == (4, before)
    offline = cli(done.advice[-1])
    assert (offline.code, older in offline.out, tree(Path("demo/pki")) == before) == (0, True, bool(dry_run))
    assert bool(offline.err) != bool(dry_run)
