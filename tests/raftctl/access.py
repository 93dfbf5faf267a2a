"""Nodes and gateways with given revocations and tokens, as `status` and `doctor` find them."""

from pathlib import Path

from msgspec.structs import replace

from raftctl.cluster.access import KnownAccess
from raftctl.cluster.gateway_health import Gateway
from raftctl.cluster.health import build_view
from raftctl.cluster.revocations import Survey
from raftnode.config.access_file import AccessList, render_revocations
from raftnode.daemon.tls.security import Security
from raftnode.wire.client import Revocations, TlsStatus
from raftnode.wire.revocations import ShownCertificates
from tests.raftctl.facts import make_view

A, B = "name:a", "name:b"


def file(*revocations, more=""):
    return AccessList.parse(Path("access.toml"), (render_revocations(revocations) + more).encode())


def holder(shared=(), access=None):
    """Return the security of a node or gateway."""
    security = Security("demo")
    security.shared, security.access = frozenset(shared), access or AccessList()
    return security


def examined(*nodes, authority=None, gateway=None, old=(), has_lists=True):
    """Return the view, the gateways and the known access. `old` has those that share no list: ids, or "gateway"."""
    statuses, answers = [], {}
    for member, node in zip(make_view().members, nodes, strict=True):
        revocations = None if member.id in old else node.revocation_status
        tls = TlsStatus("required", access=node.access.digest, revocations=revocations)
        statuses.append(replace(member.status, tls=tls))
        unshared, shown = sorted(node.access.revocations - node.shared), [ShownCertificates(1, "n1", ("01",))]
        if revocations:
            answers[member.id] = Revocations(0, sorted(node.shared), unshared, certificates=shown)
    view, gateways = build_view(statuses), []
    if gateway is not None:
        revocations = None if "gateway" in old else gateway.revocation_status
        gateways = [
            Gateway(2, "n2", "https://n2:2379", "healthy", access=gateway.access.digest, revocations=revocations)
        ]
    return view, gateways, KnownAccess(authority, Survey(view, answers, {}) if has_lists else None)


HAS, LACKS = holder([A]), holder()
