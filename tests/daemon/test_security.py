"""Who is let in, by certificate or token, and who is told which reason."""

import hashlib
import time
from pathlib import Path

import pytest

from raftnode.config.access_file import AccessList
from raftnode.config.settings import SettingsError
from raftnode.config.values import rfc3339
from raftnode.daemon.tls.security import Security
from raftnode.wire import hello
from raftnode.wire.tls import Certificate, TlsError
from tests.support.certificates import DAY

NOW = 1_790_000_000.0


class Clock:
    """A clock that stands still until a test moves it."""

    def __init__(self) -> None:
        self.now = NOW

    def __call__(self) -> float:
        return self.now


def certificate(uri: str, *, begins_s: float = -DAY, ends_s: float = DAY, serial: str = "7EAC") -> Certificate:
    """Return what a certificate says that is valid from `begins_s` to `ends_s`, in seconds from NOW."""
    return Certificate((uri,), "demo CA", serial, NOW + begins_s, NOW + ends_s)


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def security(clock: Clock) -> Security:
    found = Security("demo", clock=clock)
    found.peer_grace = 14 * DAY
    return found


def refusal(security: Security, shown: Certificate | None, token: str = "") -> tuple[str, str]:
    """Return code and reason with which this caller is refused."""
    with pytest.raises(TlsError) as caught:
        security.identify(shown, token)
    return caught.value.code, caught.value.reason


def access(tmp_path: Path, text: str) -> AccessList:
    (tmp_path / "access.toml").write_text(text)
    return AccessList.load(tmp_path / "access.toml")


def test_at_the_end_of_the_authority_only_nodes_have_their_grace(security: Security, clock: Clock) -> None:
    """Whatever the dates of their own certificates say. Who is connected already is judged alike."""
    node = certificate("raft://demo/node/n2", ends_s=99 * DAY)._replace(authority_ends=NOW + DAY)
    alice = certificate("raft://demo/client/alice", ends_s=99 * DAY)._replace(authority_ends=NOW + DAY)
    connected = security.identify(alice, "")
    clock.now += 2 * DAY
    assert refusal(security, alice)[0] == hello.REJECT_TLS_EXPIRED
    with pytest.raises(TlsError, match="was valid until"):
        security.check(connected)
    security.check(security.identify(node, ""))
    assert security.expired_peers == {"n2": NOW + DAY}
    clock.now += 14 * DAY
    assert refusal(security, node)[0] == hello.REJECT_TLS_EXPIRED


def test_a_client_that_needs_a_new_certificate_is_remembered(security: Security, clock: Clock) -> None:
    """Until it comes with the new one, or has not come for 8 days. A nightly backup is never there when one looks."""
    backup = "raft://demo/client/backup?role=backup"
    security.identify(certificate(backup, begins_s=-60 * DAY, ends_s=30 * DAY), "")
    security.identify(certificate(backup, begins_s=-0.1 * DAY, ends_s=0.9 * DAY), "")  # one that is made every day
    assert security.ending("certificate") == {}
    old = certificate(backup, begins_s=-80 * DAY, ends_s=DAY)
    security.identify(old._replace(authority_ends=old.not_after), "")  # a new one would not last longer
    assert security.ending("certificate") == {}
    security.identify(old, "")
    clock.now += 2 * DAY
    assert refusal(security, old)[0] == hello.REJECT_TLS_EXPIRED
    assert security.ending("certificate") == {"backup": rfc3339(NOW + DAY)}
    security.identify(certificate(backup, ends_s=90 * DAY), "")
    assert security.ending("certificate") == {}
    assert refusal(security, old)[0] == hello.REJECT_TLS_EXPIRED
    clock.now += 9 * DAY
    assert security.ending("certificate") == {}


def test_only_clients_that_are_let_in_otherwise_are_remembered(security: Security, tmp_path: Path) -> None:
    """Nobody has to renew what is refused for another reason; a token counts as a certificate does."""
    digest, until = hashlib.sha256(b"secret").hexdigest(), time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(NOW + DAY))
    token = f'[[token]]\nname = "ci"\nsha256 = "{digest}"\nroles = ["writer"]\nuntil = {until}\n'
    security.access = access(tmp_path, f'[[revoked]]\nname = "eve"\n{token}')
    for owner in ("prod/client/bob", "demo/client/eve"):
        refusal(security, certificate(f"raft://{owner}", begins_s=-90 * DAY))
    security.identify(certificate("raft://demo/node/n2", begins_s=-90 * DAY), "")
    security.identify(None, "secret")
    assert (security.ending("certificate"), [*security.ending("token")]) == ({}, ["ci"])


