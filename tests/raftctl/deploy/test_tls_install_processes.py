"""raftctl tls --install with a real node, which raftctl finds as the local one."""

from pathlib import Path

import pytest
from cryptography import x509

from raftnode.wire.tls import Credentials
from tests.raftctl.conftest import Cli
from tests.support.processes import free_ports


def test_the_local_node_uses_a_renewed_certificate(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file, tls = ("-f", str(tmp_path / "c" / "cluster.toml")), tmp_path / "c" / "data" / "n1" / "tls"
    assert cli(f"cluster init --tls --nodes 1 --base-port {free_ports(1)[0]}", str(tmp_path / "c")).code == 0
    (tmp_path / "contexts.toml").unlink()
    monkeypatch.setattr("raftctl.local.node.DATA_DIRS", (str(tls.parent),))
    try:
        assert cli("cluster up", *file).code == 0
        assert cli("status").code == 0
        old = Credentials(tls).certificate.serial
        done = cli("tls renew --all --install", *file)
        assert done.code == 0, done.err
        assert Credentials(tls).certificate.serial != old
        assert cli("tls revoke n1", *file).code == 6
    finally:
        cli("cluster down", *file)
    assert cli("tls node n1 --install --timeout 1s", *file).error == "E_NOT_COPIED"
    extensions = x509.load_pem_x509_certificate((tls / "node.crt").read_bytes()).extensions
    names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert list(map(str, names.get_values_for_type(x509.IPAddress))) == ["127.0.0.1"]
