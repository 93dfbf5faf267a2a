"""Plans a new cluster: an empty one, or one that replaces the old cluster with a backup.

Two steps divide a restore. Before NEW_ID, no data has been touched, and a plain deployment starts the old cluster
again. From there to COMMIT, only a restore is accepted. No new node starts before COMMIT, so a repeated restore never
discards a write of the new cluster.
"""

from collections.abc import Collection
from statistics import mode

from msgspec.structs import replace

from raftctl.deploy.catalog import restore_advice
from raftctl.deploy.facts import Facts, Wishes, place_of
from raftctl.deploy.lineage import access_in
from raftctl.deploy.lost_keys import is_listed, missing_keys, reuse_warning, silence_warning
from raftctl.deploy.read_only import check_writable, may_stay_enabled, reboot_warning
from raftctl.deploy.revisions import is_refused
from raftctl.deploy.standing import Standings
from raftctl.deploy.state import Founding, Placement, State
from raftctl.deploy.steps import Do, Plan, Planner
from raftctl.deploy.versions import programs_of
from raftnode.cli_common.advice import advise_shell, completed, join
from raftnode.cli_common.errors import RefusedError
from raftnode.config.access_file import ACCESS_FILE
from raftnode.config.cluster_file import ClusterFile, derived_id
from raftnode.config.data_files import REVOKED
from raftnode.wire.revocations import by_serial


def voters_digest(file: ClusterFile) -> str:
    return derived_id(file.name, file.voters)


