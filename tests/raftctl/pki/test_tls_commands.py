"""raftctl tls: what it makes is what nodes and clients accept, and no key is ever open to others."""

import os
import re
import shutil
import stat
import subprocess
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.x509.oid import NameOID

from raftctl.cluster.health import build_view
from raftctl.commands.tls import status
from raftctl.local.cluster_files import local_credentials
from raftctl.output.report import Report
from raftctl.pki import certificates, open_pki
from raftctl.pki import directory as pki_module
from raftctl.pki.directory import Pki
from raftnode.cli_common.denials import connection_denied
from raftnode.cli_common.errors import RefusedError
from raftnode.client.errors import ConnectionDenied
from raftnode.config.access_file import AccessList
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.settings import NodeSettings
from raftnode.wire import client as wire
from raftnode.wire.hello import DENIED_CERTIFICATE, DENIED_NAME, REJECT_DENIED
from raftnode.wire.identity import CLIENT, NODE, Caller, Identity
from raftnode.wire.tls import Certificate, Credentials, TlsError, TlsStream
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import tree
from tests.support import irregular
from tests.support.certificates import Authority, new_key
from tests.support.fake_node import CLUSTER_ID, FakeCluster, make_status

DAY = 86400.0


@pytest.fixture
def pki(tmp_path: Path, cli: Cli) -> Path:
    """The authority of the cluster "demo", with the umask that most people have."""
    assert cli("tls init --name demo --pki", str(tmp_path / "pki")).code == 0
    return tmp_path / "pki"


def meet(dialing: Path, accepting: Path) -> tuple[Certificate | None, Certificate | None]:
    """Return whom each side sees. Raises TlsError."""
    one, other = TlsStream(Credentials(dialing).dialing), TlsStream(Credentials(accepting).accepting)
    other.receive(one.data_to_send())
    one.receive(other.data_to_send())
    other.receive(one.data_to_send())
    return one.certificate, other.certificate


def test_a_node_and_a_client_accept_each_other(cli: Cli, pki: Path) -> None:
    """The names, roles and prefixes arrive, whatever bytes a prefix has; a node gets 365 days, a client 90."""
    assert cli("tls node n1 --pki", str(pki)).code == 0
    assert cli("tls client billing --role writer --prefix 'a b/' --prefix é --pki", str(pki)).code == 0
    node, client = meet(pki / "billing", pki / "n1")
    assert node is not None
    assert client is not None
    assert node.identity == Identity("demo", NODE, "n1")
    assert client.identity == Identity("demo", CLIENT, "billing", ("writer",), (b"a b/", "é".encode()))
    now = time.time()
    for found, days in ((node, 365), (client, 90)):
        found.check_dates(now)
        assert found.not_before < now - 1800
        assert abs(found.not_after - now - days * DAY) < 600
    assert len(node.uris) == 1


@pytest.mark.parametrize("umask", [0, 0o077])
def test_only_the_certificate_of_the_ca_is_open_to_others(cli: Cli, tmp_path: Path, umask: int) -> None:
    """Prometheus runs as another user, and `cp` keeps a mode of 0600."""
    pki, before = tmp_path / "pki", os.umask(umask)
    rotation = ("init --rotate trust", "init --rotate sign", "renew n1", "init --rotate forget")
    try:
        for command in ("init --name demo", "node n1", "token ci --role reader", *rotation):
            assert cli(f"tls {command} --pki", str(pki)).code == 0
            for path in [pki, *pki.rglob("*")]:
                private = 0o700 if path.is_dir() else 0o600
                assert stat.S_IMODE(path.stat().st_mode) == (0o644 if path.name == "ca.crt" else private), path
    finally:
        os.umask(before)


@pytest.mark.parametrize("lines", [slice(None), slice(1, -1)], ids=["whole", "without markers"])
def test_a_ca_file_with_a_key_is_private(cli: Cli, pki: Path, lines: slice) -> None:
    with (pki / "ca.crt").open("a") as file:
        file.writelines((pki / "ca.key").read_text().splitlines(keepends=True)[lines])
    for command in ("init --rotate trust", "node n1"):
        assert cli(f"tls {command} --pki", str(pki)).code == 0
    assert [stat.S_IMODE(path.stat().st_mode) for path in pki.rglob("ca.crt")] == [0o600, 0o600]


