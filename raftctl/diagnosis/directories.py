"""Finds problems of data directories, which are read without their nodes."""

import errno
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from raftctl.cluster.waiting import WAITING
from raftctl.diagnosis.findings import (
    AT_AUTHORITY,
    Finding,
    Severity,
    about_revocation,
    by_urgency,
    find_large_files,
    renew_before_joining,
)
from raftctl.diagnosis.healing import KEEP_RUNNING, advise_healing
from raftctl.diagnosis.local_node import RunningNode, address_taken, diagnose_running
from raftctl.diagnosis.node_directory import REVOKED, NodeDirectory, NodeProcess
from raftctl.diagnosis.remedies import MANUAL_PAGE, Embedded, Manual, Step, Target, find_remedies
from raftctl.launcher.processes import locked_by
from raftctl.output.text import format_bytes
from raftctl.recovery.survivors import DAMAGED, EMPTY, UNUSABLE, voters_of
from raftnode.cli_common.advice import advise_shell, raftctl
from raftnode.cli_common.errors import system_error
from raftnode.cli_common.text import quote, quote_path
from raftnode.config import data_files
from raftnode.config.cluster_file import join_command, move_away
from raftnode.config.disk_space import is_low
from raftnode.config.values import rfc3339
from raftnode.storage.inspect import ONLY_THE_PAST
from raftnode.wire.address import same_address

FULL_BYTES: Final = 1 << 20
"""With less free space than this, a node will soon stop storing entries."""

TLS_ERRORS: Final = ("E_TLS_MISSING", "E_TLS_FILES")
"""The error codes of a node without a usable certificate."""

LISTEN_ERRORS: Final = ("E_ADDRESS_IN_USE", "E_LISTEN")
"""The error codes of a node that cannot listen at the address in its settings."""


def diagnose_directories(
    directories: Sequence[NodeDirectory],
    running: Mapping[str, RunningNode] = frozendict(),
    occupants: Mapping[str, RunningNode] = frozendict(),
) -> list[Finding]:
    """Return the problems of the directories, the most urgent first.

    `running` has the nodes that run on them, by the paths of the directories. `occupants` has the other nodes
    that run at their addresses.
    """
    now = time.time()
    found = [*_copies(directories)]
    for directory in directories:
        node = running.get(directory.content.data_dir)
        occupant = occupants.get(directory.content.data_dir)
        found += _data(directory)
        found += _obstacle(directory) if occupant is None else [address_taken(directory, occupant)]
        if directory.obstacle is None or directory.obstacle.code not in TLS_ERRORS:
            found += _certificate(directory, now)
        found += _run(directory)
        found += diagnose_running(directory, node) if node is not None and not directory.removed else ()
        if not any(finding.code == "disk.full" and finding.subject == _name(directory) for finding in found):
            found += _disk(directory)
    remedies = find_remedies(is_embedded=False)
    return by_urgency(finding.placed(remedies) for finding in found)


def _name(directory: NodeDirectory) -> str:
    return directory.content.node or directory.content.data_dir


def _target(directory: NodeDirectory) -> Target:
    if (process := directory.process) is None:
        return Target(_name(directory), directory.content.data_dir)
    return Target(_name(directory), process.data_dir, wants_vote=process.wants_vote)


def _remedies(directory: NodeDirectory) -> Manual:
    return find_remedies(directory.content.data_dir, is_embedded=(directory.process or directory.content).is_embedded)


def _copies(directories: Sequence[NodeDirectory]) -> Iterator[Finding]:
    """Two directories of one member: only one of them may ever run."""
    seen: dict[tuple[str, int | None], str] = {}
    for directory in directories:
        content = directory.content
        key, path = (content.cluster_id, content.id), content.data_dir
        if content.id is not None and key in seen:
            text = f"{seen[key]} and {path} both belong to {content.node}: never run both"
            # By hand, that remedy only compares the directories.
            step = (Embedded() if content.is_embedded else Manual()).recover((seen[key], path))
            yield Finding(Severity.CRITICAL, "identity.twice", _name(directory), text).with_step(step)
        seen.setdefault(key, path)