class FoundingPlanner(Planner):
    """Plans up to the first leader. The other nodes and the gateways are left to the next plan."""

    def __init__(self, facts: Facts, wishes: Wishes, standings: Standings) -> None:
        super().__init__(facts, wishes, standings)
        self.founders = [place for place in map(place_of, facts.file.voters) if place in self.reachable]
        if 2 * len(self.founders) <= len(facts.file.voters):
            raise self._refusal(
                "a new cluster needs the machines of a majority of its voters",
                "bring them back, or write other machines into the file",
            )

    def _refusal(self, what: str, advice: str) -> RefusedError:
        return RefusedError(what, completed(join("; ", self.plan.left)), advice, code="E_QUORUM")

    def form(self) -> Plan:
        """Plan an empty cluster."""
        facts, plan, begun = self.facts, self.plan, self.facts.state.founding
        for place in self.founders:
            if self.report(place).has_run or (self.report(place).has_data and not begun):
                raise RefusedError(
                    f"{place} has the remains of a data directory",
                    "an empty cluster is formed only on empty machines",
                    "move them away, or " + restore_advice(facts),
                    code="E_LOST_DATA",
                )
        # Certificates are the only trace of a cluster that another tool has formed.
        may_have_existed = not begun and any(place.name in facts.certificates for place in facts.places)
        if may_have_existed and plan.left:
            raise self._refusal("a machine that cannot be used may have the cluster's data", "bring it back")
        self.install(self.founders, self.founders, "")
        self.stop(self.founders)
        if may_have_existed and not facts.file.given_id:
            plan.add(Do.NEW_ID)
        else:
            plan.state = plan.state.with_founding(Founding(facts.file.id, "", voters_digest(facts.file)))
        self._create(self.founders, Do.FORMAT)
        return self._start()

    def restore(self) -> Plan:
        """Plan a cluster from a backup, or from the best surviving directory."""
        facts, plan, recovers = self.facts, self.plan, self.wishes.recover
        check_writable(facts)
        self._check_revocations()
        source = self.wishes.recorded_source
        begun = facts.state.founding if facts.state.founding and facts.state.founding.source == source else None
        if facts.has_old_quorum:
            # The best directory of a quorum has every acknowledged write, so begin again with it.
            begun = None
        kept_id = begun.cluster_id if begun and begun.voters == voters_digest(facts.file) else None
        if kept_id != facts.file.given_id or is_refused(facts.file.given_id, facts.now):
            kept_id = None
        missing = [place for place in self.founders if self.report(place).cluster_id != kept_id]
        needs_rescue = recovers and not begun
        old = self._old_nodes()
        self._plan_backup_folder(kept_id)

        if recovers and begun:
            plan.add(Do.FIND_RESCUE)
        self.install(self.founders, self.founders, self._version())
        if not needs_rescue:
            plan.on(missing, Do.SEND_BACKUP)
        if facts.has_leader:
            plan.add(Do.SAVE_LIVE)
        plan.on(old, Do.STOP, *may_stay_enabled(facts, old))
        plan.notes += [reboot_warning(place) for place in old if self.report(place).stays_enabled]
        if not recovers and not facts.state.founding and any(self.report(place).identity for place in old):
            plan.add(Do.SAVE_STOPPED)
        if needs_rescue:
            plan.add(Do.RESCUE)
            plan.on(missing, Do.SEND_BACKUP)
        if kept_id is None:
            plan.add(Do.NEW_ID)
        self._lock_out_lost_disks()
        self._create(missing, Do.RESTORE)
        plan.add(Do.OUTWAIT_LOCKS)
        origin = "the best surviving directory" if recovers else "the backup"
        where = f" on {', '.join(place.host for place in facts.members)}" if facts.members else ""
        plan.question = (
            f"replace cluster {facts.file.name}{where} with a new one from {origin}, without any later write"
        )
        return self._start()

    def _check_revocations(self) -> None:
        """Warn of each unreadable file of revocations. Raises RefusedError if no copy of the members' list is left."""
        reports = self.facts.data_reports
        damaged = [f"{REVOKED} on {host}" for host, report in reports.items() if report.has_damaged_list]
        if damaged and len(damaged) == len(reports):
            raise RefusedError(
                f"cannot read {', '.join(damaged)}",
                "the new cluster could admit revoked clients",
                "bring back another member's machine; or delete that file, and repeat each revocation since the backup",
            )
        for host, report in reports.items():
            if report.access and not access_in(report.access).digest:
                damaged.append(f"{ACCESS_FILE} on {host}")
        self.plan.notes += [
            f"warning: cannot read {file}, so a revocation that only it has is lost" for file in damaged
        ]

    def _lock_out_lost_disks(self) -> None:
        """Revoke the keys on the disks that the new cluster lacks, and warn of the keys that must stay valid."""
        facts, plan = self.facts, self.plan
        self.revoke_lost(place for place in facts.members if not is_listed(facts, place))
        for removal in facts.state.removals:
            # COMMIT drops an interrupted removal.
            if not is_listed(facts, removal.place):
                self.revoke(removal.place, set(removal.serials) - self._revoked)
        for place in facts.places:
            # The directory has not taken these over while the old cluster needed them.
            listed = {serial for serial in self.serials_of(place.name) if by_serial(serial) in facts.backup_revocations}
            self.revoke(place, listed - self._revoked)

        reused = []
        for place in self.reachable:
            lost: set[str] = set()
            for name in missing_keys(facts, place):
                own = facts.certificates[name]
                lost.update(own.valid_serials)
                is_renewed = own.is_due and not facts.cannot_sign
                if own.files and not is_renewed and not self.is_revoked(name):
                    lost.remove(own.serial)
                    reused.append(name)
            self.revoke(place, lost - self._revoked)
        # An interrupted run has warned already, and may have issued these keys.
        if reused and not facts.state.founding:
            plan.notes.append(reuse_warning(reused))

        for place in facts.places:
            if place not in self.reachable and not self._revoked.issuperset(self.serials_of(place.name)):
                plan.notes.append(silence_warning(place))

    def _version(self) -> str:
        """Return the version of the machines that stay; "" if all are new."""
        used = {place.host for place in self.facts.members}
        return mode([programs_of(v) for p in self.founders if p.host in used and (v := self.report(p).package)] or [""])

    def _old_nodes(self) -> list[Placement]:
        """Return the nodes to stop, and remember those that cannot be stopped. Refuse if such a node runs."""
        facts, plan = self.facts, self.plan
        for member in facts.view.members if facts.view else ():
            place = Placement(member.name, member.address)
            if (member.up or member.status is not None) and place.host not in facts.reports:
                # On a read-only disk, `disable --now` would not stop the node.
                stop = "sudo systemctl stop raftnode && sudo systemctl disable raftnode"
                raise RefusedError(
                    f"{place} still runs, and cannot be stopped from here",
                    facts.failures[place.host],
                    advise_shell("repair the login, or run this there", stop),
                    code="E_STILL_RUNS",
                )
        members = facts.members or (facts.places if facts.cluster_id else [])
        old_id = facts.cluster_id or facts.state.cluster_id
        nodes = {place.host: place for place in (*plan.state.unstopped, *members)}
        silent = [place for place in nodes.values() if place.host not in facts.reports]
        # A spared member that is on stays in the plan, so that the plan is refused.
        spared = [nodes.pop(host) for host in sorted(nodes) if self.standings[host].is_spared]
        nodes |= {place.host: place for place in spared if place in members and self.report(place).node.is_on}
        # The nodes of an earlier restore stay recorded until STOP has disabled them.
        earlier = [place for place in plan.state.unstopped if self.standings[place.host].is_related]
        unstopped = tuple(dict.fromkeys((*silent, *spared, *earlier)))
        plan.state = replace(plan.state, cluster_id=old_id, members=tuple(members), unstopped=unstopped)
        if silent:
            plan.notes.append(
                f"warning: cannot stop {', '.join(map(str, silent))}. Unless this is a drill, make sure that these "
                "machines stay off: a majority of the old voters would work as a second cluster. Each later run looks "
                "for them"
            )
        nodes |= {place.host: place for place in self.reachable}
        return [place for place in nodes.values() if place in self.reachable or self.standings[place.host].is_related]

    def _plan_backup_folder(self, new_id: str | None) -> None:
        """Say if the new cluster gets its own folder at the remote. Otherwise it keeps that of the old cluster."""
        facts, plan = self.facts, self.plan
        if not facts.state.cluster_id:
            # A new directory has no state, but the old cluster's machines may have kept their records.
            for report in facts.listed_reports.values():
                record = report.deployment
                if record and record.state.cluster_id == facts.cluster_id:
                    plan.state = replace(plan.state, backup_folder=record.state.backup_folder)
        if facts.schedule.remote and _is_elsewhere(plan.state, facts.file):
            target = facts.schedule.in_folder(f"{new_id or 'NEW_CLUSTER_ID'}/NODE").remote
            plan.notes.append(
                f"the new cluster has none of the old one's machines, so it copies its backups to {target}"
            )

    def _create(self, places: list[Placement], action: Do) -> None:
        # The other nodes can wait for their certificates.
        self.issue(self.reachable, self.founders if self.facts.cannot_sign else self.reachable)
        self.plan.on((place for place in places if self.report(place).has_data), Do.SET_ASIDE)
        self.send_certificates(self.founders)
        self.send_settings(self.founders)
        self.plan.on(places, action)

    def _start(self) -> Plan:
        self.plan.add(Do.COMMIT, *(place.name for place in self.founders))
        self.plan.on(self.founders, Do.START)
        self.plan.add(Do.AWAIT_LEADER)
        self.plan.on(self.founders, Do.AWAIT_UP)
        self.plan.continues = True
        return self.plan


