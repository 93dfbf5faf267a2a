"""Plans the changes of a cluster that exists: joins, removals and certificates. rollout.py adds the restarts."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.view import Member
from raftctl.deploy.facts import Facts, Wishes
from raftctl.deploy.outsiders import stop_options
from raftctl.deploy.read_only import disable_advice, may_stay_enabled
from raftctl.deploy.rollout import RolloutPlanner
from raftctl.deploy.standing import Standings
from raftctl.deploy.state import Placement, Removal, State
from raftctl.deploy.steps import Do, Plan, explained
from raftctl.deploy.versions import programs_of, running_version
from raftctl.members.plan import Action, plan_steps
from raftnode.cli_common.advice import advise, advise_shell, raftctl
from raftnode.cli_common.errors import RefusedError
from raftnode.cli_common.text import printable
from raftnode.config.cluster_file import ClusterNode
from raftnode.wire.address import same_address
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.revocations import by_serial, subject_of
from raftnode.wire.tolerance import MemberState

MEMBER_STEPS: Final = {Action.PROMOTE: Do.PROMOTE, Action.TRANSFER: Do.TRANSFER, Action.REMOVE: Do.REMOVE}


class UpkeepPlanner(RolloutPlanner):
    """Plans what is safe with the machines that answer, and names the rest."""

    def __init__(self, facts: Facts, wishes: Wishes, standings: Standings) -> None:
        super().__init__(facts, wishes, standings)
        self.kinds = {node.name: node.kind for node in facts.file.nodes}
        self.removals: dict[str, Removal] = {}
        self.joining: list[Placement] = []
        state = self.plan.state
        if state.cluster_id not in ("", facts.cluster_id):
            state = replace(state, old_ids=(*state.old_ids, state.cluster_id), source="", absent={}, removals=())
        members = tuple(sorted(facts.members or facts.places))
        self.plan.state = replace(state, cluster_id=facts.cluster_id, founding=None, members=members, is_retired=False)

    def build(self) -> Plan:
        self._stop_old_clusters()
        if not self.facts.has_leader:
            return self._regain_leader()
        self._choose_removals()
        for place in self.reachable:
            self._classify(place)
        self._postpone_removals()
        self._stop_namesakes()
        places = [*self.kept, *self.joining]
        self.install(places, self.joining, self._version())
        # A node of the boot line that has no data joins again as soon as its name is free. A member that is down may be
        # such a node by now, and its stop costs no vote.
        self._stop_removed(removal for removal in self.removals.values() if not self._is_up(removal))
        # A node that needs the name or the machine of a member has to wait for its removal.
        first = [removal for removal in self.removals.values() if self._successor(removal.place)]
        for removal in first:
            if self._is_member(removal):
                self.plan.on([removal.place], Do.REMOVE)
                del self.members[removal.place.name]
            self._retire(removal)
        self.issue(places, self.joining)
        self.send_to_members(self.kept, self._needed_members())
        self.start(self.kept)
        self._join()
        self._change_votes()
        revoked = self.plan.places(Do.REVOKE)
        for removal in self.removals.values():
            if removal not in first and not self._is_member(removal):
                self._retire(removal)
        if self.plan.places(Do.REVOKE) != revoked:
            self.send_certificates(places)
        self.update_in_turn(places)
        self.schedule_backups(places)
        self._finish()
        self._share_revocations()
        return self.plan

    def _stop_old_clusters(self) -> None:
        """Stop the nodes that were off when their cluster was replaced, unless they may be production's."""
        facts, state, plan = self.facts, self.plan.state, self.plan
        found = {p.host: p for p in (*state.removed, *state.unstopped, *self.reachable) if p.host in facts.reports}
        old = []
        for host, place in found.items():
            standing = self.standings[host]
            is_replaced = standing.is_replaced or self.report(place).cluster_id in state.old_ids
            if is_replaced and not standing.is_spared:
                old.append(place)
        self.stop(old, *may_stay_enabled(facts, old))
        spared = [place for place in state.unstopped if self.standings[place.host].is_spared]
        back = plan.places(Do.STOP)
        silent = [place for place in state.unstopped if place.host not in facts.reports and state.old_ids]
        plan.state = replace(state, unstopped=tuple(dict.fromkeys((*silent, *back, *spared))))

        for place in back:
            report = self.report(place)
            if report.node.is_running or not report.stays_enabled:
                verb = "is back with" if report.node.is_running else "may have run"
                plan.notes.append(f"warning: {place} {verb} a replaced cluster; check whether clients have used it")
            if report.stays_enabled:
                plan.notes.append(disable_advice(facts, place, needs_stop=self.standings[place.host].is_replaced))
        for place in silent:
            plan.notes.append(
                f"warning: {place} was never disabled, and may come back with the old cluster; if its disk is gone for "
                f"good, pass --forget {place.name}"
            )
        self._note_spared(spared)

    def _note_spared(self, spared: list[Placement]) -> None:
        """Say how to stop the old nodes that may be production's."""
        plan, back = self.plan, []
        for place in spared:
            report = self.report(place)
            if report.stays_enabled and not report.node.is_running:
                # Nothing is left to do until its disk is writable.
                plan.notes.append(disable_advice(self.facts, place, needs_stop=True))
            else:
                back.append(place)
        if back:
            text = (
                f"the cluster that this directory has replaced is back on {', '.join(map(str, back))}; to stop it, "
                f"pass {stop_options(back)}; if this directory is a drill, pass "
                + " ".join(f"--forget {place.name}" for place in back)
            )
            is_on = any(self.report(place).node.is_on for place in back)
            (plan.left if is_on else plan.notes).append(text)

    def _regain_leader(self) -> Plan:
        """Start the nodes that have data. All else needs a leader."""
        facts, plan = self.facts, self.plan
        moved = {place.name for place in facts.members} - {p.name for p in facts.members if p in facts.places}
        # A node that is to be removed may have lost entries, and then must not vote.
        barred = {*moved, *self.wishes.remove}
        places = [p for p in self.reachable if self._node_id(p) is not None and p.name not in barred]
        places = list(filter(self._can_be_certified, places))
        self.install((place for place in places if not self.report(place).node.is_running), (), self._version())
        self.issue(places, ())
        self.send_to_members(places, [p.name for p in plan.state.members if p.name not in self.wishes.remove])
        self.start(places)
        voters = {name for name, member in self.members.items() if member.kind == "voter"}
        # The file may have nodes that have yet to join, and lack members that have yet to leave.
        voters = voters or {p.name for p in plan.state.members if self.kinds.get(p.name, "voter") == "voter"}
        running = {place.name for place in places} | {name for name, m in self.members.items() if m.status}
        if facts.view and facts.view.unreachable_leader:
            plan.left.append(f"{facts.view.without_leader} from this computer, and the other steps need it")
        elif 2 * len(voters & running) > len(voters):
            plan.add(Do.AWAIT_LEADER)
            plan.continues = True
        elif unlisted := [place for place in plan.state.members if place.name in moved and self._node_id(place)]:
            plan.left.append(
                f"there is no quorum without {', '.join(map(str, unlisted))}; write these members into the file again"
            )
        elif self.wishes.remove:
            plan.left.append("a removal needs a quorum; first deploy without --remove")
        else:
            plan.left.append(
                f"there is no quorum without {', '.join(sorted(voters - running))}; if their data is gone for good: "
                + raftctl("deploy", facts.file.path, "--recover")
            )
        return plan

    def _version(self) -> str:
        """Return the version for a new machine. If the members have no package, this is only their release."""
        leader = self.facts.view.leader if self.facts.view else None
        return running_version(self.facts, gateways=False) or (leader.version if leader else "")

    def _needed_members(self) -> list[str]:
        """Return the members that must not be locked out: those that stay, and those that their quorum still needs."""
        voters = [m for m in self.members.values() if m.kind == "voter"]
        has_quorum = 2 * sum(m.up and not self.is_revoked(m.name) for m in voters) > len(voters)
        return [name for name, m in self.members.items() if name not in self.removals or (m.up and not has_quorum)]

    def _node_id(self, place: Placement) -> int | None:
        """Return the id in the data directory on a machine, if it is this node's in this cluster."""
        owner = self.report(place).identity if place.host in self.facts.reports else None
        is_own = owner and (owner.cluster_id, owner.node_name) == (self.facts.cluster_id, place.name)
        return owner.node_id if owner and is_own else None

    def _is_member(self, removal: Removal) -> bool:
        return any(member.id == removal.node_id for member in self.members.values())

    def _is_up(self, removal: Removal) -> bool:
        return any(member.id == removal.node_id and member.up for member in self.members.values())

    def _successor(self, old: Placement) -> Placement | None:
        """Return the node of the file that has the name or the machine of `old`."""
        return next((place for place in self.facts.places if old.name == place.name or old.host == place.host), None)

    def _choose_removals(self) -> None:
        # A node that has joined again is a new member, and needs a new removal.
        begun = tuple(removal for removal in self.plan.state.removals if not has_rejoined(self.facts, removal))
        state = self.plan.state = replace(self.plan.state, removals=begun)
        # An interrupted removal continues without --remove only if the member is already gone.
        self.removals = {r.place.name: r for r in state.removals if not self._is_member(r)}
        absent = [
            place.name
            for place in self.reachable
            if (m := self.members.get(place.name)) and m.id == state.absent.get(m.name) and not m.up
            # It may have been set up by hand since.
            if not (self._node_id(place) and self.report(place).has_run)
        ]
        for name in (*self.wishes.remove, *absent):
            if name not in self.removals and (removal := self._removal(name)):
                self.removals[name] = removal

    def _removal(self, name: str) -> Removal | None:
        """Return the removal of a node; None if nothing is left to remove."""
        state, member = self.facts.state, self.members.get(name)
        if member is None:
            known = [
                p for p in (*self.facts.places, *state.members, *state.removed, *state.unstopped) if p.name == name
            ]
            for place in known:
                if (node_id := self._node_id(place)) is not None:
                    return Removal(place, node_id, self.serials_of(name))
            return Removal(known[0], 0, self.serials_of(name)) if known and name not in self.kinds else None
        place = Placement(name, member.address)
        if not (member.up and self._successor(place)):
            return Removal(place, member.id, self.serials_of(name))
        if place in self.facts.places and any(removed.name == name for removed in state.removed):
            self.plan.notes.append(f"{name} has joined again, and works; to rebuild it once more, stop it first")
            return None
        raise RefusedError(
            f"{name} works, and its name or machine is still in {self.facts.file.path}",
            "it would lose its data, and the cluster would have one member less until it has joined again",
            "to remove it for good, delete it from the file; to rebuild it, stop it first",
        )

    def _classify(self, place: Placement) -> None:
        """Decide whether a node of the file keeps its data, joins, or needs the operator."""
        report, name = self.report(place), place.name
        leaving = {removal.node_id for removal in self.removals.values()}
        staying = [member for member in self.members.values() if member.id not in leaving]
        member = next((m for m in staying if m.name == name), None)
        owner = report.identity if report.cluster_id == self.facts.cluster_id else None
        rival = next((m for m in staying if m.name != name and same_address(m.address, place.address)), None)
        if rival:
            problem = f"the member {rival.name} has this address; to replace it, pass --remove {rival.name}"
        elif member and member.up and not same_address(member.address, place.address):
            host = Placement(name, member.address).host
            problem = (
                f"the member works at {member.address}; to replace it, give the new node another name; to move it, see "
                "MOVE A NODE TO ANOTHER ADDRESS in raft-operations(7); "
            ) + advise("to undo the edit", "deploy", self.facts.file.path, "--adopt", host)
        elif member and not same_address(member.address, place.address):
            problem = (
                f"the member is at {member.address}; see MOVE A NODE TO ANOTHER ADDRESS in raft-operations(7), or "
                f"pass --remove {name} to let it join again without its data"
            )
        elif member and member.status and member.state in (MemberState.REJECTED.value, MemberState.LOST_LOG.value):
            problem = f"it has lost data ({member.state}); pass --remove {name} to let it join again"
        elif member and member.state == MemberState.FULL.value:
            problem = "its disk is full"
        elif member and owner and owner.node_id == member.id and self._is_locked_out(name):
            problem = advise(
                "the members refuse its certificate; renew it", "tls renew", name, "-f", self.facts.file.path
            )
        elif member and owner and owner.node_id == member.id:
            if self._can_be_certified(place):
                self.kept.append(place)
            return
        elif owner and owner.node_id not in leaving:
            problem = (
                f"the machine has the data of {owner.node_name} (id {owner.node_id}); to move it aside, pass "
                f"--remove {owner.node_name}"
            )
        elif member and member.has_run:
            problem = f"its data is gone; mount its volume, or pass --remove {name} to let it join again"
        else:
            if self._can_be_certified(place, needs_new=name in self.removals or self.is_revoked(name)):
                self.joining.append(place)
            return
        self.plan.left.append(f"{place}: " + problem)

    def _is_locked_out(self, name: str) -> bool:
        issued = self.facts.certificates.get(name)
        return issued is not None and by_serial(issued.serial) in self.facts.shared_revocations

    def _can_be_certified(self, place: Placement, *, needs_new: bool = False) -> bool:
        """Return whether a node has or can get a certificate. If not, say why."""
        obstacle = self.facts.cannot_sign
        if obstacle is None or (self.has_certificate(place.name) and not needs_new):
            return True
        self.plan.left.append(f"{place} needs a certificate: " + explained(obstacle))
        return False

    def _postpone_removals(self) -> None:
        """Keep a member whose replacement is not ready."""
        unready = [place for place in self.facts.places if place not in (*self.kept, *self.joining)]
        awaited = [place for place in unready if self._needs_vote(place)]
        for name, removal in list(self.removals.items()):
            if not self._is_member(removal):
                continue
            if successor := self._successor(removal.place):
                missing = [successor] if successor in unready else []
            else:
                missing = awaited if self.members[name].kind == "voter" else []
            if missing:
                self.plan.left.append(f"{name} stays a member until {missing[0]} can join")
                del self.removals[name]

    def _stop_namesakes(self) -> None:
        """Stop the removed nodes of --remove whose names now belong to members on other machines."""
        names = set(self.wishes.remove) - self.removals.keys()
        used = {place.host for place in (*self.facts.members, *self.facts.places)}
        self.stop(p for p in self.facts.state.removed if p.name in names and p.host not in used and self._node_id(p))

    def _needs_vote(self, place: Placement) -> bool:
        member = self.members.get(place.name)
        return self.kinds[place.name] == "voter" and (member is None or member.kind == "learner")

    def _retire(self, removal: Removal) -> None:
        """Stop a removed node, and revoke its certificates."""
        place = removal.place
        if place.host not in self.facts.reports:
            self.plan.notes.append(f"cannot stop {place}; if its machine comes back, pass --remove {place.name} again")
        self._stop_removed([removal])
        self.revoke(place, removal.serials)

    def _stop_removed(self, removals: Iterable[Removal]) -> None:
        """Stop the nodes whose stop is not planned yet, unless their machines are silent or have other nodes' data."""
        places = []
        for removal in removals:
            report = self.facts.reports.get(removal.place.host)
            if report is None or removal.place in self.plan.places(Do.STOP):
                continue
            if report.identity is None or self._node_id(removal.place) == removal.node_id:
                places.append(removal.place)
        self.stop(places)

    def _join(self) -> None:
        stopped = {place.host for place in self.plan.places(Do.STOP)}
        self.stop(place for place in self.joining if place.host not in stopped)
        self.plan.on((place for place in self.joining if self.report(place).has_data), Do.SET_ASIDE)
        self.send_certificates(self.joining)
        self.send_settings(self.joining)
        # They take turns, because the leader gives out ids in order.
        for place in self.joining:
            kind = "observer" if self.kinds[place.name] == "observer" else "learner"
            self.plan.on([place], Do.JOIN, kind)
            self.members[place.name] = _newcomer(place, kind)
        self.plan.on(self.joining, Do.START)
        self.await_up(self.joining)

    def _change_votes(self) -> None:
        """Exchange old voters for new ones. The planner of `cluster apply` orders the other changes."""
        leaving = [name for name, removal in self.removals.items() if self._is_member(removal)]
        rising = [place for place in (*self.kept, *self.joining) if self._needs_vote(place)]
        voters = [name for name in leaving if self.members[name].kind == "voter"]
        for old, new in zip(sorted(voters, key=lambda name: self.members[name].up), rising, strict=False):
            self.plan.on([new], Do.REPLACE, old)
            self.members[new.name] = self.members[new.name]._replace(kind="voter", up=True)
            del self.members[old]
        promoted = {place.name for place in rising}
        wanted = [
            ClusterNode(m.id, name, m.address, None, "voter" if name in promoted else m.kind)
            for name, m in self.members.items()
            if name not in leaving
        ]
        assert self.facts.view is not None, "there is a leader"
        for step in plan_steps(wanted, self.facts.view._replace(members=tuple(self.members.values()))):
            if not step.is_safe:
                self.plan.left.append(f"cannot {step} until more voters are up: it would leave {step.after}")
                break
            self.plan.on([Placement(step.member, step.address)], MEMBER_STEPS[step.action])
            if step.action is Action.REMOVE:
                del self.members[step.member]
            elif step.action is Action.PROMOTE:
                self.members[step.member] = self.members[step.member]._replace(kind="voter", up=True)

    def _finish(self) -> None:
        facts, plan = self.facts, self.plan
        for name, member in self.members.items():
            if name not in self.kinds and name not in self.wishes.remove:
                plan.notes.append(f"{name} is a member, but is not in the file; to remove it, pass --remove {name}")
            elif self.kinds.get(name, member.kind) != member.kind and member.kind != "learner":
                apply = raftctl("cluster apply -f", facts.file.path)
                reason = f"the kind of {name} is {member.kind}, not {self.kinds[name]}; to change it"
                plan.notes.append(advise_shell(reason, apply))
        for place in self.kept:
            if directory := self.report(place).credentials:
                plan.notes.append(
                    f"warning: {place.name} reads its TLS files from {printable(directory)}, so this command's "
                    "tokens and renewals do not reach it; start it without --credentials, or give --install to "
                    "the commands that issue them: see RENEW CERTIFICATES in raft-operations(7)"
                )
        versions = {place.name: programs_of(self.report(place).package) or "no package" for place in self.kept}
        if len(set(versions.values())) > 1 and not self.wishes.upgrade:
            each = ", ".join(f"{name} has {version}" for name, version in versions.items())
            plan.notes.append(f"warning: {each}; to give all the same version, pass --upgrade")
        if plan.steps:
            plan.state = replace(plan.state, removals=tuple(self.removals.values()))
            asked = [r for name, r in self.removals.items() if name in self.wishes.remove]
            if names := ", ".join(str(removal.place) for removal in asked):
                plan.question = ", and ".join(
                    filter(None, (f"remove {names} from cluster {facts.file.name}", plan.question))
                )
        # A file without any of the members is probably a copy for other machines, and must not become their record.
        if plan.steps or (self.kept and (facts.unrecorded or plan.state != facts.state or plan.state.removals)):
            plan.add(Do.RECORD, *(facts.unrecorded if facts.unrecorded and not plan.steps else ["the records"]))

    def _share_revocations(self) -> None:
        """Give the members' list the revocations of the file. This comes last, when the nodes run."""
        facts, plan = self.facts, self.plan
        revocations = {*facts.unshared.ready, *map(by_serial, self._revoked)}
        for revocation, holder in facts.unshared.in_use.items():
            if holder.removesuffix(GATEWAY_SUFFIX) in self.removals or self._gets_valid_certificate(holder):
                revocations.add(revocation)
            else:
                reason = (
                    f"warning: the revocation of {subject_of(revocation)} is not shared, because {holder} still uses "
                    "that certificate; to replace it"
                )
                plan.notes.append(advise(reason, "tls renew", holder, "--install", "-f", facts.file.path))
        if revocations:
            plan.add(Do.SHARE, *sorted(map(subject_of, revocations)))

    def _gets_valid_certificate(self, holder: str) -> bool:
        """Return whether the steps so far send a node or gateway a certificate that is not revoked."""
        receivers = [place.name for place in self.plan.places(Do.SEND_CERTIFICATE)]
        receivers += [place.name + GATEWAY_SUFFIX for place in self.plan.places(Do.SEND_GATEWAY_CERTIFICATE)]
        return holder in receivers and not self.is_revoked(holder)


def _newcomer(place: Placement, kind: str) -> Member:
    """Return a member that has yet to join. Its id is unknown."""
    return Member(-1, place.name, place.address, kind, kind, "", False, None, None, None, None, None, None, None, None)


def has_rejoined(facts: Facts, removal: Removal) -> bool:
    """Return whether a node that was to leave for good is a member under a new id, as the boot line can make it."""
    if facts.view is None or removal.place in facts.places:
        return False
    for member in facts.view.members:
        if member.name == removal.place.name and same_address(member.address, removal.place.address):
            return member.id != removal.node_id
    return False


def settled(facts: Facts) -> State:
    """Return the state after all steps of a plan. `facts` has the new view."""
    assert facts.view is not None, "there is a leader"
    state, members = facts.state, {member.id: member for member in facts.view.members}
    gone = [removal for removal in state.removals if removal.node_id not in members]
    return replace(
        state.with_package(running_version(facts)),
        members=tuple(sorted(facts.members)),
        absent={name: node for name, node in state.absent.items() if node in members and not members[node].up},
        removals=(),
        removed=tuple(dict.fromkeys((*(removal.place for removal in gone), *state.removed))),
    )