def test_nothing_is_written_over(cli: Cli, pki: Path) -> None:
    """Repeating a command changes nothing; another client, or one called like a node or a file, is refused."""
    cli("tls node n1 --pki", str(pki))
    cli("tls client anna --role reader --pki", str(pki))
    before = tree(pki)
    for again in ("init --name demo", "node n1", "client anna --role reader"):
        assert cli(f"tls {again} -o json --pki", str(pki)).json["changed"] is False
    for other in (
        "init --name other",
        "client anna --role admin",
        "client n1 --role admin",
        "node anna",
        "node issued",
        "client access.toml --role reader",
        "token anna --role reader",
    ):
        refused = cli(f"tls {other} --pki", str(pki))
        assert (refused.code, "[E_EXISTS, exit 6]" in refused.err) == (6, True), refused.err
    assert tree(pki) == before


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("client anna", "needs a role"),
        ("client anna --role king", "is not one of the choices"),
        ("client a/b --role reader", "is not a valid client"),
        ("client anna --role reader --prefix ''", "--prefix is empty"),
        ("client anna --role admin --prefix a", "does not limit"),
        ("client anna --role operator --prefix a", "it may read and write no keys"),
        ("client anna --role reader --days 0", "--days"),
        ("node 17", "is not a valid node name"),
        ("renew", "names or --all"),
    ],
)
def test_a_wrong_command_line_makes_nothing(cli: Cli, pki: Path, words: str, reason: str) -> None:
    """It is exit code 2, with the reason."""
    before = tree(pki)
    got = cli(f"tls {words} --pki", str(pki))
    assert got.code == 2
    assert reason in got.err
    assert tree(pki) == before


@pytest.mark.parametrize(
    "words",
    [
        "node n1",
        "client a --role reader",
        "token a --role reader",
        "renew n1",
        "revoke a --offline",
        "init --rotate trust",
    ],
)
def test_without_an_authority_nothing_is_made(cli: Cli, tmp_path: Path, words: str) -> None:
    """The error says how to make one; `tls status` has it too."""
    for command in (words, "status"):
        got = cli(f"tls {command} --pki", str(tmp_path / "pki"))
        assert (got.code, "raftctl tls init" in got.err) == (2, True)
    assert not (tmp_path / "pki").exists()


@pytest.mark.parametrize("option", ["", "--dry-run"])
def test_a_new_ca_never_replaces_a_key(cli: Cli, pki: Path, option: str) -> None:
    """It may be the only copy, which an operator has put back without its ca.crt."""
    (pki / "ca.crt").unlink()
    key = (pki / "ca.key").read_bytes()
    got = cli(f"tls init --name demo {option} --pki", str(pki))
    assert (got.code, got.error) == (6, "E_EXISTS")
    assert (pki / "ca.key").read_bytes() == key
    assert not (pki / "ca.crt").exists()


@pytest.mark.parametrize("words", ["status", "renew --all", "renew web", "client web --role reader"])
def test_a_certificate_of_another_program_among_them_is_named(cli: Cli, pki: Path, words: str) -> None:
    """It may have been made by hand, without the URI that says whose it is."""
    Authority.create("other CA").issue(pki / "web", common_name="web")
    got = cli(f"tls {words} --pki", str(pki))
    assert (got.code, f"cannot use {pki}/web/client.crt" in got.err) == (3, True)
    assert cli("tls client bob --role reader --pki", str(pki)).code == 0


def test_a_damaged_certificate_keeps_no_other_from_renewal(cli: Cli, pki: Path) -> None:
    """It is named, and the exit code says that not all was done; what the error advises mends it."""
    cli("tls node n1 n2 --pki", str(pki))
    cli("tls client anna --role reader --pki", str(pki))
    (pki / "anna" / "client.crt").write_text("half a certific")
    for words in ("renew --all", "renew n1 anna n2"):
        got = cli(f"tls {words} -o name --pki", str(pki))
        assert (got.code, got.out) == (3, "n1\nn2\n")
        assert f"cannot use {pki}/anna/client.crt  [E_DAMAGED" in got.err
        assert "raftctl tls client anna --role ROLE" in got.err
    assert cli("tls renew n1 --pki", str(pki)).code == 0
    assert cli("tls init --rotate forget --pki", str(pki)).code == 3
    (pki / "anna").rename(pki.parent / "anna")
    assert cli("tls client anna --role reader --pki", str(pki)).code == 0
    assert cli("tls renew --all --pki", str(pki)).code == 0