@pytest.mark.parametrize(
    ("revoked", "left"), [('name = "app"', []), ('serial = "7EAC"', []), ('name = "other"', ["app"])]
)
def test_a_revoked_client_and_a_removed_token_are_forgotten(security, tmp_path, revoked, left):
    digest = hashlib.sha256(b"secret").hexdigest()
    token = f'[[token]]\nname = "ci"\nsha256 = "{digest}"\nroles = ["writer"]\nuntil = {rfc3339(NOW + DAY)}\n'
    security.access = access(tmp_path, token)
    security.identify(certificate("raft://demo/client/app", begins_s=-89 * DAY), "")
    connected = security.identify(None, "secret")
    security.access = access(tmp_path, f"[[revoked]]\n{revoked}\n{token}")
    assert ([*security.ending("certificate")], [*security.ending("token")]) == (left, ["ci"])
    security.access = access(tmp_path, "")
    security.note_ending(connected, None)
    assert security.ending("token") == {}


def test_a_full_list_of_ending_clients_takes_no_more_but_keeps_the_connected_ones(security, clock):
    shown = [certificate(f"raft://demo/client/c{n}", begins_s=-80 * DAY, ends_s=10 * DAY) for n in range(101)]
    callers = [security.identify(each, "") for each in shown]
    assert len(security.ending("certificate")) == 100
    clock.now += 7 * DAY
    security.note_ending(callers[0], shown[0])
    clock.now += 2 * DAY
    assert [*security.ending("certificate")] == ["c0"]


def test_a_certificate_says_who_its_owner_is(security: Security) -> None:
    """And until when, and by which serial number it can be revoked."""
    caller = security.identify(certificate("raft://demo/client/alice?role=reader"), "")
    assert (caller.identity.name, caller.by, caller.serial, caller.until) == ("alice", "certificate", "7EAC", NOW + DAY)


def test_a_certificate_of_another_cluster_is_refused(security: Security) -> None:
    """One authority may serve several clusters."""
    code, reason = refusal(security, certificate("raft://prod/node/n1"))
    assert (code, reason) == (
        hello.REJECT_TLS_NAME,
        "the certificate is for cluster prod; this node belongs to demo",
    )


@pytest.mark.parametrize(
    ("uri", "begins_s", "ends_s", "code"),
    [
        ("raft://demo/client/alice", -DAY, -1, hello.REJECT_TLS_EXPIRED),
        ("raft://demo/node/n2", -30 * DAY, -14 * DAY - 1, hello.REJECT_TLS_EXPIRED),
        ("raft://demo/client/alice", 360, DAY, hello.REJECT_TLS_NOT_YET),
        ("raft://demo/node/n2", 360, DAY, hello.REJECT_TLS_NOT_YET),
    ],
)
def test_a_refusal_over_dates_names_the_date_and_the_clock(
    security: Security, uri: str, begins_s: float, ends_s: float, code: str
) -> None:
    """Nobody should have to decode a certificate to learn that a clock is wrong."""
    found, reason = refusal(security, certificate(uri, begins_s=begins_s, ends_s=ends_s))
    wrong = begins_s if code == hello.REJECT_TLS_NOT_YET else ends_s
    assert found == code
    for moment in (NOW, NOW + wrong):
        assert time.strftime("%Y-%m-%d", time.gmtime(moment)) in reason


def test_a_node_whose_certificate_has_ended_serves_for_some_time(security: Security) -> None:
    """A cluster must not die on a date; but it is remembered, so that operators are told."""
    shown = certificate("raft://demo/node/n2", begins_s=-30 * DAY, ends_s=-13 * DAY)
    assert security.identify(shown, "").identity.name == "n2"
    assert security.expired_peers == {"n2": NOW - 13 * DAY}


def test_only_the_node_that_was_dialed_may_answer(security: Security) -> None:
    """Neither another node nor a client can take its place."""
    security.identify_peer(certificate("raft://demo/node/n2"), "n2")
    for uri in ("raft://demo/node/n3", "raft://demo/client/n2?role=admin"):
        with pytest.raises(TlsError) as caught:
            security.identify_peer(certificate(uri), "n2")
        assert caught.value.code == hello.REJECT_TLS_NAME


