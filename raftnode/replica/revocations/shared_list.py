"""This node's copy of the shared revocations, and the certificates that it has seen of members and their gateways."""

from collections.abc import Callable, Iterable
from typing import Final

from msgspec.structs import replace

from raftnode.core.errors import StorageError
from raftnode.core.types import NodeId
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.process import Process
from raftnode.storage.data_dir import DataDir
from raftnode.storage.revocation_file import read_revocations, write_revocations
from raftnode.wire.revocations import REVOCATIONS_MAX, ShownCertificates, digest_of, is_serial, summary_of

MERGED_MAX: Final = 10 * REVOCATIONS_MAX
"""The lists of members that were cut off, and of backups, may add up to more than the limit of a request."""

SERIALS_KEPT: Final = 8
"""How many certificates to remember of a member, and of its gateway."""

FORMER_MEMBERS_KEPT: Final = 100

RETRY_SECONDS: Final = 1.0
"""When to try again if the file cannot be saved."""


class SharedList(Component):
    """A revocation is in force at once, even if it cannot be saved. It counts as stored only when it is on the disk."""

    def __init__(self, context: ReplicaContext, *, data_dir: DataDir, process: Process) -> None:
        """Read the file. Raises StorageError."""
        super().__init__(context)
        self._data_dir, self._enforce = data_dir, process.enforce_revocations
        found = read_revocations(data_dir.fs, data_dir.path)
        self.revocations = frozenset(found.revocations)
        self.digest = self._saved_digest = digest_of(self.revocations)
        self.on_added: Callable[[list[str]], None] = lambda added: None
        """Called with new revocations when they are in force."""
        self._shown = {each.id: each for each in found.certificates}
        self._failure = ""
        self._retry_timer = context.timers.timer(lambda now: self._save())

    def start(self) -> None:
        """Put the list in force, before the node accepts connections."""
        self._enforce(self.revocations)

    @property
    def unsaved(self) -> str:
        """Why some revocations are not on the disk; empty: all are."""
        return "" if self._saved_digest == self.digest else self._failure

    def add(self, revocations: Iterable[str], source: str) -> None:
        """Put revocations in force, and save them. `source` is the caller or the member that they come from."""
        room = max(0, MERGED_MAX - len(self.revocations))
        if not (added := sorted(set(revocations) - self.revocations)[:room]):
            return
        self.revocations = self.revocations.union(added)
        self.digest = digest_of(self.revocations)
        self._enforce(self.revocations)
        self._events.emit("tls.revoked", self._node.current_term, revoked=summary_of(added), source=source)
        self._save()
        self.on_added(added)

    # The members' certificates.

    @property
    def certificates(self) -> list[ShownCertificates]:
        """What the present and former members and their gateways have shown."""
        return list(self._shown.values())

    def note_node(self, member: NodeId, serial: str, *, is_present: bool) -> None:
        """Remember a member's certificate. Only the node at the member's address shows the present one for sure."""
        known = self._record_of(member)
        if is_present:
            serials = (*(each for each in known.node if each != serial), serial)
        else:
            serials = known.node if serial in known.node else (*known.node[:-1], serial, *known.node[-1:])
        self._note(known, replace(known, node=serials[-SERIALS_KEPT:]), serial)

    def note_gateway(self, member: NodeId, serial: str) -> None:
        """Remember the certificate of a member's gateway."""
        if serial not in (known := self._record_of(member)).gateway:
            self._note(known, replace(known, gateway=(*known.gateway, serial)[-SERIALS_KEPT:]), serial)

    def _record_of(self, member: NodeId) -> ShownCertificates:
        book = self._address_book
        name = book.own_name if member == self._node.node_id else book.name_of(member)
        return self._shown.get(member) or ShownCertificates(member, name or "")

    def _note(self, known: ShownCertificates, record: ShownCertificates, serial: str) -> None:
        if record == known or not is_serial(serial):
            return
        self._shown[record.id] = record
        former = sorted(member for member in self._shown if not self._address_book.is_member(member))
        for member in former[:-FORMER_MEMBERS_KEPT]:
            del self._shown[member]
        self._save()

    def _save(self) -> None:
        try:
            write_revocations(self._data_dir.fs, self._data_dir.path, self.revocations, self.certificates)
        except StorageError as error:
            # Each attempt writes a new file, so a retry cannot hide a failed fsync.
            if not self._failure:
                self._events.emit("tls.revocations_not_saved", self._node.current_term, reason=str(error))
            self._failure = str(error)
            self._retry_timer.set(self._clock() + RETRY_SECONDS)
        else:
            self._saved_digest, self._failure = self.digest, ""