def test_a_damaged_record_keeps_nobody_from_being_revoked(cli: Cli, pki: Path) -> None:
    """A client is revoked by name. Of a node, it may have been one more certificate: that is said."""
    cli("tls node n1 --pki", str(pki))
    cli("tls client anna --role reader --pki", str(pki))
    first = Credentials(pki / "n1").certificate.serial
    cli("tls renew n1 --pki", str(pki))
    (pki / "issued" / f"{first}.crt").write_text("")
    assert cli("tls revoke --offline anna --pki", str(pki)).code == 0
    got = cli("tls revoke --offline n1 --pki", str(pki))
    assert (got.code, f"raftctl tls revoke {first} " in got.err) == (3, True)
    assert cli(f"tls revoke --offline {first} --pki", str(pki)).code == 0
    assert {first, Credentials(pki / "n1").certificate.serial} == AccessList.load(pki / "access.toml").revoked_serials


@pytest.mark.parametrize("name", ["ca.crt", "ca.key", "access.toml"])
def test_a_pipe_among_the_authoritys_files_is_named(cli: Cli, pki: Path, name: str) -> None:
    """And not waited for."""
    irregular.put("pipe", pki / name)
    got = cli("tls client alice --role reader --pki", str(pki))
    assert (got.code, f"{pki / name}" in got.err, irregular.REASON in got.err) == (2, True, True)


def test_a_pipe_among_somebodys_files_keeps_no_other_from_the_next_authority(cli: Cli, pki: Path) -> None:
    cli("tls node n1 n2 --pki", str(pki))
    irregular.put("pipe", pki / "n1" / "ca.crt")
    got = cli("tls init --rotate trust --pki", str(pki))
    assert (got.code, f"cannot use {pki}/n1/ca.crt" in got.err) == (2, True)
    assert (pki / "n2" / "ca.crt").read_bytes() == (pki / "ca.crt").read_bytes()


def test_a_certificate_does_not_outlive_its_authority(cli: Cli, pki: Path) -> None:
    """Ten years from a moment later would be beyond its end."""
    cli("tls node n1 --days 3650 --pki", str(pki))
    (authority, node) = cli("tls status -o json --pki", str(pki)).json["certificates"]
    assert node["until"] == authority["until"]


def test_renewal_keeps_what_a_certificate_says(cli: Cli, pki: Path) -> None:
    """The key, the serial number and the dates are new; --all leaves out clients that were revoked or have expired."""
    cli("tls node n1 --pki", str(pki))
    cli("tls client anna --role reader --prefix a/ --days 7 --pki", str(pki))
    cli("tls client eve --role reader --pki", str(pki))
    cli("tls revoke --offline eve --pki", str(pki))
    old, key = Credentials(pki / "anna").certificate, (pki / "anna" / "client.key").read_bytes()
    assert cli("tls renew --all -o name --pki", str(pki)).out == "anna\nn1\n"
    new = Credentials(pki / "anna").certificate
    assert (new.identity, new.issuer) == (old.identity, old.issuer)
    assert new.serial != old.serial
    assert abs(new.not_after - old.not_after) < 600
    assert (pki / "anna" / "client.key").read_bytes() != key
    assert cli("tls renew eve --pki", str(pki)).code == 6
    assert cli("tls renew nobody --pki", str(pki)).code == 3


def test_a_client_gets_other_roles_when_that_is_asked_for(cli: Cli, pki: Path) -> None:
    """Its former certificate still counts, and the command says how to end it."""
    cli("tls client anna --role reader --pki", str(pki))
    old = Credentials(pki / "anna").certificate
    assert "--replace" in cli("tls client anna --role reader --role writer --pki", str(pki)).err
    done = cli("tls client anna --role reader --role writer --replace --pki", str(pki))
    assert Credentials(pki / "anna").certificate.identity.roles == ("reader", "writer")
    assert f"raftctl tls revoke {old.serial} " in done.err
    again = cli("tls client anna --role reader --role writer --replace -o json --pki", str(pki))
    assert again.json["changed"] is False
    cli("tls node n1 --pki", str(pki))
    assert cli("tls client n1 --role reader --replace --pki", str(pki)).code == 6


