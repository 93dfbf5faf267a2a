"""--adopt: rebuilds or refreshes a directory from its machines. `plan_adoption()` then plans the certificates."""

import re
import tempfile
import time
from collections.abc import Iterable
from ipaddress import IPv6Address
from pathlib import Path

from msgspec.structs import replace

from raftctl.deploy.certificates import authorities_except, key_advice
from raftctl.deploy.clocks import check_signing_clock
from raftctl.deploy.facts import MachineReport
from raftctl.deploy.lineage import includes, overruling, revocations_in
from raftctl.deploy.machines import Machines
from raftctl.deploy.reconstruction import members_of, reconstructed_files
from raftctl.deploy.settings import is_settings_file, settings_files
from raftctl.deploy.state import (
    CLUSTER_FILE,
    DIRECTORY,
    Deployment,
    Placement,
    Stamp,
    State,
    load_state,
    save_state,
    state_path,
    update_gitignore,
)
from raftctl.deploy.steps import Do, Plan
from raftctl.local.atomic_write import whole_file
from raftctl.local.cluster_files import load_cluster_file
from raftctl.pki import open_pki_beside
from raftnode.cli_common.errors import ConflictError, NotFound, Unreachable, UsageError
from raftnode.config.access_file import AccessList, render_revocations
from raftnode.config.settings import SettingsError
from raftnode.wire.address import parse_address