def _data(directory: NodeDirectory) -> Iterator[Finding]:
    """Files of another user, damage, and settings that the node refuses."""
    content, name = directory.content, _name(directory)
    if directory.foreign is not None:
        text, command = directory.foreign
        runs = directory.process is not None and directory.process.process is not None
        yield Finding(Severity.WARNING if runs else Severity.CRITICAL, "directory.owner", name, text, command)
    if directory.waiting is not None:
        reason, wanted, is_cause_known = directory.waiting
        text = f"the node of {content.data_dir} is waiting without data: {reason}"
        # A volume that is not mounted looks like a new disk.
        look = "" if is_cause_known else "lsblk -f"
        yield Finding(Severity.CRITICAL, WAITING, name, text, look, evidence=(wanted,) if wanted else ())
        return
    if directory.missing is not None:
        state = "has no data" if os.path.isdir(content.data_dir) else "does not exist"
        by_hand = [*directory.missing]
        if os.path.isdir(Path(content.data_dir, data_files.TLS)):
            by_hand.append(f"a new member gets its data with raftnode join: see ADD A NODE in {MANUAL_PAGE}")
        advice = _remedies(directory).fill_empty_directory(by_hand)
        text = f"{content.data_dir} {state}: its disk may be new or not mounted, or the path is wrong"
        evidence: tuple[str, ...] = (*advice, "list the disks and their mount points")
        finding = Finding(Severity.CRITICAL, "directory.unusable", name, text, "lsblk -f", evidence=evidence)
        yield finding.shared("{} have no data")
        return
    if content.state == UNUSABLE:
        text = f"{content.data_dir} cannot be used: {'; '.join(content.reasons)}"
        yield Finding(Severity.CRITICAL, "directory.unusable", name, text, f"ls -la {quote_path(content.data_dir)}")
        return
    if content.state == DAMAGED and not content.is_newer_format and locked_by(content.data_dir) is not None:
        healing = advise_healing(content.data_dir, content.damaged_files, is_embedded=content.is_embedded)
        text = f"the data of {name} is damaged; {KEEP_RUNNING}"
        evidence = (*content.reasons, healing.step, healing.otherwise)
        finding = Finding(Severity.CRITICAL, "directory.damaged", name, text, healing.command, evidence=evidence)
        yield finding.shared("the data of {} is damaged")
    elif content.state == DAMAGED:
        text = f"the data of {name} is damaged: {content.reasons[0]}"
        verify = raftctl("log verify --data-dir", content.data_dir)
        finding = Finding(Severity.CRITICAL, "directory.damaged", name, text, verify, evidence=content.reasons[1:])
        yield finding.shared("the data of {} is damaged", content.reasons[0])
    yield from _past(directory)
    if directory.settings_problem:
        text = f"{name} cannot start with these settings: {directory.settings_problem}"
        # If access.toml is refused, it must be copied again, not edited here.
        check = f"raftnode config check --data-dir {quote(content.data_dir)}"
        remedies = _remedies(directory)
        if directory.is_access_refused:
            step = remedies.send_files([name], Step(check))
        else:
            step = remedies.change_settings(_target(directory))
        finding = Finding(Severity.CRITICAL, "settings.refused", name, text).with_step(step)
        yield finding.shared("{} cannot start with these settings", directory.settings_problem)


def _past(directory: NodeDirectory) -> Iterator[Finding]:
    name, past = _name(directory), directory.past
    if past.damage:
        text = f"the retained past of {name} is damaged: {past.damage[0]}"
        evidence = (*past.damage[1:], ONLY_THE_PAST)
        remedies = _remedies(directory)
        step = remedies.on_host(name, Step(remedies.kernel_warnings))
        yield Finding(Severity.WARNING, "past.damaged", name, text, evidence=evidence).with_step(step)


def _disk(directory: NodeDirectory) -> Iterator[Finding]:
    """A disk that is full or nearly full, whether the node runs or not."""
    path = directory.content.data_dir
    try:
        found = os.statvfs(path)
    except OSError:
        # The directory is missing or may not be read: `_data()` says so.
        return
    free, size = found.f_bavail * found.f_frsize, found.f_blocks * found.f_frsize
    if size and is_low(free, size):
        full = free < FULL_BYTES
        severity, code = (Severity.CRITICAL, "disk.full") if full else (Severity.WARNING, "disk.nearly-full")
        name, left = _name(directory), f"{format_bytes(free)} of {format_bytes(size)} left"
        step = _remedies(directory).make_room(name, Step(find_large_files(path), name))
        finding = Finding(severity, code, name, f"the disk of {name} has {left}").with_step(step)
        yield finding.shared("the disks of {} are full" if full else "the disks of {} are nearly full", left)


