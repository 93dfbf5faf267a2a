"""Pairs each storage.damaged event with the event that shows its end. For `doctor` and `events explain`."""

from collections.abc import Iterable
from dataclasses import dataclass

from raftctl.cluster.problems import describe_damage
from raftctl.events.fields import node_id_of
from raftnode.wire import legacy
from raftnode.wire.client import EventRecord


@dataclass
class Damage:
    """One damaged file of a node."""

    found: EventRecord
    end: EventRecord | None = None
    """None: no event shows that the damage is over."""

    @property
    def file(self) -> str:
        """The path of the file; empty for nodes up to version 0.2.0, which name it only in the reason."""
        return str(self.found.data.get("file") or "")

    @property
    def reason(self) -> str:
        """The file and what is wrong with it."""
        reason = str(self.found.data.get("reason", ""))
        return describe_damage(self.file, reason) if self.file else legacy.damage(reason)[1]

    @property
    def kind(self) -> str:
        """Either "log" or "snapshot"."""
        return str(self.found.data.get("kind") or legacy.damage(self.reason)[0])

    @property
    def is_self_healing(self) -> bool:
        """Whether the node heals the file and records storage.healed. Nodes up to version 0.2.0 do not."""
        return bool(self.file)

    @property
    def outcome(self) -> str:
        """How the damage ended, or what to do while it lasts."""
        node = self.found.node
        if self.end is None:
            return f"it is not healed yet, so do not restart {node}; see: raftctl doctor"
        if self.end.type == "node.started":
            return f"{node} started again at {self.end.ts}, and could read its log and its newest snapshot"
        return f"{node} healed it at {self.end.ts}"

    def is_ended_by(self, event: EventRecord) -> bool:
        """Return whether a later event of the same node shows that the damage is over."""
        match event.type:
            case "node.started":
                # A node starts only if it can read its whole log and its newest snapshot.
                return True
            case "storage.healed":
                return event.data.get("file") == self.file
            case "snapshot.taken" | "snapshot.installed":
                return self.kind == "snapshot" and not self.is_self_healing
        return False


def find_damage(events: Iterable[EventRecord]) -> list[Damage]:
    """Return all damage that the events show, oldest first."""
    found: list[Damage] = []
    # By id, because a member that was replaced may have the name of its successor.
    unhealed: dict[int, list[Damage]] = {}
    for event in events:
        own = unhealed.setdefault(node_id_of(event), [])
        for damage in own:
            if damage.is_ended_by(event):
                damage.end = event
        own[:] = (damage for damage in own if damage.end is None)
        if event.type == "storage.damaged":
            own.append(Damage(event))
            found.append(own[-1])
    return found
