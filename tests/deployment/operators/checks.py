"""The rules that every command must keep. Each raises AssertionError."""

import itertools
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from raftctl.cluster.view import View
from raftnode.client import Client
from tests.deployment.loopback import Loopback
from tests.deployment.operators.scene import Directory, Scene, exposed_secrets, number_of

REFUSALS = (2, 3, 4, 5, 6, 8, 9)
CLIENTS = ("billing", "search", "intern")
RCLONE_FILE = "etc/raftnode-backup/rclone.conf"


@dataclass
class Run:
    """One command, and what it found and left."""

    line: str
    before: Scene
    directory: Directory
    contexts: dict[str, dict]
    """The contexts on the operator's computer that do not belong to this directory."""
    reached: set[int] = field(default_factory=set)
    is_disturbed: bool = False
    """Whether it was interrupted, or could not reach a machine that runs."""
    clock: int = 0
    """How many seconds the operator's clock is ahead."""
    waited_s: float = 0
    """How long it would have waited for the locks of a replaced cluster."""
    code: int = 0
    output: str = ""
    after: Scene = field(init=False)
    directory_after: Directory = field(init=False)
    contexts_after: dict[str, dict] = field(init=False)

    def has(self, *options: str) -> bool:
        return not set(options).isdisjoint(self.line.split())

    @property
    def named(self) -> set[int]:
        """The machines that the operator has named, in the file or in the command, now or for an unfinished removal."""
        removed = re.findall(r"--remove (\S+)", self.line)
        state = self.directory.state
        addresses = [
            *re.findall(r"--(?:stop|adopt) (\S+)", self.line),
            *(place["address"] for place in state.get("members", ()) if place["name"] in removed),
            *(removal["place"]["address"] for removal in state.get("removals", ())),
        ]
        return {*self.directory.nodes.values(), *self.directory_after.nodes.values(), *map(number_of, addresses)}

    def changed(self, number: int) -> bool:
        return self.before.machines[number] != self.after.machines[number]


class Memory:
    """What the machines were told, and what the clusters have acknowledged."""

    def __init__(self, site: Loopback) -> None:
        self.site = site
        self.revoked: dict[int, set[str]] = {number: set() for number in site.numbers}
        self.lost_authorities: dict[int, set[str]] = {number: set() for number in site.numbers}
        """Both last as long as the machine's backups, so also after its data directory is gone."""
        self.writes: dict[str, dict[str, int]] = {}
        """By cluster id: the revision of each acknowledged key."""
        self.stored: dict[int, tuple[str, int]] = {}
        """By machine: its cluster, and an index that its log has reached."""
        self.rescued: dict[str, int] = {}
        """By cluster id: the last index that its recovery could reach."""
        self.floors: dict[str, int] = {}
        """By cluster id: the highest revision of its known predecessors."""
        self.issued: set[str] = set()
        """The certificates of all directories."""
        self._keys = itertools.count()

    def next_key(self) -> str:
        return f"write-{next(self._keys)}"

    @property
    def checks(self) -> list[Callable[[Run], None]]:
        """The checks for each command, in their order."""
        return [
            _check_outsiders,
            self._check_revocations,
            self._check_lost_authorities,
            self._note_foundings,
            lambda run: self.update(run.after),
            _check_refusal,
            _check_secrets,
            _check_availability,
            _check_words,
            _check_rotation,
            _check_issuers,
            _check_remote_settings,
            _check_renewal,
            _check_way_back,
        ]

    def _check_revocations(self, run: Run) -> None:
        known = run.directory.revoked.union(*(self.revoked[number] for number in run.reached))
        assert run.directory.revoked <= run.directory_after.revoked, "the directory has dropped a revocation"
        is_complete = run.code == 0 and run.line.startswith("deploy")
        is_complete &= not run.has("--adopt", "--retire", "--dry-run", "--list-backups")
        for number, after in run.after.machines.items():
            before = run.before.machines[number]
            is_new = after.process and after.process != before.process
            is_matched = is_complete and after.process and number in run.directory.nodes.values()
            if is_new or is_matched or after.revoked != before.revoked:
                assert known <= after.revoked, f"machine {number} admits {known - after.revoked}"

    def _check_lost_authorities(self, run: Run) -> None:
        lost = set(run.directory.state.get("lost_authorities", ()))
        lost = lost.union(*(self.lost_authorities[number] for number in run.reached))
        for name, issuer in run.directory_after.issuers.items():
            if name not in self.issued:
                assert issuer not in lost, "a lost CA has signed a certificate"
        self.issued |= run.directory_after.issuers.keys()
        for number, after in run.after.machines.items():
            before = run.before.machines[number].authorities
            if after.authorities != before:
                assert after.authorities - lost, f"machine {number} trusts only a lost CA"
                assert not before or lost.isdisjoint(after.authorities - before), "a lost CA is trusted again"

    def _note_foundings(self, run: Run) -> None:
        """Note what a new cluster owes to the earlier ones."""
        before, after = run.directory.state, run.directory_after.state
        old_id = before.get("cluster_id", "")
        if run.has("--recover") and "founding" not in before:
            logs = [self.stored[n] for n in run.reached if n in self.stored and run.before.machines[n].cluster_id]
            self.rescued[old_id] = max((index for cluster_id, index in logs if cluster_id == old_id), default=0)
        new_id = after.get("cluster_id", "")
        if new_id in ("", old_id, *self.floors) or run.has("--adopt"):
            return
        assert not old_id or run.has("--restore", "--recover"), "a cluster was replaced without a restore"
        known = {old_id, *before.get("old_ids", ()), *(self.stored[n][0] for n in run.reached if n in self.stored)}
        self.floors[new_id] = max((r for each in known for r in self.writes.get(each, {}).values()), default=0)
        if after.get("source") == "rescue":
            kept = {key: r for key, r in self.writes.get(old_id, {}).items() if r <= self.rescued[old_id]}
            self.writes[new_id] = kept

    def _client(self, view: View) -> Client:
        address = view.leader.address
        return Client(address, credentials=str(self.site.data(number_of(address)) / "tls"), timeout=120)

    def keys_of(self, view: View) -> set[str]:
        with self._client(view) as client:
            return {entry.key.decode() for entry in client.list("")}

    def update(self, scene: Scene) -> None:
        """Check the keys of each working cluster, and write another one."""
        for number, machine in scene.machines.items():
            self.revoked[number] |= machine.revoked
            self.lost_authorities[number] |= machine.lost_authorities
        for cluster_id, view in scene.working.items():
            writes = self.writes.setdefault(cluster_id, {})
            with self._client(view) as client:
                missing = writes.keys() - {entry.key.decode() for entry in client.list("")}
                assert not missing, f"cluster {cluster_id} has lost the acknowledged writes {missing}"
                key = self.next_key()
                revision = client.put(key, "").revision
            floor = max([self.floors.get(cluster_id, 0), *writes.values()])
            writes[key] = revision
            self.floors[cluster_id] = 0
            assert revision > floor, f"the revisions have fallen from {floor} to {revision}"
            for member in view.members:
                if member.status:
                    self.stored[number_of(member.address)] = cluster_id, member.status.commit_index


