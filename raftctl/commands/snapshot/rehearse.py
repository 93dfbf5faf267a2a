"""raftctl snapshot rehearse: restore a backup into a temporary cluster, and check that it has the live cluster's data.

Both clusters are read in the same way, a page of keys at a time. The backup ends at some entry of the live cluster's
log. If a key of the live cluster has a revision up to that entry, the backup must have it with the same content. All
other keys were written since, each by a later entry.

The temporary cluster has one node, on a free loopback port, with TLS.
"""

import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Annotated, Any, Final
from uuid import uuid4

from msgspec.structs import replace

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cluster.comparison import KeyPage, KeysFound, first_surplus, item_text, page_query, read_page
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import view_with_leader
from raftctl.cluster.view import View
from raftctl.launcher.certificates import issue_all
from raftctl.launcher.processes import Child, start_node
from raftctl.launcher.waiting import loading_s, wait_for_answers, wait_for_leader
from raftctl.local.atomic_write import whole_file
from raftctl.local.cluster_files import local_credentials
from raftctl.local.credentials import load_credentials
from raftctl.local.scratch import scratch_directory
from raftctl.offline.snapshot_contents import keys_needed, read_expiring
from raftctl.output.progress import reported
from raftctl.output.report import Column, Report
from raftctl.output.text import escape_key, escape_text, shown_time
from raftctl.pki import open_pki_beside
from raftctl.snapshots.files import head_record, level_of, machine_of, opened, sha256_of
from raftctl.snapshots.restoring import restore_node
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import (
    EXIT_REFUSED,
    CommandError,
    ConditionFalse,
    ConflictError,
    InternalError,
    NotAllowedError,
    UnknownOutcomeError,
)
from raftnode.cli_common.interrupts import tell_if_interrupted, uninterrupted
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.deadline import Deadline
from raftnode.command_line.command import Arg, Opt
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.settings import template
from raftnode.storage.snapshot_file import StoredSnapshot
from raftnode.wire.client import Consistency, Read
from raftnode.wire.counted import counted
from raftnode.wire.frame import FrameError
from raftnode.wire.kv import CHANGED_KEYS_MAX
from raftnode.wire.leases import LEASE_LEVEL
from raftnode.wire.txn import DELETED_KEYS_MAX


@dataclass
class Rehearsal:
    """The result of reading the backup, and the live cluster if there is one."""

    index: int
    """The last entry that the backup includes."""
    expiring: frozenset[bytes] = frozenset()
    """The keys of the backup that have a TTL or a lease. They may end in the restored cluster while it is read."""
    keys_per_entry: int = 1
    """How many keys one entry of the live cluster can change."""
    backup: KeysFound = field(default_factory=KeysFound)
    live: KeysFound = field(default_factory=KeysFound)
    live_index: int = 0
    """The last entry that the live cluster had applied when it was last read."""
    changed: int = 0
    """How many keys were written or deleted since the backup."""
    difference: str = ""
    """A difference that later writes cannot explain; "" for none."""

    def compare(self, backup: KeyPage, live: KeyPage, end: bytes | None) -> None:
        """Compare the keys of both sides up to `end`; None: to the last one."""
        self.live_index = live.applied
        if self.expiring:
            left = {key: item for key, item in live.items.items() if key in backup.items or key not in self.expiring}
            live = live._replace(items=left)
        wrong = first_surplus(KeyPage(self.index, backup.items, None), live, end)
        if wrong is not None and not self.difference:
            self.difference = (
                f"key {escape_key(wrong)}: {item_text(backup.items.get(wrong))} in the backup, "
                f"{item_text(live.items.get(wrong))} in the live cluster"
            )
        keys = (key for key in backup.items.keys() | live.items.keys() if end is None or key <= end)
        self.changed += sum(backup.items.get(key) != live.items.get(key) for key in keys)

    def finish(self) -> None:
        """Check the totals: the entries after the backup must be enough for the keys that changed."""
        written = max(self.live_index - self.index, 0)
        if self.changed > written * self.keys_per_entry and not self.difference:
            differ = "1 key differs" if self.changed == 1 else f"{self.changed} keys differ"
            self.difference = f"{differ}, though the live cluster has only {counted(written, 'entry')} after the backup"