def test_a_revoked_client_and_node_are_refused_by_the_nodes_list(cli: Cli, pki: Path) -> None:
    """A client by its name; a node with every certificate that it ever got, but not with its next one."""
    cli("tls node n1 --pki", str(pki))
    cli("tls client anna --role reader --pki", str(pki))
    first = Credentials(pki / "n1").certificate
    cli("tls renew n1 --pki", str(pki))
    (pki / "access.toml").write_text("# ours\n")
    for which, changed in (("anna", True), ("n1", True), ("n1", False), (first.serial.lower(), False)):
        assert cli(f"tls revoke --offline {which} -o json --pki", str(pki)).json["changed"] is changed
    cli("tls renew n1 --pki", str(pki))
    access = AccessList.load(pki / "access.toml")
    assert access.is_revoked(Caller(Identity("demo", CLIENT, "anna")))
    assert access.is_revoked(Caller(first.identity, serial=first.serial))
    assert not access.is_revoked(Caller(first.identity, serial=Credentials(pki / "n1").certificate.serial))
    assert (pki / "access.toml").read_text().startswith("# ours\n")
    assert cli("tls revoke --offline ana --pki", str(pki)).code == 3
    assert cli("tls client anna --role reader --pki", str(pki)).code == 6


def test_revoking_a_node_or_gateway_says_that_clients_still_trust_its_key(cli: Cli, pki: Path) -> None:
    """After a theft, the operator renews the certificate, and revokes the former one by its serial number."""
    for command in ("node n1", "gateway n1 --host n1.test", "client anna --role reader"):
        assert cli(f"tls {command} --pki", str(pki)).code == 0
    names = ("n1", "n1-gateway", "anna")
    former = [Credentials(pki / name).certificate.serial for name in names]
    assert cli("tls renew --all --pki", str(pki)).code == 0
    for words in (former, names):
        said = [cli(f"tls revoke --offline {which} --pki", str(pki)).err for which in words]
        assert [text.count("AFTER A STOLEN NODE KEY") for text in said] == [1, 1, 0]


def test_a_prefix_that_looks_like_a_pattern_is_a_warning(cli: Cli, pki: Path) -> None:
    """Keys may have a star, so it is no error."""
    for command in ("client", "token"):
        got = cli(f"tls {command} {command}-x --role writer --prefix 'app/*' --pki", str(pki))
        assert got.code == 0
        assert "--prefix 'app/*' allows only keys that have the * too" in got.err
        assert "--prefix app/\n" in got.err
    got = cli("tls client all --role writer --prefix '*' --prefix app/ --pki", str(pki))
    assert "for all keys: leave --prefix out" in got.err
    assert "app/" not in got.err


def test_every_nodes_files_have_the_present_access_toml(cli: Cli, pki: Path) -> None:
    """A new node that lacks it would let a revoked client in."""
    where = f"--pki {pki}"

    def copies() -> set[bytes]:
        return {Path(pki, name, "access.toml").read_bytes() for name in ("n1", "n2")}

    cli(f"tls node n1 {where}")
    cli(f"tls client dev --role writer {where}")
    assert not (pki / "n1" / "access.toml").exists()
    for command in ("revoke dev --offline", "node n2", "token ci --role reader", "renew n1 n2", "revoke n1 --offline"):
        assert cli(f"tls {command} {where}").code == 0
        if command != "revoke dev --offline":
            assert copies() == {(pki / "access.toml").read_bytes()}, command
    (pki / "access.toml").write_text("# nobody is revoked any more\n")
    cli(f"tls node n2 {where}")
    assert copies() == {b"# nobody is revoked any more\n"}
    assert not (pki / "dev" / "access.toml").exists()


