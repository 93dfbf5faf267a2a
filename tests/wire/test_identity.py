"""The identity in a certificate's URI."""

import pytest

from raftnode.wire.identity import CLIENT, NODE, ROLES, Identity, Right, parse_identity


@pytest.mark.parametrize(
    "identity",
    [
        Identity("prod", NODE, "n1"),
        Identity("prod", CLIENT, "alice", ("operator", "reader")),
        Identity("prod", CLIENT, "billing", ("writer",), (b"billing/", b"a b&role=admin", b"\xff\0%")),
    ],
)
def test_an_identity_survives_its_uri(identity: Identity) -> None:
    assert parse_identity(identity.uri) == identity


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