def _check_outsiders(run: Run) -> None:
    for cluster_id, view in run.before.working.items():
        hosts = run.before.hosts_of(cluster_id)
        if not hosts.isdisjoint(run.named):
            continue
        changed = [n for n in hosts if run.before.machines[n].cluster_id == cluster_id and run.changed(n)]
        assert not changed, f"the machines {changed} of a working cluster outside the file were stopped or changed"
        is_same = cluster_id in run.after.working and run.after.hosts_of(cluster_id) == hosts
        assert is_same, "a working cluster outside the file has lost its quorum, or has other members"
        for name, context in run.contexts.items():
            if context.get("cluster_id") == view.cluster_id:
                assert run.contexts_after[name] == context, f"the context {name} was taken over"


def _check_refusal(run: Run) -> None:
    if run.code in REFUSALS or run.has("--dry-run", "--list-backups"):
        assert not [n for n in run.after.machines if run.changed(n)], "a refusal or a dry run has changed a machine"
        assert run.directory_after.files == run.directory.files, "a refusal or a dry run has changed the directory"


def _check_secrets(_: Run) -> None:
    exposed = exposed_secrets(Path())
    assert not exposed, f"other users can read {exposed}"


def _check_availability(run: Run) -> None:
    """Only a retirement may end with fewer working clusters, unless the run was disturbed or had a faulty package."""
    for number, machine in run.after.machines.items():
        if run.before.machines[number].process and not machine.process and "enabled" not in machine.setup:
            assert "running.gateway" not in machine.setup, f"machine {number} keeps its gateway without its node"
    if run.is_disturbed or run.has("--retire", "--upgrade"):
        return
    for cluster_id in run.before.working:
        successor = run.directory_after.state.get("cluster_id")
        assert {cluster_id, successor} & run.after.working.keys(), "a working cluster has stopped working"


def _check_words(run: Run) -> None:
    assert run.code in (0, 7, 130, *REFUSALS), "an internal error"
    assert " | ssh " not in run.output, "the printed commands bypass the serial"
    if run.code == 0 and "founding" in run.directory_after.state and not run.has("--dry-run"):
        assert " matches " not in run.output, "the cluster is said to match in the middle of a restore"


def _check_rotation(run: Run) -> None:
    if run.line.startswith("tls") and run.directory.authorities:
        assert run.directory.authorities[-1] in run.directory_after.authorities, "a rotation has dropped the new CA"


def _check_issuers(run: Run) -> None:
    for number, after in run.after.machines.items():
        if after.issuer not in ("", *after.authorities):
            before = run.before.machines[number]
            is_old = before.issuer not in ("", *before.authorities)
            assert is_old, f"machine {number} got a certificate of a CA that it does not trust"


def _check_remote_settings(run: Run) -> None:
    for number, after in run.after.machines.items():
        old, new = run.before.machines[number].setup.get(RCLONE_FILE), after.setup.get(RCLONE_FILE)
        if old and new and old != new:
            assert "rclone.conf" in run.output, f"the rclone.conf of machine {number} was replaced silently"


def _check_renewal(run: Run) -> None:
    if run.line.startswith("tls renew --all") and run.code == 0 and not run.clock:
        skipped = [name for name in CLIENTS if name not in run.directory.revoked and name not in run.output]
        assert not skipped, f"the clients {skipped} were skipped silently"


def _check_way_back(run: Run) -> None:
    if run.code == 0 and not run.has("--upgrade"):
        assert "go back to version" not in run.output, "the former package is advised although nothing has failed"