def _is_elsewhere(state: State, file: ClusterFile) -> bool:
    """Return whether the file has no machine of the cluster that a restore replaces.

    That is a disaster or a drill. In a drill, the old cluster goes on, and must keep its folder at the remote.
    """
    unfinished = state.founding.cluster_id if state.founding else ""
    if state.cluster_id in ("", unfinished, *state.old_ids):
        # No formed cluster is known, so the members can only be those of an interrupted attempt.
        return True
    old_hosts = {place.host for place in state.members}
    return old_hosts.isdisjoint(place_of(node).host for node in file.nodes)


def committed(state: State, file: ClusterFile, founders: Collection[str]) -> State:
    """Return the state after COMMIT. `founders` are the voters that have a data directory."""
    assert state.founding is not None, "a cluster is being formed"
    gone = [place for place in state.members if file.node(place.name) is None]
    backup_folder = state.backup_folder
    if state.founding.source and _is_elsewhere(state, file):
        backup_folder = state.founding.cluster_id
    return replace(
        state,
        backup_folder=backup_folder,
        cluster_id=state.founding.cluster_id,
        source=state.founding.source,
        old_ids=tuple(old for old in (*state.old_ids, state.cluster_id) if old not in ("", state.founding.cluster_id)),
        members=tuple(sorted(map(place_of, file.voters))),
        founding=None,
        is_retired=False,
        absent={node.name: node.id for node in file.voters if node.name not in founders},
        removals=(),
        removed=tuple(dict.fromkeys((*gone, *state.removed))),
    )
