"""The certificates and tokens that are known to exist: in the CA's directory, at the members, and among the clients."""

import time
from collections import Counter
from collections.abc import Iterable, Sequence, Set

from raftctl.cluster.revocations import Survey
from raftctl.cluster.traffic import Listing
from raftnode.client.connections.tls import EXPIRY_GRACE_S
from raftnode.wire.gateway import GATEWAY_SUFFIX, gateway_identity, node_of_gateway
from raftnode.wire.identity import NODE, Caller, Identity, revocations_of
from raftnode.wire.revocations import by_name, by_serial, is_serial
lazy from raftctl.pki.directory import Pki


def has_expired(credential: Caller) -> bool:
    """Return whether the nodes refuse a credential because of its age."""
    grace = EXPIRY_GRACE_S if credential.identity.kind == NODE else 0.0
    return credential.until is not None and credential.until + grace < time.time()


def by_serials(credentials: Iterable[Caller]) -> frozenset[str]:
    """Return the revocations that end exactly these credentials."""
    return frozenset(by_serial(each.serial) for each in credentials)


class Evidence:
    """What the CA's directory shows, if there is one, and what `add_nodes()` adds."""

    def __init__(self, pki: Pki | None) -> None:
        self.pki = pki
        self.found: Survey | None = None
        self.credentials: dict[str, Caller] = {}
        """By serial number."""
        self.connections: Counter[str] = Counter()
        """How many each serial number has open."""
        self.listings: Sequence[Listing] = ()
        self.gaps: dict[str, str] = {}
        """The nodes and gateways whose clients' credentials are not known, each with the reason."""
        self.revoked = pki.access.revocations if pki else frozenset()
        """The members' list; without the nodes, the revocations of the CA's file."""
        self.mentioned = set(self.revoked)
        """The revocations in any list or file, and those of the recent clients' names."""
        self.present: dict[str, set[str]] = {}
        """The serial numbers that each member and its gateway may be using."""
        self.members: set[str] = set()
        self._gateways = set(pki.gateways if pki else ())
        self._newest = {name: found.serial for name, found in pki.current.items()} if pki else {}
        for credential in pki.credentials if pki else ():
            self._add(credential)

    def _add(self, credential: Caller) -> None:
        if is_serial(credential.serial):
            self.credentials.setdefault(credential.serial, credential)
        if node_of_gateway(credential.identity) in self.members:
            self._gateways.add(credential.identity.name)

    def add_nodes(self, found: Survey, listings: Sequence[Listing], own: Caller) -> None:
        """Add what the members know, the recent clients of the nodes and gateways, and the caller."""
        self.found, self.listings, self.revoked, self.present = found, listings, found.shared, found.present
        self.members = {member.name for member in found.view.members}
        self.mentioned |= found.shared | found.unshared
        for record in found.records:
            self._add_server(Identity(found.view.name, NODE, record.name), record.node)
            self._add_server(gateway_identity(found.view.name, record.name), record.gateway)
        for member in found.view.members:
            self._add_server(Identity(found.view.name, NODE, member.name), self.present[member.name])
            # A silent node or gateway may start with the newest certificate.
            for name in self._newest.keys() & {member.name, member.name + GATEWAY_SUFFIX}:
                if not self.present[name] or (name == member.name and member.status is None):
                    self.present[name].add(self._newest[name])
        for listing in listings:
            self._add_clients(listing)
        self._add(own)

    def _add_server(self, identity: Identity, serials: Iterable[str]) -> None:
        for serial in serials:
            self._add(Caller(identity, serial=serial))
            if identity.kind != NODE:
                self._gateways.add(identity.name)

    def _add_clients(self, listing: Listing) -> None:
        if listing.missing:
            self.gaps[listing.via] = listing.missing
        for row in listing.rows:
            if row.client and row.identity is not None:
                self._add(Caller(row.identity, row.by, row.serial))
                self.connections[row.serial] += row.connections
                self.mentioned.add(by_name(row.client))
                if not row.serial:
                    self.gaps[listing.via] = "it is too old to report serial numbers"

    def is_server(self, credential: Caller) -> bool:
        """Return whether a credential is a node's or a gateway's. These are never revoked by their names."""
        return credential.identity.kind == NODE or credential.identity.name in self._gateways

    def named(self, name: str) -> list[Caller]:
        """Return the credentials with exactly this name."""
        return [each for each in self.credentials.values() if each.identity.name == name]

    def matching(self, revocations: Set[str]) -> list[Caller]:
        """Return the credentials to which these revocations apply."""
        return [each for each in self.credentials.values() if not revocations.isdisjoint(revocations_of(each))]

    def works(self, credential: Caller) -> bool:
        """Return whether a credential has neither expired nor been revoked."""
        return not has_expired(credential) and self.revoked.isdisjoint(revocations_of(credential))

    def earlier(self, member: str) -> list[str]:
        """Return the serial numbers of a member's replaced certificates that the nodes still accept."""
        valid = {each.serial for each in self.named(member) if each.identity.kind == NODE and self.works(each)}
        return sorted(valid - self.present[member] - {self._newest.get(member)})
