"""Reads the tables of clients from nodes and gateways, for `raftctl clients` and `doctor`."""

import threading
import time
from collections.abc import Sequence
from http import HTTPStatus
from typing import Final

from raftctl.cluster.connection import Cluster, command_error
from raftctl.cluster.view import Member, View
from raftnode import __version__
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, Unreachable
from raftnode.client.connections.sockets import os_reason
from raftnode.client.deadline import Deadline
from raftnode.client.errors import failed_error
from raftnode.wire.client import ErrorCode, Failed, GetClients
from raftnode.wire.gateway import gateway_identity
from raftnode.wire.traffic import CLIENTS_PATH, Traffic, TrafficPage, decode_page
lazy from raftctl.cluster.gateway_probe import ONLY_LOCAL, serves_only_its_machine
lazy from raftctl.cluster.gateway_request import get

OWN_PROGRAM: Final = "raftctl clients"
"""The name of the asker's row, which a server shows only to others."""


class Listing:
    """The clients of one member, or of its gateway at `url`, as far as they were read."""

    def __init__(self, member: Member, url: str = "") -> None:
        self.member, self.url = member, url
        self.via = f"{member.name} gateway" if url else member.name
        self.rows: list[Traffic] = []
        self.head = TrafficPage()
        """The last page."""
        self.read_at = 0.0
        """When it arrived, in seconds since 1970 by this machine's clock."""
        self.missing = "no answer in time"
        """Why the rows are not known; empty: all were read."""
        self.failed: Failed | None = None

    def add(self, data: bytes, cluster_id: str) -> bool:
        """Take a page, and return whether another one follows. Raises ValueError."""
        page = decode_page(data)
        if (page.cluster_id, page.node_id) != (cluster_id, self.member.id):
            raise ValueError("the gateway of another node answers there")
        if self.head.following and page.run != self.head.run:
            raise ValueError("it has just restarted")
        self.head, self.read_at = page, time.time()
        self.rows += page.rows
        if not page.following:
            self.missing = ""
        return page.following != 0


def none_read(listings: Sequence[Listing]) -> CommandError:
    """Return the error if all listings are missing."""
    for each in listings:
        if each.failed is not None and each.failed.code is ErrorCode.DENIED:
            return command_error(failed_error(each.failed))
    why = "; ".join(f"{each.via}: {each.missing}" for each in listings)
    return Unreachable("cannot list the clients", why, advise("check which nodes are up", "status"))


def read_nodes(cluster: Cluster, members: Sequence[Member], timeout: float) -> list[Listing]:
    """Return a listing for each member. `timeout` applies to each page."""
    listings = [Listing(member) for member in members]
    unfinished: dict[str, Listing] = {}
    for listing in listings:
        if listing.member.status is None:
            listing.missing = listing.member.absence
        else:
            unfinished[listing.member.route] = listing
    while unfinished:
        unfinished = _read_pages(cluster, unfinished, Deadline(timeout))
    return listings


def _read_pages(cluster: Cluster, listings: dict[str, Listing], deadline: Deadline) -> dict[str, Listing]:
    """Read the next page at each address. Return the listings that have more pages."""
    asked = cluster.ask(listings, lambda address: GetClients(0, listings[address].head.following), deadline)
    for address, reason in asked.reasons.items():
        listings[address].missing = reason
    for address, failed in asked.failed.items():
        listings[address].failed = failed
        listings[address].missing = failed.message
    unfinished = {}
    for address, answer in asked.answers.items():
        try:
            if listings[address].add(answer.page, cluster.cluster_id):
                unfinished[address] = listings[address]
        except ValueError as error:
            listings[address].missing = str(error)
    return unfinished


def read_gateways(cluster: Cluster, view: View, members: Sequence[Member], timeout: float) -> list[Listing]:
    """Return a listing for the gateway of each member that has one. All are asked at once."""
    urls, deadline = view.gateway_urls, Deadline(timeout)
    found = {member.id: Listing(member, urls[member.id]) for member in members if member.id in urls}

    def read(member: Member) -> None:
        listing = Listing(member, urls[member.id])
        try:
            _read_gateway(cluster, view, listing, deadline)
        except OSError as error:
            listing.missing = os_reason(error)[0]
        except ValueError as error:
            listing.missing = str(error)[:200]
        found[member.id] = listing

    # Daemon threads, because a name lookup has no timeout.
    threads = [threading.Thread(target=read, args=(each.member,), daemon=True) for each in found.values()]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(deadline.remaining())
    return list(found.values())


def _read_gateway(cluster: Cluster, view: View, listing: Listing, deadline: Deadline) -> None:
    """Read all pages. Raises OSError, ValueError."""
    if serves_only_its_machine(view, listing.url):
        raise ValueError(ONLY_LOCAL)
    identity, agent = gateway_identity(view.name, listing.member.name), f"{OWN_PROGRAM}/{__version__}"
    has_more = True
    while has_more:
        path = f"{CLIENTS_PATH}?after={listing.head.following}"
        status, body = get(listing.url, path, agent, identity, cluster.trust, deadline)
        if status == HTTPStatus.FORBIDDEN:
            raise ValueError("it shows them only over TLS, to a caller with the right status")
        if status != HTTPStatus.OK:
            raise ValueError(f"it answers with HTTP status {status}")
        has_more = listing.add(body, view.cluster_id)
    if listing.url.startswith("http://"):
        # Without TLS, no client has a name. Any program may answer here, and must not blame one.
        for row in listing.rows:
            row.client = ""