def keys_per_entry(backup_level: int, live_level: int) -> int:
    """Return how many keys one entry after the backup can have changed, from the two feature levels."""
    if live_level < LEASE_LEVEL:
        return CHANGED_KEYS_MAX if live_level > 1 else 1
    # The entry that raises the level converts all keys of old gateways. An Expire ends keys, and then a whole lease.
    return sys.maxsize if backup_level < LEASE_LEVEL else CHANGED_KEYS_MAX + DELETED_KEYS_MAX


def read_both(
    restored: Cluster, live: Cluster | None, found: Rehearsal, timeout: float, progress: Callable[[str], None]
) -> None:
    """Read all keys of the restored cluster into `found`, and compare them with the live one's. Raises CommandError.

    `timeout` is how long each page may take.
    """
    start: bytes | None = b""
    while start is not None:
        backup = read_keys(restored, start, timeout)
        now = None if live is None else read_keys(live, start, timeout)
        end = min((p.end for p in (backup, now) if p is not None and p.end is not None), default=None)
        _add(found.backup, backup, end)
        if now is not None:
            _add(found.live, now, end)
            found.compare(backup, now, end)
        progress(f"read {counted(found.backup.count, 'key')}")
        start = None if end is None else end + b"\0"
    if live is not None:
        found.finish()


def _add(keys: KeysFound, page: KeyPage, end: bytes | None) -> None:
    keys.add([item for key, item in page.items.items() if end is None or key <= end], page.applied)


def read_keys(cluster: Cluster, start: bytes, timeout: float) -> KeyPage:
    """Return the page of a cluster's keys that begins at `start`, as they are now. Raises CommandError."""
    cluster.deadline = Deadline(timeout)
    answer = cluster.call(Read(0, page_query(start), Consistency.LINEARIZABLE))
    try:
        return read_page(answer)
    except FrameError as error:
        raise InternalError(
            "a node did not return its keys", str(error), advise("see which versions the nodes run", "status -o wide")
        ) from error


NAME: Final = "rehearsal"
SETTINGS: Final = {"raft.election_timeout_min": 0.2, "raft.election_timeout_max": 0.3}
"""A single voter can elect itself at once."""
LEFT: Final = ("interrupted", "the rehearsal's node was stopped, and its directory removed", "repeat the command")