class Adoption:
    """The constructor asks the machines, and only `write()` changes anything. Both raise CommandError.

    A clone lacks the CA's key by design, so a directory that has a ca.crt gets a new CA only with `yes`.
    """

    def __init__(self, path: Path, host: str, machines: Machines, *, yes: bool = False) -> None:
        self.notes: list[str] = []
        self._path = path
        self._machines = machines
        self._pki = open_pki_beside(str(path), lambda: self.deployment.state.lost_authorities)
        self._reports: dict[Placement, MachineReport] = {}
        """The answers of the machines that a record names, if they belong to this cluster."""
        self._asked_hosts: set[str] = set()
        self._host = host

        place = _place_at(host)
        reports, failures = machines.reports([place])
        if failures:
            advice = "name another machine of the cluster, or correct the login"
            raise Unreachable(f"cannot use {host}", failures[place.host], advice)
        self._first = reports[place.host]
        """The answer of the machine that the operator named."""
        self.name = self._first.cluster_name
        self._check_name(host)

        record = self._first.deployment
        if record is None:
            record = self._derive_record(place)
        self.deployment = self._with_all_losses(self._newest(record))
        self._texts = self._wanted_texts()

        authorities = self._authorities().encode()
        self._lacks_key = bool(authorities) and not self._pki.has_key_for(authorities)
        has_no_key = self._lacks_key and self._pki.signer_of(self._pki.key_file, authorities) is None
        self.is_key_lost = has_no_key and (yes or not self._pki.exists)
        """Whether a new CA is made. A key that is known to be lost shows that a colleague has made one already."""
        if self.is_key_lost:
            check_signing_clock(self._reports)

    def _check_name(self, host: str) -> None:
        """Refuse a machine without a cluster, and a directory of another cluster."""
        has_tls = bool(self._first.authorities) or self._first.deployment is not None
        if not self.name or not has_tls:
            raise NotFound(f"there is nothing to adopt on {host}", "it has no node with TLS", "name another machine")
        own_names = []
        if self._pki.exists and self._pki.authorities:
            own_names.append(self._pki.cluster)
        try:
            own_names.append(load_cluster_file(str(self._path), data_dirs=False, warn=lambda *_: None).name)
        except UsageError:
            self.notes.append(f"{self._path} is missing or invalid, so {host} decides which cluster this is")
        for name in own_names:
            if name and name != self.name:
                why = f"it belongs to cluster {self.name}, and the directory to {name}"
                advice = "name another machine, or a file in a new directory"
                raise ConflictError(f"cannot adopt {host}", why, advice, code="E_WRONG_CLUSTER")

    def _derive_record(self, place: Placement) -> Deployment:
        """Return a record for a machine that has none, as after version 0.4.0."""
        # The directory's state knows more than the machine, such as replaced nodes, if it is of the same cluster.
        state = self._own_state()
        if state.cluster_id != self._first.cluster_id:
            state = State(self._first.cluster_id)
        nodes = members_of(self._machines, place, self._first)
        members = sorted(Placement(node.name, node.address) for node in nodes)
        state = replace(state, name=self.name, members=tuple(members))
        return Deployment(state, {}, self._first.authorities, self._first.access, {})

    def _own_state(self) -> State:
        """Return the directory's state; an empty one if it is damaged, for example by a conflict in git."""
        try:
            return load_state(self._path)
        except UsageError:
            return State()

    def _ask(self, places: Iterable[Placement]) -> None:
        """Add the reports of these machines. Each machine is asked once."""
        new = [place for place in places if place.host not in self._asked_hosts]
        self._asked_hosts.update(place.host for place in new)
        reports, failures = self._machines.reports(new)
        for host, reason in failures.items():
            self.notes.append(f"warning: cannot ask {host}: {reason}")
        for place in new:
            report = reports.get(place.host)
            if report is not None and report.cluster_name == self.name:
                self._reports[place] = report

    def _newest(self, record: Deployment) -> Deployment:
        """Follow the members to the newest descendant of a record, because the first machine may have been off."""
        self._ask((*record.state.members, *record.state.unstopped))
        stamp = record.state.stamp
        descendants: list[Deployment] = []
        diverged: dict[str, Stamp] = {}
        for report in self._reports.values():
            other = report.deployment
            if other is None or includes(stamp, other.state.stamp):
                continue
            # A derived record has no stamp, so any real record is newer.
            if not stamp.id or includes(other.state.stamp, stamp):
                descendants.append(other)
            else:
                diverged[other.state.stamp.id] = other.state.stamp
        if descendants:
            return self._newest(max(descendants, key=lambda other: other.state.stamp.serial))
        for lost in diverged.values():
            self.notes.append(f"warning: the machines have diverged; only the revocations are kept of {lost}")
        state = replace(record.state, stamp=overruling(stamp, diverged.values()))
        return replace(record, state=state)

    def _with_all_losses(self, record: Deployment) -> Deployment:
        """Return the record with every lost CA that the directory or a machine knows of."""
        states = [found.state for report in self._reports.values() if (found := report.deployment)]
        lost = (name for state in (self._own_state(), *states) for name in state.lost_authorities)
        return replace(record, state=record.state.with_lost_authorities(lost))

    def _member_reports(self) -> dict[Placement, MachineReport]:
        members = self.deployment.state.members
        return {place: report for place, report in self._reports.items() if place in members}

    def _in_use(self, texts: list[str], recorded: str) -> str:
        """Return the file that all members have, which may have been copied by hand; otherwise the recorded one."""
        all_answered = len(texts) == len(self.deployment.state.members)
        all_agree = len(set(texts)) == 1
        if all_answered and all_agree and texts[0]:
            return texts[0]
        return recorded

    def _authorities(self) -> str:
        """Return ca.crt. If the record has only lost CAs, add the successors that the directory or a machine has."""
        texts = [report.authorities for report in self._member_reports().values()]
        text = self._in_use(texts, self.deployment.authorities)
        lost = self.deployment.state.lost_authorities
        if not lost or authorities_except(text, lost):
            return text
        others = [
            _text_of(self._pki.authorities_file) or "",
            *(report.authorities for report in self._reports.values()),
        ]
        return text + "".join(dict.fromkeys(pem for other in others for pem in authorities_except(other, lost)))

    def _access(self) -> str:
        """Return access.toml with every revocation that a machine or the directory has."""
        texts = [report.access for report in self._member_reports().values()]
        text = self._in_use(texts, self.deployment.access)

        revocations = set(revocations_in(self.deployment.access))
        revocations |= revocations_in(_text_of(self._pki.access_file) or "")
        for report in (self._first, *self._reports.values()):
            revocations |= revocations_in(report.access)
        missing = revocations - revocations_in(text)
        return f"{text}\n{render_revocations(missing)}" if missing else text

    def _wanted_texts(self) -> dict[Path, str | None]:
        """Return the content of each file; None: it should not exist."""
        files = self.deployment.files
        if CLUSTER_FILE not in files:
            files = reconstructed_files(self._machines, self._member_reports())

        # The directory's own settings go, unless the machines have them too.
        texts: dict[Path, str | None] = dict.fromkeys(settings_files(self._path.parent))
        # Names are checked, so that a machine cannot choose other paths.
        for name, text in files.items():
            if is_settings_file(name):
                texts[self._path.with_name(name)] = text
        for serial, text in self.deployment.issued.items():
            if re.fullmatch("[0-9A-F]+", serial):
                texts[self._pki.record_of(serial)] = text
        texts[self._path] = files[CLUSTER_FILE]
        texts[self._pki.authorities_file] = self._authorities() or None
        texts[self._pki.access_file] = self._access() or None
        return texts

    def _changes(self) -> list[Path]:
        """Return the files that differ from the machines'."""
        changes = [path for path, text in self._texts.items() if _text_of(path) != text]
        if self.is_key_lost:
            changes.append(self._pki.key_file)
        if self._own_state() != self.deployment.state:
            changes.append(state_path(self._path))
        return changes

    def _shown_changes(self) -> list[str]:
        """Return the changes as relative paths. The issued certificates are many, so their directory stands for all."""
        issued = self._pki.record_of("").parent
        shown: list[str] = []
        for path in self._changes():
            if path.parent == issued:
                path = issued
            name = str(path.relative_to(self._path.parent))
            if name not in shown:
                shown.append(name)
        return shown

    def plan(self) -> Plan:
        """Return what `write()` would do."""
        plan = Plan(self.deployment.state, notes=self.notes)
        if shown := self._shown_changes():
            plan.add(Do.ADOPT, *shown)
        if plan.state.stamp.id:
            plan.notes.append(f"cluster {self.name} has {plan.state.stamp}")
        else:
            plan.notes.append(f"cluster {self.name} has no serial yet")
        try:
            AccessList.load(self._pki.access_file)
        except SettingsError as error:
            plan.notes.append(f"warning: {error}; repeat any revocation that only this file has")
        if self.is_key_lost:
            plan.notes.append(f"{self._pki.key_file} is missing, or another CA's; if a copy exists, put it there first")
            plan.question = f"make cluster {self.name} trust a new CA beside the one whose key is lost"
        elif self._lacks_key:
            plan.notes.append("to issue certificates from here, " + key_advice(self._pki, self._path, self._host))
        return plan

    def write(self) -> Path | None:
        """Change the directory. Return where its former files are, if it had any.

        The state comes last, so that the directory counts as stale until all else is there.
        """
        pki, state = self._pki, self.deployment.state
        changes = self._changes()
        aside = self._keep_aside([path for path in changes if path.exists()])
        update_gitignore(self._path)
        pki.directory.mkdir(0o700, exist_ok=True)
        for path in changes:
            if path == pki.authorities_file and (text := self._texts[path]):
                # Its mode depends on its content, so the former mode is not kept.
                pki.write(path, text.encode())
            elif path in self._texts:
                _write(path, self._texts[path])
        with pki.changing():
            if self.is_key_lost:
                state = state.with_lost_authorities(pki.authority_names)
                pki.replace_lost_key()
            if pki.exists:
                pki.update_copies(pki.authorities_file, pki.authorities_file.name)
        save_state(self._path, state)
        return aside

    def _keep_aside(self, paths: list[Path]) -> Path | None:
        """Copy these files into a new directory, and return it; None if there are no files."""
        if not paths:
            return None
        parent = self._path.parent / DIRECTORY
        parent.mkdir(0o700, exist_ok=True)
        prefix = time.strftime("before-adopt-%Y%m%dT%H%M%SZ-", time.gmtime())
        aside = Path(tempfile.mkdtemp(prefix=prefix, dir=parent))
        for path in paths:
            target = aside / path.relative_to(self._path.parent)
            target.parent.mkdir(parents=True, exist_ok=True)
            with whole_file(str(target)) as write:
                write(path.read_bytes())
        return aside


def _place_at(host: str) -> Placement:
    """Return a place for a machine whose node and port are not known yet. Raises UsageError."""
    address = f"{host}:1"
    try:
        if ":" in host:
            address = f"[{IPv6Address(host.strip('[]'))}]:1"
        parse_address(address)
    except ValueError as error:
        advice = "give a machine's host without a port, and the login with --user"
        raise UsageError(f"--adopt cannot be {host!r}", "it is not a host name or an IP address", advice) from error
    return Placement("", address)


def _text_of(path: Path) -> str | None:
    """Return a file as a machine would report it; None if it is missing."""
    if not path.exists():
        return None
    return path.read_bytes().decode(errors="replace")


def _write(path: Path, text: str | None) -> None:
    """Replace a file, or remove it if `text` is None."""
    if text is None:
        path.unlink()
        return
    path.parent.mkdir(0o700, exist_ok=True)
    with whole_file(str(path), replace=True, keep_access=True) as write:
        write(text.encode())
