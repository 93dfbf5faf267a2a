"""Lets the saved contexts and the user's shell follow the members of a local cluster."""

import os
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from raftctl.local.contexts import EndpointSource, changing_contexts, config_path, load_contexts, share_address
from raftnode.cli_common.advice import advise
from raftnode.cli_common.text import quote
from raftnode.client.variables import CREDENTIALS, ENDPOINTS
from raftnode.wire.address import split_endpoints


def export_line(addresses: Sequence[str], credentials: str) -> str:
    """Return the shell command that makes later commands talk to these nodes."""
    used = f" {CREDENTIALS}={quote(os.path.abspath(credentials))}" if credentials else ""
    if not credentials and os.environ.get(CREDENTIALS):
        # These credentials are for another cluster, because these nodes do not use TLS.
        used = f" {CREDENTIALS}="
    return f"export {ENDPOINTS}={quote(','.join(addresses))}{used}"


class Endpoints(NamedTuple):
    """The addresses of a local cluster. The methods that read the contexts raise CommandError."""

    cluster_id: str
    members: Sequence[str]
    others: Sequence[str]
    """Those of the file's nodes, and of the node that leaves."""

    def update_contexts(self, *, dry_run: bool) -> list[str]:
        """Give the cluster's own contexts the members' addresses. Return the names of the changed contexts."""
        if not self._updates(load_contexts(config_path()).saved):
            # The lock would create the file's directory.
            return []
        with changing_contexts(config_path(), dry_run=dry_run) as contexts:
            updates = self._updates(contexts.saved)
            contexts.saved |= updates
        return list(updates)

    def _updates(self, contexts: Mapping[str, EndpointSource]) -> dict[str, EndpointSource]:
        updates = {}
        for name, saved in contexts.items():
            if self._is_own(saved) and not self._are_members(saved.endpoints):
                kept = [endpoint for endpoint in saved.endpoints if share_address([endpoint], self.members)]
                added = [member for member in self.members if not share_address([member], kept)]
                updates[name] = saved._replace(endpoints=(*kept, *added))
        return updates

    def _is_own(self, saved: EndpointSource) -> bool:
        """Return whether a context leads straight to this cluster. A tunnel to another one can have its addresses."""
        return saved.cluster_id == self.cluster_id and all(self._has([endpoint]) for endpoint in saved.endpoints)

    def _has(self, endpoints: Sequence[str]) -> bool:
        return share_address(endpoints, [*self.members, *self.others])

    def _are_members(self, endpoints: Sequence[str]) -> bool:
        """Return whether these are the addresses of all members, and no others."""
        pairs = ((endpoints, self.members), (self.members, endpoints))
        return all(share_address([address], others) for some, others in pairs for address in some)

    def advice(self, credentials: str) -> list[str]:
        """Return the commands for the contexts that `update_contexts()` leaves alone, and for the shell."""
        contexts = load_contexts(config_path()).saved
        lines: list[str] = []
        update = ("-e", ",".join(self.members), "--cluster-id", self.cluster_id)
        for name, saved in contexts.items():
            if self._is_own(saved) or self._are_members(saved.endpoints):
                continue
            if saved.cluster_id == self.cluster_id:
                reason = f"context {name} has other addresses, and was not changed; unless you need them, update it"
                lines.append(advise(reason, "context set", name, *update))
            elif not saved.cluster_id and self._has(saved.endpoints):
                reason = f"context {name} has no cluster id, and was not changed; if it means this cluster, update it"
                lines.append(advise(reason, "context set", name, *update))
        # The variable beats a context.
        exported = split_endpoints([os.environ.get(ENDPOINTS, "")])
        if not any(map(self._is_own, contexts.values())) or self._has(exported):
            lines.append(export_line(self.members, credentials))
        return lines
