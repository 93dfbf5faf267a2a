"""Gives the machines their record of the deployment. lineage.py has the rules."""

import hashlib
import os
import time
from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from raftctl.deploy.facts import Facts, Wishes
from raftctl.deploy.lineage import successor
from raftctl.deploy.machines import operator
from raftctl.deploy.site import Site
from raftctl.deploy.standing import binding_records, find_standings
from raftctl.deploy.state import Deployment, Placement, Stamp
from raftnode.cli_common.errors import UnknownOutcomeError
from raftnode.config.values import rfc3339


class Publisher:
    """Sends the record to the cluster's reachable machines and to the `new` machines. It skips spared machines.

    With `only_pki`, edits of the cluster file and the settings are left out, because they are not being deployed.
    """

    def __init__(
        self, site: Site, facts: Facts, wishes: Wishes, new: Iterable[Placement] = (), *, only_pki: bool = False
    ) -> None:
        self._site = site
        added = {place.host: place for place in new}
        standings, records = find_standings(facts, wishes), binding_records(facts)
        related = [host for host in facts.reports if standings[host].is_related]
        places = {host: facts.asked[host] for host in related} | added
        self._places = {host: place for host, place in places.items() if not standings[host].is_spared}
        self._wiped = {host for host in related if facts.reports[host].is_wiped and host not in added}
        """These get only the copy beside the backups, because their data volume may only be unmounted."""
        self._held = {
            host: found.state.stamp.id
            for host, found in records.items()
            if host in self._wiped or facts.reports[host].record == facts.reports[host].spare_record
        }
        """By host: the stamp that all its copies have."""
        newest = max(records.values(), key=lambda found: found.state.stamp.serial, default=None)
        self._issued = newest.issued if newest else {}
        self._files = (newest.files if newest else {}) if only_pki else None

    def _content(self) -> tuple[Deployment, str]:
        """Return the deployment without its stamp, and the digest of that."""
        site = self._site
        files = site.texts if self._files is None else self._files
        authorities, access, issued = site.pki.public_texts()
        content = Deployment(replace(site.state, stamp=Stamp()), files, authorities, access, self._issued | issued)
        return content, hashlib.sha256(msgspec.json.encode(content, order="sorted")).hexdigest()

    def _lagging(self) -> list[Placement]:
        return [place for host, place in self._places.items() if self._held.get(host) != self._site.state.stamp.id]

    @property
    def is_needed(self) -> bool:
        return bool(self._lagging()) or self._content()[1] != self._site.state.stamp.digest

    def publish(self) -> list[str]:
        """Stamp any change, and send the record where it is missing. Return warnings. Raises CommandError."""
        site, (content, digest) = self._site, self._content()
        if digest != site.state.stamp.digest:
            site.save(
                site.state, successor(site.state.stamp, os.urandom(8).hex(), digest, operator(), rfc3339(time.time()))
            )
        record = replace(content, state=site.state)
        done, failures = site.machines.each(
            self._lagging(), lambda place: site.send_record(place, record, only_spare=place.host in self._wiped)
        )
        self._held |= dict.fromkeys(done, site.state.stamp.id)
        # A machine with a full or broken disk must not prevent its own replacement.
        reasons = [f"{self._places.pop(host)}: {reason}" for host, reason in failures.items()]
        if reasons and not self._places:
            raise UnknownOutcomeError(
                "no machine can record the deployment", "; ".join(reasons), "correct the cause", code="E_MACHINE_FAILED"
            )
        warnings = [f"warning: {self._places[host]}: {warning}" for host, warning in done.items() if warning]
        return [*warnings, *(f"warning: cannot record the deployment on {reason}" for reason in reasons)]