@pytest.mark.parametrize("kind", ["ec", "rsa", "ed25519"])
def test_an_authority_of_another_program_can_sign(cli: Cli, tmp_path: Path, kind: str) -> None:
    """Its key identifier is not the SHA-1 of its key: RFC 7093 has others."""
    key = new_key(kind)
    name = x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, "demo")])
    now = datetime.now(UTC)
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), 7, now, now + timedelta(days=100))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier(b"as it likes"), critical=False)
        .sign(key, None if kind == "ed25519" else hashes.SHA256())
    )
    place = tmp_path / "pki"
    place.mkdir()
    (place / "ca.crt").write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    form = (serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (place / "ca.key").write_bytes(key.private_bytes(*form))
    made = cli("tls client anna --role reader --pki", str(place))
    assert made.code == 0, made.err
    assert Credentials(place / "anna").certificate.identity.name == "anna"
    assert cli("tls node n1 --pki", str(place)).code == 0
    meet(place / "anna", place / "n1")


def test_a_token_is_written_once(cli: Cli, pki: Path, tmp_path: Path) -> None:
    """To a directory, to a file, or to standard output as data; access.toml has its hash and what it allows."""
    cli("tls token ci --role writer --prefix ci/ --pki", str(pki))
    cli("tls token ci --role writer --prefix ci/ --file", str(tmp_path / "second"), "--pki", str(pki))
    shown = cli("tls token other --role reader --file - --pki", str(pki))
    assert re.fullmatch(r"[\w-]{43}\n", shown.out)
    secrets = [(pki / "ci" / "token").read_text(), (tmp_path / "second").read_text(), shown.out]
    access = AccessList.load(pki / "access.toml")
    callers = [access.find(secret.strip(), "demo") for secret in secrets]
    ci = Identity("demo", CLIENT, "ci", ("writer",), (b"ci/",))
    assert [c and c.identity for c in callers] == [ci, ci, Identity("demo", CLIENT, "other", ("reader",))]
    assert Credentials(pki / "ci").is_anonymous
    text = (pki / "access.toml").read_text() + shown.err
    assert not any(secret.strip() in text for secret in secrets)
    assert cli("tls token ci --role reader --pki", str(pki)).code == 6


def test_another_authority_takes_over_step_by_step(cli: Cli, pki: Path) -> None:
    """At each step, whoever has the files of this step and of the one before can meet."""

    def step(words: str) -> None:
        shutil.rmtree(former, ignore_errors=True)
        shutil.copytree(pki, former)
        done = cli(f"tls {words} --pki", str(pki))
        assert done.code == 0, done.err
        for one, other in ((pki, former), (former, pki)):
            meet(one / "anna", other / "n1")

    former = pki.parent / "former"
    cli("tls node n1 --pki", str(pki))
    cli("tls client anna --role reader --pki", str(pki))
    assert cli("tls init --rotate sign --pki", str(pki)).code == 2
    shutil.copytree(pki, pki.parent / "start")
    step("init --rotate trust")
    assert cli("tls init --rotate forget --pki", str(pki)).code == 6
    step("init --rotate sign")
    refused = cli("tls init --rotate forget --pki", str(pki)).err
    assert f": raftctl tls renew anna n1 --pki {pki};" in refused, "--all would leave out nodes that are not members"
    step("renew --all")
    step("init --rotate forget")
    for words in ("sign", "forget"):
        assert cli(f"tls init --rotate {words} --dry-run --pki", str(pki)).code in (0, 2)
    with pytest.raises(TlsError):
        meet(pki / "anna", pki.parent / "start" / "n1")


def _let_a_colleague_finish_a_rotation(cli: Cli, pki: Path) -> None:
    """After the pull, next.key is the only key of the present CA here."""
    cli("tls init --rotate trust --pki", str(pki))
    colleague = shutil.copytree(pki, pki.parent / "colleague")
    for step in ("sign", "forget"):
        assert cli(f"tls init --rotate {step} --pki", str(colleague)).code == 0
    shutil.copy(colleague / "ca.crt", pki)


def test_a_rotation_keeps_the_key_of_one_that_a_colleague_has_finished(cli: Cli, pki: Path) -> None:
    _let_a_colleague_finish_a_rotation(cli, pki)
    key = (pki / "next.key").read_bytes()
    assert cli("tls init --rotate trust --pki", str(pki)).code == 0
    assert (pki / "ca.key").read_bytes() == key


def test_after_a_colleague_has_finished_the_rotation_the_advice_leads_to_the_new_key(cli: Cli, pki: Path) -> None:
    _let_a_colleague_finish_a_rotation(cli, pki)
    assert cli("tls node n1 --pki", str(pki)).advice == [f"tls init --rotate sign --pki {pki}"]
    assert cli("tls init --rotate sign --pki", str(pki)).code == 0
    assert cli("tls node n1 --pki", str(pki)).code == 0


@pytest.mark.parametrize(("name", "words"), [("anna", "client anna --role reader"), ("n1", "node n1")])
def test_a_certificate_of_a_forgotten_ca_is_issued_again(cli: Cli, pki: Path, name: str, words: str) -> None:
    """A pull brings the colleague's ca.crt, and leaves the ignored directory of the holder as it was."""
    cli(f"tls {words} --pki", str(pki))
    colleague = shutil.copytree(pki, pki.parent / "colleague")
    for step in ("init --rotate trust", "init --rotate sign", f"renew {name}", "init --rotate forget"):
        assert cli(f"tls {step} --pki", str(colleague)).code == 0
    for file in ("ca.crt", "ca.key"):
        shutil.copy(colleague / file, pki)
    assert cli(f"tls {words} --pki", str(pki)).code == 0
    found = open_pki(str(pki))
    assert found.current[name].issuer in found.authority_names
    assert (pki / name / "ca.crt").read_bytes() == (pki / "ca.crt").read_bytes()


def test_an_authority_that_has_ended_can_still_be_replaced(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What cannot be signed any more names the first step, and the steps lead out of it."""
    begin = datetime.now(UTC) - timedelta(days=certificates.CA_DAYS + 1)
    where = str(tmp_path / "pki")
    with monkeypatch.context() as then:
        clock = SimpleNamespace(datetime=Mock(now=lambda _: begin), timedelta=timedelta, UTC=UTC)
        then.setattr("raftctl.pki.certificates.datetime", clock)
        then.setattr(pki_module, "time", Mock(time=begin.timestamp))
        assert cli("tls init --name demo --pki", where).code == 0
        assert cli("tls node n1 --days 3650 --pki", where).code == 0
        assert cli("tls client anna --role reader --days 3650 --pki", where).code == 0
    refused = cli("tls renew n1 --pki", where)
    assert (refused.code, f"raftctl tls init --rotate trust --pki {where}" in refused.err) == (6, True)
    for words in ("init --rotate trust", "init --rotate sign", "renew n1 anna", "init --rotate forget"):
        assert cli(f"tls {words} --pki", where).code == 0
    for found in meet(tmp_path / "pki" / "anna", tmp_path / "pki" / "n1"):
        assert found is not None
        found.check_dates(time.time())


def test_what_a_refusal_advises_gives_other_credentials(cli: Cli, pki: Path, tmp_path: Path) -> None:
    """Not those that were refused; `tls token` without --file would refuse the name."""

    def advised(owner: str, cause: str = "") -> str:
        error = connection_denied(
            ConnectionDenied("h:1", "revoked", REJECT_DENIED, by_node=True, owner=owner, cause=cause)
        )
        return next(part for part in re.split("[:;] ", error.next_step) if part.startswith("raftctl tls"))

    cli("tls client anna --role reader --pki", str(pki))
    former = Credentials(pki / "anna").certificate
    cli("tls revoke --offline", former.serial, "--pki", str(pki))
    assert advised("anna") == advised("anna", DENIED_CERTIFICATE)
    refused = cli("tls renew anna --pki", str(pki))
    assert (refused.error, Credentials(pki / "anna").certificate) == ("E_REVOKED", former)
    assert refused.advice == [f"tls client anna --role ROLE --replace --pki {pki}"]
    words = advised("anna").removeprefix("raftctl ").replace("ROLE", "reader")
    assert cli(words, "--pki", str(pki)).code == 0
    assert not Pki(str(pki)).is_revoked(Credentials(pki / "anna").certificate)
    cli("tls revoke --offline", Credentials(pki / "anna").certificate.serial, "--pki", str(pki))
    assert cli("tls client anna --role reader -o json --pki", str(pki)).json["changed"]
    cli("tls token ci --role reader --pki", str(pki))
    words = advised("").removeprefix("raftctl ").replace("NAME", "ci").replace("ROLE", "reader")
    assert cli(words.replace("FILE", str(tmp_path / "ci")), "--pki", str(pki)).code == 0
    assert len(Pki(str(pki)).access.tokens) == 2
    cli("tls revoke --offline anna --pki", str(pki))
    for owner in ("anna", ""):
        words = advised(owner, DENIED_NAME).removeprefix("raftctl ").replace("ROLE", "reader").replace("FILE", "-")
        assert cli(words.replace("NAME", "anna"), "--pki", str(pki)).code == 6, "a revoked name gets nothing"
        assert cli(words.replace("NAME", f"another{owner}"), "--pki", str(pki)).code == 0


def test_a_dry_run_makes_nothing(cli: Cli, pki: Path, tmp_path: Path) -> None:
    """Not even a directory."""
    cli("tls node n1 --pki", str(pki))
    before = tree(tmp_path)
    assert cli("tls init --name a --dry-run --pki", str(tmp_path / "new")).code == 0
    for words in ("node n2", "client a --role reader", "token a --role reader", "renew n1", "revoke n1 --offline"):
        assert cli(f"tls {words} --dry-run -o json --pki", str(pki)).json["changed"] is False
    for words, would in (("trust", True), ("forget", False)):
        assert cli(f"tls init --rotate {words} --dry-run -o json --pki", str(pki)).json["would_change"] is would
    assert tree(tmp_path) == before


def test_what_a_failure_leaves_is_not_taken_for_whole(cli: Cli, pki: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A set that could not be replaced is the former one, key and certificate."""
    cli("tls node n1 --pki", str(pki))
    before = tree(pki / "n1")
    rename = os.rename

    def fail(source: str, target: str) -> None:
        if str(target).endswith("n1") and source.endswith(".part"):
            raise OSError(5, "Input/output error")
        rename(source, target)

    monkeypatch.setattr(os, "rename", fail)
    assert cli("tls renew n1 --pki", str(pki)).code == 2
    assert tree(pki / "n1") == before
    assert [path.name for path in pki.iterdir() if ".part" in path.name] == []


def test_openssl_agrees(cli: Cli, pki: Path) -> None:
    """Another program's opinion of the chain and of the purposes."""
    if shutil.which("openssl") is None:
        pytest.skip("there is no openssl program")
    cli("tls node n1 --pki", str(pki))
    for purpose in ("sslserver", "sslclient"):
        words = ["openssl", "verify", "-x509_strict", "-purpose", purpose, "-CAfile", "ca.crt", "node.crt"]
        done = subprocess.run(words, cwd=pki / "n1", capture_output=True, text=True)
        assert done.stdout == "node.crt: OK\n", done.stderr


def test_status_shows_who_is_plain_and_whose_list_differs(cli: Cli, cluster: FakeCluster) -> None:
    """And a node that knows no TLS, or does not answer, has no figures."""
    modes = {
        1: wire.TlsStatus("required", "2027-12-17T00:00:00.000Z", "aa" * 32, 3),
        2: wire.TlsStatus("optional", "2027-12-17T00:00:00.000Z", "bb" * 32, 1, 2, "2026-11-23T03:10:12.677Z a:1", [3]),
        3: None,
    }

    def interfere(node: int, request: object) -> wire.StatusResult | None:
        if not isinstance(request, wire.GetStatus):
            return None
        return wire.StatusResult(0, msgspec.structs.replace(cluster.status(node), tls=modes[node]))

    cluster.interfere = interfere
    got = cli("tls status")
    assert got.out.splitlines() == [
        "cluster demo  not all connections use TLS",
        "NAME  MODE      UNTIL       LINKS      CLIENTS  PLAIN  LAST PLAIN                    ACCESS",
        "n1    required  2027-12-17  tls        3        0      -                             aaaaaaaa (differs)",
        "n2    optional  2027-12-17  plain: n3  1        2      2026-11-23T03:10:12.677Z a:1  bbbbbbbb (differs)",
        "n3    -         -           -          -        -      -                             -",
    ]
    assert "the copies of access.toml differ on n1, n2: revoked clients may still be accepted there" in got.err


def test_a_node_without_access_toml_is_named_where_others_have_it(
    cli: Cli, cluster: FakeCluster, tmp_path: Path
) -> None:
    """It lets in whom the others refuse."""
    access = {1: "aa" * 32, 2: "", 3: ""}
    cluster.interfere = lambda node, request: (
        wire.StatusResult(
            0, msgspec.structs.replace(cluster.status(node), tls=wire.TlsStatus("required", access=access[node]))
        )
        if isinstance(request, wire.GetStatus)
        else None
    )
    for command in ("status", "tls status"):
        got = cli(command)
        assert "n2, n3 have no access.toml, but other nodes have one: " in got.err
        assert got.err.endswith("raftctl tls node n2 n3\n")
    assert [row.endswith("(differs)") for row in got.out.splitlines()[2:]] == [False, True, True]


def report_of(*nodes: wire.TlsStatus | None) -> Report:
    """Return what `tls status` prints of nodes with these answers."""
    members = [wire.MemberStatus(i, f"n{i}", f"10.0.0.{i}:7001", "voter") for i in range(1, len(nodes) + 1)]
    statuses = [make_status(i, members, cluster_id=CLUSTER_ID, tls=tls) for i, tls in enumerate(nodes, 1)]
    return status.nodes_report(build_view(statuses), status.KnownAccess())


def test_a_move_to_tls_is_complete_when_nobody_is_plain() -> None:
    """Scripts wait for `complete`: every node answers, takes TLS, and has no plain link or client."""
    secure, old = wire.TlsStatus("optional", access="aa"), wire.TlsStatus("optional", access="bb")
    assert report_of(secure, secure).data["complete"] is True
    for other in (None, wire.TlsStatus("off"), wire.TlsStatus("optional", plain_clients=1)):
        assert report_of(secure, other).data["complete"] is False
    assert [row[3] for row in report_of(secure, wire.TlsStatus("off")).rows] == ["tls", "plain"]
    differs = [node["access_differs"] for node in report_of(secure, old, secure).data["nodes"]]
    assert differs == [False, True, False]


def test_cluster_init_makes_everything_for_tls(cli: Cli, tmp_path: Path) -> None:
    """Each node and the admin get a certificate, and a context uses the admin's."""
    done = cli("cluster init --nodes 2 --tls", str(tmp_path / "demo"))
    assert done.code == 0, done.err
    admin = tmp_path / "demo" / "pki" / "admin"
    for name in ("n1", "n2"):
        node, client = meet(admin, tmp_path / "demo" / "data" / name / "tls")
        assert node is not None
        assert client is not None
        assert node.identity == Identity("demo", NODE, name)
        assert client.identity == Identity("demo", CLIENT, "admin", ("admin",))
    shown = cli("context show -o json").json
    assert (shown["name"], shown["credentials"], shown["current"]) == ("demo", str(admin), True)
    assert shown["endpoints"] == ["127.0.0.1:7001", "127.0.0.1:7002"]


def test_cluster_up_has_credentials_only_for_nodes_with_tls(cli: Cli, tmp_path: Path) -> None:
    """The admin's, where they can be read, or a node's own; none for a cluster that is plain again."""
    cli("cluster init --nodes 1 --tls", str(tmp_path / "demo"))
    file = ClusterFile.load(tmp_path / "demo" / "cluster.toml")
    node, admin = tmp_path / "demo" / "data" / "n1", tmp_path / "demo" / "pki" / "admin"
    assert local_credentials(file) == str(admin)
    (admin / "client.key").unlink()
    assert local_credentials(file) == str(node / "tls")
    (node / "node.toml").write_text('[tls]\nmode = "off"\n')
    assert local_credentials(file) == ""


def test_cluster_init_keeps_the_context_of_another_cluster(cli: Cli, tmp_path: Path) -> None:
    """Even if it has the same name: it says so, and how to save another."""
    cli("context set demo -e 10.0.0.1:7001")
    done = cli("cluster init --nodes 1 --tls", str(tmp_path / "demo"))
    assert done.code == 0
    assert "no context demo was saved: another cluster's context has that name" in done.err
    assert cli("context show demo -o json").json["endpoints"] == ["10.0.0.1:7001"]


def test_beyond_loopback_tls_is_the_default(cli: Cli, tmp_path: Path) -> None:
    """Doing without it has to be asked for, and stands in each node.toml with what it means."""
    for number, (words, has_tls) in enumerate(
        [("--host 10.0.0.1", True), ("--host 10.0.0.1 --no-tls", False), ("--host ::1", False), ("", False)]
    ):
        directory = tmp_path / str(number)
        assert cli(f"cluster init --name demo --nodes 1 {words}", str(directory)).code == 0
        node = directory / "data" / "n1"
        assert (node / "tls").exists() is has_tls
        assert (directory / "pki").exists() is has_tls
        settings = NodeSettings.load(node / "node.toml")
        assert settings.tls_mode == ("off" if "--no-tls" in words else "")
        assert ("Anyone who can reach" in (node / "node.toml").read_text()) is ("--no-tls" in words)


def test_cluster_init_leaves_nothing_when_certificates_fail(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Neither data directories nor an authority that would be taken for whole."""

    def fail(*_: object) -> None:
        raise RefusedError("no room", "the disk is full", "free some space")

    monkeypatch.setattr(Pki, "install", fail)
    assert cli("cluster init --tls", str(tmp_path / "demo")).code == 6
    assert list(tmp_path.glob("demo*")) == []
    assert not (tmp_path / "contexts.toml").exists()


@pytest.mark.parametrize("words", ["renew n1", "node n1", "renew n1 --dry-run"])
def test_a_certificate_that_undoes_a_revocation_comes_with_a_warning(cli: Cli, pki: Path, words: str) -> None:
    cli("tls node n1 --pki", str(pki))
    assert "revoked" not in cli(f"tls {words} --pki", str(pki)).err
    cli("tls revoke --offline n1 --pki", str(pki))
    assert "left out, because it was revoked: n1" in cli("tls renew --all --pki", str(pki)).err
    assert "warning: somebody revoked the certificate of n1 on purpose" in cli(f"tls {words} --pki", str(pki)).err
