"""The hosts in the certificates that raftctl issues for gateways."""

import pytest

from raftctl.pki.certificates import Signer, hosts_of, make_authority, read_certificates
from raftnode.wire.gateway import gateway_identity
from raftnode.wire.identity import NODE, Identity
from raftnode.wire.tls import Credentials

CA = make_authority("demo")
GATEWAY = gateway_identity("demo", "n1")


@pytest.mark.parametrize(
    ("identity", "hosts", "named"),
    [
        (GATEWAY, ["127.0.0.1"], ["127.0.0.1", "localhost"]),
        (GATEWAY, ["[::1]", "etcd.test"], ["::1", "etcd.test", "localhost"]),
        (GATEWAY, ["127.0.0.1", "localhost"], ["127.0.0.1", "localhost"]),
        (GATEWAY, ["10.0.0.1"], ["10.0.0.1"]),
        (Identity("demo", NODE, "n1"), ["127.0.0.1"], ["127.0.0.1"]),
    ],
)
def test_a_gateway_on_loopback_is_also_localhost(identity, hosts, named):
    assert hosts_of(Signer(*CA).issue(identity, 1, *hosts).certificate) == named


@pytest.mark.parametrize("hosts", [[], ["10.0.0.1"], ["etcd.test"]])
def test_ssl_and_cryptography_agree_on_whether_it_has_hosts(tmp_path, hosts):
    pair = Signer(*CA).issue(GATEWAY, 1, *hosts)
    for name, data in (("ca.crt", CA.certificate), ("client.crt", pair.certificate), ("client.key", pair.key)):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_bytes(data)
    assert (
        Credentials(tmp_path).certificate.has_hosts == read_certificates(pair.certificate)[0].has_hosts == bool(hosts)
    )