@command("snapshot rehearse", connects=True, runs_nodes=True, timeout=60.0)
def rehearse(
    ctx: CommandContext,
    file: Annotated[str, Arg("SNAPSHOT", "A file that snapshot save wrote.")],
    *,
    compare: Annotated[
        bool,
        Opt("--compare", "Compare it with the live cluster (the default if one is named).", negative="--no-compare"),
    ] = True,
) -> None:
    """Test a backup: restore it into a temporary cluster on this machine, read all keys, and report how long that took.

    On this machine, it needs as much memory as a node, and as much space as SNAPSHOT in TMPDIR or /tmp. It cleans up
    even if it fails or is interrupted.

    If a live cluster is named, the command compares the keys that were not written since the backup and do not expire
    during the rehearsal. --timeout applies to the new node's election, and then to each page of keys.

    If it fails, the exit code is:

    - 3: SNAPSHOT is damaged, or a key that should be the same differs in the live cluster.
    - 4: The live cluster does not answer.
    - 6: There is not enough free space in the temporary directory.
    - 8: SNAPSHOT is not a backup of the live cluster.
    - 9: You lack permission to read the keys of the live cluster, for example with the role backup.

    Example: raftctl snapshot rehearse backup.snap
    """
    with opened(file, uncached=True) as (stored, _):
        if machine := machine_of(stored):
            raise keys_needed(
                file,
                machine,
                advise("restore it, and start the program on that directory; see", "snapshot restore --help"),
            )
    with (
        tell_if_interrupted(lambda: LEFT),
        opened(file) as (stored, chunks),
        _live_cluster(ctx, stored.cluster_id, compare=compare) as (live, view),
    ):
        sha256 = sha256_of(file)
        # A linearizable read, because the commit index in a new leader's status may lag.
        behind = None if live is None else read_keys(live, b"", ctx.timeout).applied - stored.index
        found = Rehearsal(stored.index)
        if view is not None and view.leader is not None:
            found.keys_per_entry = keys_per_entry(level_of(stored), view.leader.level)
        begun = time.monotonic()
        with _restored(ctx, stored) as restored:
            restore_s = time.monotonic() - begun
            if live is not None and level_of(stored) > 1:
                found.expiring = frozenset(read_expiring(chunks))
            read_both(restored, live, found, ctx.timeout, ctx.progress())
            read_s = time.monotonic() - begun - restore_s
    if behind is not None and behind < 0:
        found.difference = f"the live cluster is {counted(-behind, 'entry')} behind the backup: it has lost them"
    record = {
        "ok": not found.difference,
        **head_record(stored),
        "sha256": sha256,
        "keys": _keys_record(found.backup),
        "restore_seconds": round(restore_s, 3),
        "read_seconds": round(read_s, 3),
        "live": None if view is None else _live_record(view, found, behind),
    }
    ctx.output.emit(_report(record, found))
    if found.difference:
        raise ConditionFalse(
            "the live cluster contradicts the backup",
            found.difference,
            advise("keep this backup, and those before it; see whether the members agree", "cluster verify"),
            code="E_DIFFERENT",
        )


def _live_record(view: View, found: Rehearsal, behind: int | None) -> dict[str, Any]:
    return {
        "cluster": {"id": view.cluster_id, "name": view.name},
        "index": found.live_index,
        "entries_behind": behind,
        "keys": _keys_record(found.live),
        "keys_changed": found.changed,
        "difference": found.difference or None,
    }


def _report(record: dict[str, Any], found: Rehearsal) -> Report:
    return Report(
        "snapshot.rehearse",
        record,
        _title(record),
        [Column(c) for c in ("STATE", "INDEX", "KEYS", "SHA-256 OF THE KEYS")],
        [
            _row("backup", found.index, found.backup),
            *([] if record["live"] is None else [_row("live", found.live_index, found.live)]),
        ],
        names=["ok" if record["ok"] else "different"],
    )


def _keys_record(keys: KeysFound) -> dict[str, Any]:
    return {"count": keys.count, "sha256": keys.sha256}


def _row(name: str, index: int, keys: KeysFound) -> list[str | None]:
    return [name, str(index), str(keys.count), keys.sha256]


def _title(record: dict[str, Any]) -> str:
    live = record["live"]
    lines = [
        f"{escape_text(record['file'])}  {'OK' if record['ok'] else 'DIFFERENT'}  restored in "
        f"{record['restore_seconds']:.1f} s, read in {record['read_seconds']:.1f} s; taken "
        f"{shown_time(record['created_at'])}",
        f"sha256 {record['sha256']}",
    ]
    if live is not None:
        behind = live["entries_behind"]
        ahead = f"is {counted(behind, 'entry')} ahead" if behind else "has no newer entries"
        lines.append(
            f"cluster {escape_text(live['cluster']['name'])} {ahead}; keys changed since: {live['keys_changed']}"
        )
    return "\n".join(lines)


