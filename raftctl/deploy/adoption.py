"""--adopt: rebuilds or refreshes a directory from its machines. `plan_adoption()` then plans the certificates."""

import re
import tempfile
import time
from collections.abc import Mapping
from ipaddress import IPv6Address
from pathlib import Path

from msgspec.structs import replace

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
    State,
    load_state,
    save_state,
    state_path,
    write_gitignore,
)
from raftctl.deploy.steps import Do, Plan
from raftctl.local.atomic_write import whole_file
from raftctl.local.cluster_files import load_cluster_file
from raftctl.pki import open_pki_beside
from raftnode.cli_common.errors import ConflictError, NotFound, Unreachable, UsageError
from raftnode.config.access_file import AccessList, render_revoked
from raftnode.config.settings import SettingsError
from raftnode.wire.address import parse_address


class Adoption:
    """The constructor asks the machines, and only `write()` changes anything. Both raise CommandError."""

    def __init__(self, path: Path, host: str, machines: Machines) -> None:
        self.notes: list[str] = []
        self._path, self._machines, self._pki = path, machines, open_pki_beside(str(path))
        self._reports: dict[Placement, MachineReport] = {}
        self._asked: set[str] = set()
        first = _place_at(host)
        reports, failures = machines.reports([first])
        if failures:
            advice = "name another machine of the cluster, or correct the login"
            raise Unreachable(f"cannot use {host}", failures[first.host], advice)
        self._first = report = reports[first.host]
        self.name = report.cluster_name
        self._check_name(host)
        self.deployment = self._newest(report.deployment or self._without_record(first))
        self._texts = self._wanted_texts()
        pki, authorities = self._pki, self._authorities.encode()
        self.is_key_lost = bool(authorities) and pki.signer_of(pki.key_file, authorities) is None

    def _check_name(self, host: str) -> None:
        if not self.name or not (self._first.authorities or self._first.deployment):
            raise NotFound(f"there is nothing to adopt on {host}", "it has no node with TLS", "name another machine")
        names = [self._pki.cluster] if self._pki.exists and self._pki.authorities else []
        try:
            names.append(load_cluster_file(str(self._path), data_dirs=False, warn=lambda *_: None).name)
        except UsageError:
            self.notes.append(f"{self._path} is missing or invalid, so {host} decides which cluster this is")
        if other := next((name for name in names if name != self.name), None):
            why = f"it belongs to cluster {self.name}, and the directory to {other}"
            advice = "name another machine, or a file in a new directory"
            raise ConflictError(f"cannot adopt {host}", why, advice, code="E_WRONG_CLUSTER")

    def _without_record(self, first: Placement) -> Deployment:
        """Return what a machine of 0.4.0 shows. A state of the same cluster knows more, such as replaced nodes."""
        own = self._own_state()
        state = own if own.cluster_id == self._first.cluster_id else State(self._first.cluster_id)
        members = tuple(sorted(Placement(n.name, n.address) for n in members_of(self._machines, first, self._first)))
        state = replace(state, name=self.name, members=members)
        return Deployment(state, {}, self._first.authorities, self._first.access, {})

    def _own_state(self) -> State:
        """Return the directory's state; an empty one if it is damaged, for example by a conflict in git."""
        try:
            return load_state(self._path)
        except UsageError:
            return State()

    def _newest(self, found: Deployment) -> Deployment:
        """Follow the members to the newest descendant of a record, because the first machine may have been off."""
        places = [place for place in (*found.state.members, *found.state.unstopped) if place.host not in self._asked]
        self._asked.update(place.host for place in places)
        reports, failures = self._machines.reports(places)
        self.notes += [f"warning: cannot ask {host}: {reason}" for host, reason in failures.items()]
        self._reports |= {p: r for p in places if (r := reports.get(p.host)) and r.cluster_name == self.name}
        stamp = found.state.stamp
        others = [
            d for report in self._reports.values() if (d := report.deployment) and not includes(stamp, d.state.stamp)
        ]
        if later := [other for other in others if not stamp.id or includes(other.state.stamp, stamp)]:
            return self._newest(max(later, key=lambda other: other.state.stamp.serial))
        diverged = {other.state.stamp.id: other.state.stamp for other in others}.values()
        self.notes += [f"warning: the machines have diverged; only the revocations are kept of {s}" for s in diverged]
        return replace(found, state=replace(found.state, stamp=overruling(stamp, diverged)))

    def _in_use(self, texts: list[str], recorded: str) -> str:
        """Return the file that all members have, which may have been copied by hand; otherwise the recorded one."""
        is_agreed = len(texts) == len(self.deployment.state.members) and len(set(texts)) == 1
        return texts[0] if is_agreed and texts[0] else recorded

    @property
    def _members(self) -> dict[Placement, MachineReport]:
        return {place: report for place, report in self._reports.items() if place in self.deployment.state.members}

    @property
    def _authorities(self) -> str:
        return self._in_use([report.authorities for report in self._members.values()], self.deployment.authorities)

    def _access(self) -> str:
        """Return access.toml with every revocation that a machine or the directory has."""
        text = self._in_use([report.access for report in self._members.values()], self.deployment.access)
        others = [self.deployment.access, _text_of(self._pki.access_file) or ""]
        others += [report.access for report in (self._first, *self._reports.values())]
        missing = {entry for other in others for entry in revocations_in(other)} - revocations_in(text)
        return "\n".join([text, *(render_revoked(key, value) for key, value in sorted(missing))])

    def _wanted_texts(self) -> dict[Path, str | None]:
        """Return the content of each file; None: it should not exist. A machine cannot choose other paths."""
        path, pki, found = self._path, self._pki, self.deployment
        files = found.files if CLUSTER_FILE in found.files else reconstructed_files(self._machines, self._members)
        texts: dict[Path, str | None] = dict.fromkeys(settings_files(path.parent))
        texts |= {path.with_name(name): text for name, text in files.items() if is_settings_file(name)}
        texts |= {pki.record_of(key): text for key, text in found.issued.items() if re.fullmatch("[0-9A-F]+", key)}
        common = {pki.authorities_file: self._authorities or None, pki.access_file: self._access() or None}
        return {**texts, path: files[CLUSTER_FILE], **common}

    @property
    def changes(self) -> list[Path]:
        """The files that differ from the machines'."""
        found = [path for path, text in self._texts.items() if _text_of(path) != text]
        found += [self._pki.key_file] if self.is_key_lost else []
        return found + ([state_path(self._path)] if self._own_state() != self.deployment.state else [])

    def plan(self) -> Plan:
        """Return what `write()` would do."""
        plan, issued = Plan(self.deployment.state, notes=self.notes), self._pki.record_of("").parent
        shown = [(issued if path.parent == issued else path).relative_to(self._path.parent) for path in self.changes]
        if shown:
            plan.add(Do.ADOPT, *map(str, dict.fromkeys(shown)))
        plan.notes.append(f"cluster {self.name} has {plan.state.stamp if plan.state.stamp.id else 'no serial yet'}")
        try:
            AccessList.load(self._pki.access_file)
        except SettingsError as error:
            plan.notes.append(f"warning: {error}; repeat any revocation that only this file has")
        if self.is_key_lost:
            plan.notes.append(f"{self._pki.key_file} is missing, or another CA's; if a copy exists, put it there first")
            plan.question = f"make cluster {self.name} trust a new CA beside the one whose key is lost"
        return plan

    def write(self) -> Path | None:
        """Change the directory. Return where its former files are, if it had any.

        The state comes last, so that the directory counts as stale until all else is there.
        """
        pki, state, changes = self._pki, self.deployment.state, self.changes
        aside = self._keep_aside([path for path in changes if path.exists()])
        write_gitignore(self._path)
        pki.directory.mkdir(0o700, exist_ok=True)
        _write({path: self._texts[path] for path in changes if path in self._texts})
        with pki.changing():
            if self.is_key_lost:
                state = replace(state, lost_authorities=tuple(pki.authority_names))
                pki.replace_lost_key()
            if pki.exists:
                pki.spread(pki.authorities_file, pki.authorities_file.name)
        save_state(self._path, state)
        return aside

    def _keep_aside(self, paths: list[Path]) -> Path | None:
        if not paths:
            return None
        parent = self._path.parent / DIRECTORY
        parent.mkdir(0o700, exist_ok=True)
        aside = Path(tempfile.mkdtemp(prefix=time.strftime("before-adopt-%Y%m%dT%H%M%SZ-", time.gmtime()), dir=parent))
        for path in paths:
            target = aside / path.relative_to(self._path.parent)
            target.parent.mkdir(parents=True, exist_ok=True)
            with whole_file(str(target)) as write:
                write(path.read_bytes())
        return aside


def _place_at(host: str) -> Placement:
    """Return a place for a machine whose node and port are not known yet. Raises UsageError."""
    try:
        address = f"[{IPv6Address(host.strip('[]'))}]:1" if ":" in host else f"{host}:1"
        parse_address(address)
    except ValueError as error:
        advice = "give a machine's host without a port, and the login with --user"
        raise UsageError(f"--adopt cannot be {host!r}", "it is not a host name or an IP address", advice) from error
    return Placement("", address)


def _text_of(path: Path) -> str | None:
    """Return a file as a machine would report it; None if it is missing."""
    return path.read_bytes().decode(errors="replace") if path.exists() else None


def _write(texts: Mapping[Path, str | None]) -> None:
    for path, text in texts.items():
        if text is None:
            path.unlink()
            continue
        path.parent.mkdir(0o700, exist_ok=True)
        with whole_file(str(path), replace=True, keep_access=True) as write:
            write(text.encode())