def test_what_was_revoked_is_refused(security: Security, tmp_path: Path) -> None:
    """A serial number ends one certificate, a name all of a client; a node has its name for life."""
    for serial in ("7EAC", "7e:ac", "07EAC"):
        security.access = access(tmp_path, f'[[revoked]]\nserial = "{serial}"\n[[revoked]]\nname = "billing"\n')
        code, reason = refusal(security, certificate("raft://demo/client/alice"))
        assert (code, reason) == (hello.REJECT_DENIED, "the certificate of alice was revoked")
    with pytest.raises(SettingsError, match="is not a serial number"):
        access(tmp_path, '[[revoked]]\nserial = "0x7EAC"\n')
    for shown, cause in (
        (certificate("raft://demo/client/billing", serial="1"), hello.DENIED_NAME),
        (certificate("raft://demo/client/alice"), hello.DENIED_CERTIFICATE),
        (certificate("raft://demo/node/billing"), hello.DENIED_CERTIFICATE),
    ):
        with pytest.raises(TlsError) as caught:
            security.identify(shown, "")
        assert (caught.value.code, caught.value.cause) == (hello.REJECT_DENIED, cause)
    assert security.identify(certificate("raft://demo/node/billing", serial="1"), "")


@pytest.mark.parametrize(
    "name",
    [
        "Billing",
        "billing ",
        "client/billing",
        "client billing",
        "raft://demo/client/billing?role=reader",
        "O = demo, CN = billing",
        "CN=billing,O=demo",
    ],
)
def test_a_revoked_name_fits_however_people_write_it(security: Security, tmp_path: Path, name: str) -> None:
    """A revocation that fits nobody leaves in whoever has the stolen key. Other names are not touched."""
    security.access = access(tmp_path, f'[[revoked]]\nname = "{name}"\n')
    assert security.access.useless_names == ()
    for owner in ("billing", "BILLING"):
        assert refusal(security, certificate(f"raft://demo/client/{owner}"))[0] == hello.REJECT_DENIED
    for owner in ("client/bill", "client/billing2", "client/demo", "node/billing"):
        security.identify(certificate(f"raft://demo/{owner}"), "")


@pytest.mark.parametrize("name", ["node/n1", "bill ing", "bill?ing", "42", "client/", "raft://demo/node/n1"])
def test_a_name_that_no_client_can_have_is_no_reason_to_refuse_the_list(tmp_path: Path, name: str) -> None:
    """The node would not start. It warns instead."""
    found = access(tmp_path, f'[[revoked]]\nname = "{name}"\n[[revoked]]\nname = "anna"\n')
    assert (found.useless_names, found.revoked_names) == ((name,), {"anna"})


def test_a_token_stands_for_a_certificate_until_it_ends(security: Security, clock: Clock, tmp_path: Path) -> None:
    """An unknown one, an ended one and a removed one are refused, also on a connection that is open."""
    digest = hashlib.sha256(b"secret").hexdigest()
    until = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(NOW + DAY))
    security.access = access(
        tmp_path, f'[[token]]\nname = "ci"\nsha256 = "{digest}"\nroles = ["writer"]\nuntil = {until}\n'
    )
    caller = security.identify(None, "secret")
    assert (caller.identity.uri, caller.by) == ("raft://demo/client/ci?role=writer", "token")
    assert refusal(security, None, "guess")[0] == hello.REJECT_DENIED
    security.check(caller)
    clock.now += DAY + 1
    assert refusal(security, None, "secret")[0] == hello.REJECT_DENIED
    clock.now = NOW
    security.access = AccessList()
    with pytest.raises(TlsError, match="the token of ci was changed or removed"):
        security.check(caller)


def test_a_token_that_was_replaced_no_longer_counts(security: Security, tmp_path: Path) -> None:
    """Although the new one has the same name and rights: the old one has leaked, perhaps."""
    for secret in (b"old", b"new"):
        digest = hashlib.sha256(secret).hexdigest()
        security.access = access(tmp_path, f'[[token]]\nname = "ci"\nsha256 = "{digest}"\nroles = ["writer"]\n')
        if secret == b"old":
            caller = security.identify(None, "old")
    with pytest.raises(TlsError) as refused:
        security.check(caller)
    assert (refused.value.code, refused.value.cause) == (hello.REJECT_DENIED, hello.DENIED_TOKEN_UNKNOWN)


def test_a_gateways_certificate_needs_a_member_and_a_client_with_such_a_name_does_not(security: Security) -> None:
    client = certificate("raft://demo/client/n3-gateway?role=writer")
    gateway = client._replace(has_hosts=True)
    for members in (None, frozenset({"n3"})):
        security.members = members
        assert security.identify(gateway, "").gateway_of == "n3"
    security.members = frozenset({"n1"})
    assert refusal(security, gateway)[1].endswith("n3 is not a member")
    assert security.identify(client, "").gateway_of == ""