@contextmanager
def _live_cluster(
    ctx: CommandContext, cluster_id: str, *, compare: bool
) -> Iterator[tuple[Cluster | None, View | None]]:
    """Give the cluster to compare with, and its view; None if there is none. Raises CommandError."""
    if not compare or not ctx.names_endpoints:
        yield None, None
        return
    with ExitStack() as stack:
        try:
            cluster = stack.enter_context(ctx.cluster())
            view = view_with_leader(cluster)
            # Check this before the restore, because a client that may copy snapshots may lack the right to read keys.
            read_keys(cluster, b"", ctx.timeout)
        except CommandError as error:
            alone = ctx.command_line(compare=False)
            if isinstance(error, NotAllowedError):
                # The role backup is meant to read no keys, so more rights are the second choice.
                right = "comparing needs the right to read keys; " + error.next_step
                error.next_step = "rehearse without the live cluster: " + alone + "; " + right
            else:
                error.next_step += "; or rehearse without it: " + alone
            raise
        if cluster_id and view.cluster_id != cluster_id:
            raise ConflictError(
                f"the backup does not belong to the running cluster {view.name}",
                f"it belongs to cluster {cluster_id}, but the nodes belong to {view.cluster_id}; a restore or a "
                "recovery changes the id",
                "connect to the right cluster, or rehearse without it: " + ctx.command_line(compare=False),
            )
        yield cluster, view


@contextmanager
def _restored(ctx: CommandContext, stored: StoredSnapshot) -> Iterator[Cluster]:
    """Give a cluster of one node that was restored from a snapshot and leads. Raises CommandError."""
    with scratch_directory("rehearse") as directory, _children() as children, socket.socket() as holder:
        # While this socket is bound but does not listen, the node can use the port, but no other program can.
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        node = ClusterNode(1, "n1", f"127.0.0.1:{holder.getsockname()[1]}", directory / "n1")
        plan = ClusterFile(directory / "cluster.toml", NAME, cluster_id := uuid4().hex, cluster_id, (node,))
        try:
            # The backup may revoke the name of this cluster's admin.
            restore_node(ctx, replace(stored, revocations=()), plan, node, node.data_path)
            with whole_file(os.path.join(node.data_path, data_files.SETTINGS)) as write:
                write(template(SETTINGS).encode())
            trust = _secure(plan)
            deadline = ctx.patience()
            deadline.allow(loading_s(plan.nodes))
            with uninterrupted():
                children.append(start_node(node))
            with reported("starting a node with the restored data"):
                wait_for_answers(plan.nodes, plan.id, children, deadline, trust)
                with Cluster([node.address], deadline, plan.id, trust) as cluster:
                    wait_for_leader(cluster, children, ("-e", node.address), required=True)
        except CommandError as error:
            _explain(error, children)
            raise
        with Cluster([node.address], deadline, plan.id, trust) as cluster:
            yield cluster


def _explain(error: CommandError, children: list[Child]) -> None:
    """Give an error better advice, and the end of the node's log, because the log will be removed."""
    if children:
        error.what = f"the restored node did not start: {error.what}"
        if isinstance(error, UnknownOutcomeError):
            error.why = "it was stopped, and its directory removed"
        error.details = error.details or children[0].log_tail()
        error.next_step = advise("increase --timeout, or restore it permanently", "cluster init DIR --restore FILE")
    if error.exit_code == EXIT_REFUSED:
        error.next_step = "free some space, or set TMPDIR to a directory on another disk"


def _secure(plan: ClusterFile) -> TlsConfig:
    """Give the node certificates, so that no other user of this machine can read the backup's keys from it."""
    issue_all(open_pki_beside(str(plan.path)), plan)
    return load_credentials(local_credentials(plan))


@contextmanager
def _children() -> Iterator[list[Child]]:
    """Give a list for processes. After the block, they are gone."""
    children: list[Child] = []
    try:
        yield children
    finally:
        interrupted: KeyboardInterrupt | None = None
        while True:
            try:
                _kill(children)
                break
            except KeyboardInterrupt as again:
                interrupted = again
        if interrupted is not None:
            raise interrupted


def _kill(children: list[Child]) -> None:
    """End the processes. It may be interrupted, and called again."""
    for child in children:
        while child.poll() is None:
            os.kill(child.pid, signal.SIGKILL)
            time.sleep(0.01)
