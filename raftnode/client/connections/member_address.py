"""The address at which one particular member is expected."""

from typing import Self

from raftnode.client.errors import ConnectionFailed


class OtherNode(ConnectionFailed):
    """A connection for one member has reached another node of its cluster. No request was sent."""


class MemberAddress(str):
    """An address to dial, whose connections admit only the member `node_id`. With TLS, they also check its `name`.

    Behind a forwarded port or a balancer, it differs from `listed`, the address that the member's peers use. A balancer
    may lead to another node next time. In all else, this is the plain address, also as a key of `Answers`.
    """

    node_id: int
    name: str
    listed: str

    def __new__(cls, address: str, node_id: int, name: str, listed: str) -> Self:
        self = super().__new__(cls, address)
        self.node_id, self.name, self.listed = node_id, name, listed
        return self

    def __reduce__(self) -> tuple[type[Self], tuple[str, int, str, str]]:
        return type(self), (str(self), self.node_id, self.name, self.listed)

    def other_node(self, found: str) -> OtherNode:
        """Return the failure of a connection that has reached the node `found`."""
        reason = f"{found} answers there, not {self.name} (id {self.node_id})"
        if self != self.listed:
            reason += f"; to reach {self.name}, {forwarding_advice(self.listed)}"
        return OtherNode(str(self), reason)


def is_expected(address: str, node_id: int) -> bool:
    """Return whether a connection to this address may lead to that node."""
    return not isinstance(address, MemberAddress) or address.node_id == node_id


def forwarding_advice(listed: str) -> str:
    """Return what to do about a member whose own address cannot be reached from here."""
    return f"forward a port to {listed}, and add that port to the endpoints"
