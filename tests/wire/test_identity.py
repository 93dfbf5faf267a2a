"""The identity in a certificate's URI."""

import pytest

from raftnode.wire.identity import CLIENT, NODE, ROLES, Identity, Right, parse_identity
from raftnode.wire.tls import Certificate, TlsError


@pytest.mark.parametrize(
    "identity",
    [
        Identity("prod", NODE, "n1"),
        Identity("prod", CLIENT, "alice", ("operator", "reader")),
        Identity("prod", CLIENT, "billing", ("writer",), (b"billing/", b"a b&role=admin", b"\xff\0%")),
        Identity("prod", CLIENT, "billing", ("writer",), (b"svc/",), (b"config/", b"raft-read://&\xff")),
        Identity("prod", CLIENT, "billing", ("writer",), (b"svc/",), (b"",)),
    ],
)
def test_an_identity_survives_its_uri(identity: Identity) -> None:
    assert parse_identity(identity.uri, identity.read_uri) == identity


@pytest.mark.parametrize(
    ("uri", "reason"),
    [
        ("https://prod/client/alice?role=reader", "is not raft://"),
        ("raft://prod/client", "is not raft://"),
        ("raft://prod/client/alice/extra", "is not raft://"),
        ("raft://prod/client/alice?role=reader#x", "is not raft://"),
        ("raft://prod/server/n1", "names a 'server'"),
        ("raft:///node/n1", "must be 1 to 63"),
        ("raft://prod/node/7", "must be 1 to 63"),
        ("raft://prod/node/n1\n", "must be 1 to 63"),
        ("raft://prod/node/n1?role=admin", "grants something to a node"),
        ("raft://prod/client/alice?role=root", "unknown role 'root'"),
        ("raft://prod/client/alice?role=reader&", "unknown parameter ''"),
        ("raft://prod/client/alice?Role=reader", "unknown parameter 'Role'"),
        ("raft://prod/client/alice?prefix=", "empty or not written with %XX"),
        ("raft://prod/client/alice?prefix=a%2", "empty or not written with %XX"),
        ("raft://prod/client/alice?prefix=a+b", "empty or not written with %XX"),
        ("raft://prod/client/alice?prefix=%C3%GG", "empty or not written with %XX"),
        ("raft://prod/client/alice?prefix=" + "a" * 1025, "not 1 to 1024 bytes"),
        ("raft://prod/client/alice?" + "&".join(["prefix=a"] * 101), "101 prefixes"),
    ],
)
def test_what_is_no_identity_is_refused(uri: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        parse_identity(uri)


def test_roles_grant_what_they_say() -> None:
    def may(*roles: str) -> Right:
        return Identity("prod", CLIENT, "alice", roles).rights

    assert may() == Right.CONNECT
    assert may("operator", "reader") == Right.CONNECT | Right.STATUS | Right.READ | Right.OPERATE
    assert may("admin") == Identity("prod", NODE, "n1").rights
    assert all(right in may("admin") for right in Right)
    assert set(ROLES) == {"monitor", "reader", "writer", "operator", "backup", "admin"}


WRITER = "raft://prod/client/app?role=writer&prefix=svc/"
READS = "raft-read://prod/client/app?prefix=config/"


def test_the_second_uri_may_come_first() -> None:
    identity = Certificate((READS, "https://example.org", WRITER), "CA", "01", 0, 1).identity
    assert (identity.writable, identity.readable) == ((b"svc/",), (b"svc/", b"config/"))


@pytest.mark.parametrize(
    ("uris", "reason"),
    [
        ((READS,), "has 0 raft:// URIs"),
        ((WRITER, READS, READS), "more than one raft-read://"),
        ((WRITER, "raft-read://test/client/app?prefix=a"), "must name the same client"),
        ((WRITER, "raft-read://prod/client/other?prefix=a"), "must name the same client"),
        ((WRITER, "raft-read://prod/node/app"), "must name the same client"),
        ((WRITER, "raft-read://prod/client/app?role=admin"), "and no role"),
        ((WRITER, "raft-read://prod/client/app?"), "unknown parameter"),
        ((WRITER, "raft-read://prod/client/app?prefx=a"), "unknown parameter"),
        ((WRITER, "raft-read://prod/client/app?prefix="), "is empty"),
        ((WRITER, READS + "&prefix=a" * 99), "at most 100"),
        (("raft://prod/client/app?role=monitor", READS), "with the role writer or reader"),
        (("raft://prod/node/app", READS), "with the role writer or reader"),
    ],
)
def test_a_wrong_second_uri_is_refused(uris: tuple[str, ...], reason: str) -> None:
    with pytest.raises(TlsError, match=reason):
        _ = Certificate(uris, "CA", "01", 0, 1).identity