def _obstacle(directory: NodeDirectory) -> Iterator[Finding]:
    """Anything else that prevents a node's start, or its next one if it runs, in the words of `raftnode run`."""
    error, name = directory.obstacle, _name(directory)
    if error is None:
        return
    remedies, step = _remedies(directory), Step("")
    evidence = [*error.details, error.next_step]
    if error.code in TLS_ERRORS:
        step = remedies.send_files([name], Step(raftctl("tls node", name), "", (AT_AUTHORITY,)))
    elif system_error(error) == errno.EADDRINUSE:
        step = remedies.check_machine(name, Step("ss -ltnp"))
    elif error.code in LISTEN_ERRORS:
        step = remedies.change_settings(_target(directory))
    evidence += step.instructions
    if error.code in (*TLS_ERRORS, *LISTEN_ERRORS) and not (directory.process and directory.process.is_embedded):
        evidence.append("this may not apply if the node runs with --config, because that file was not read")
    severity, verb = Severity.WARNING, "is running, but would fail to restart"
    headline = "{} are running, but would fail to restart"
    if directory.process is None or directory.process.process is None:
        severity, verb, headline = Severity.CRITICAL, "cannot start", "{} cannot start"
        evidence.append(remedies.start(_target(directory)).advice("then start the node"))
    why = f"{error.what}: {error.why}"
    finding = Finding(severity, "start.refused", name, f"{name} {verb}: {why}", step.command, evidence=tuple(evidence))
    yield finding.shared(headline, why)


def _certificate(directory: NodeDirectory, now: float) -> Iterator[Finding]:
    name, certificate = _name(directory), directory.certificate
    renew = _remedies(directory).renew([name], AT_AUTHORITY)
    if directory.certificate_problem:
        text = f"the certificate of {name} cannot be used: {directory.certificate_problem}"
        is_revoked = directory.certificate_problem == REVOKED
        command, evidence = about_revocation(name) if is_revoked else (renew.command, renew.instructions)
        finding = Finding(Severity.CRITICAL, "certificate.unusable", name, text, command, evidence=evidence)
        yield finding.shared("the certificates of {} cannot be used", directory.certificate_problem)
    elif certificate is not None and now > certificate.renew_at:
        until = certificate.not_after
        ended = until < now
        severity, code = (Severity.CRITICAL, "certificate.ended") if ended else (Severity.WARNING, "certificate.ends")
        text = f"{name}'s certificate {'expired' if ended else 'expires'} on {rfc3339(until)[:10]}"
        finding = Finding(severity, code, name, text).with_step(renew)
        yield finding.shared("the certificates of {} " + ("have expired" if ended else "expire soon"))


def _removed(directory: NodeDirectory, process: NodeProcess) -> Finding:
    """No member talks to a removed node. It can only come back as a new member."""
    name, path = _name(directory), process.data_dir
    members = [voter.address for voter in voters_of(directory.content.members)] if directory.content.members else []
    others = [address for address in members if address and not same_address(address, process.address)]
    join = join_command(others or ["HOST:PORT"], name, process.listen or process.address, Path(path))
    pid, remedies = process.process or 0, _remedies(directory)
    moved = advise_shell(f"{'stop it, and ' if pid else ''}move its data away", move_away(Path(path)))
    evidence: list[str] = ["to let it join again as a new member, " + moved + advise_shell("; then", join)]
    if directory.certificate is not None:
        evidence.append(renew_before_joining(name))
    if pid:
        step = remedies.stop_removed(_target(directory), pid, evidence)
    else:
        step = remedies.rejoin_removed(_target(directory), evidence)
    return Finding(Severity.WARNING, "node.removed", name, directory.removed).with_step(step).shared("{} were removed")


def _run(directory: NodeDirectory) -> Iterator[Finding]:
    """Whether the node runs, and if not, how it ended. If it cannot start, another finding has the first step."""
    name, process = _name(directory), directory.process
    if process is None:
        return
    can_start = directory.obstacle is None and not directory.settings_problem and directory.content.state != DAMAGED
    run = _remedies(directory).start(_target(directory)) if can_start else Step("")
    if directory.removed:
        yield _removed(directory, process)
        return
    if process.is_stopped:
        text = f"the process {process.process} of {name} is stopped (SIGSTOP, Ctrl-Z or a debugger)"
        yield Finding(Severity.CRITICAL, "process.stopped", name, text, f"kill -CONT {process.process}")
    elif process.process is None and directory.failure:
        text = f"{name} is not running because it failed: {directory.failure}"
        finding = Finding(Severity.CRITICAL, "process.failed", name, text).with_step(run)
        yield finding.shared("{} are not running because they failed", directory.failure)
    elif process.process is None and can_start:
        finding = Finding(Severity.WARNING, "process.none", name, f"{name} is not running").with_step(run)
        yield finding.shared("{} are not running", "")
    if directory.content.state == EMPTY:
        text = f"the log of {name} is empty: no leader has reached it yet, or its data was deleted"
        step = run if process.process is None else Step(raftctl("status"))
        finding = Finding(Severity.NOTE, "directory.empty", name, text).with_step(step)
        yield finding.shared("the logs of {} are empty", "no leader has reached them yet, or their data was deleted")
