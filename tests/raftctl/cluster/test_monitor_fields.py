"""The JSON of `top` and `status NODE` has what the nodes report about TLS, the quota and their round trips."""

from msgspec.structs import replace

from raftnode.wire.client import QuotaStatus, TlsStatus
from raftnode.wire.details import NodeDetails


def test_the_screens_of_members_give_tls_and_the_quota_as_status_does(cluster, cli, monkeypatch):
    tls, quota = TlsStatus("optional", plain_peers=[3]), QuotaStatus(10, 1 << 28, "n1", 1 << 28, 1 << 30)
    plain = cluster.status
    monkeypatch.setattr(cluster, "status", lambda node: replace(plain(node), tls=tls, quota=quota))
    cluster.details[1] = NodeDetails(round_trip_us={2: 1500})
    expected = cli("status -o json").json["members"][0]["tls"]
    assert (expected["mode"], expected["plain_peers"]) == ("optional", [3])

    top = cli("top --every 10ms --count 1 -o json").json
    assert top["members"][0]["tls"] == expected
    assert top["quota"] == {"data_bytes": 10, "quota_bytes": 1 << 28, "member": "n1", "exceeded": False}
    member = cli("status n1 -o json").json["member"]
    assert (member["tls"], member["round_trip_ms"]["n2"]) == (expected, 1.5)
