"""Every type of event, with the level of its line in the daemon's log. raftnode(8) explains them."""

from typing import Final

SEQUENCE_MAX: Final = 2**62
"""The highest sequence of an event, because cursors have a limited length."""

OTHER_TYPES: Final = "*"
"""In a selection of the newest events, the key whose count applies to each type that has no key."""

EVENT_LEVELS: Final = {
    "node.started": "info",
    "node.stopped": "info",
    "node.failed": "error",
    "node.paused": "warn",
    "node.impaired": "warn",
    "node.recovered": "info",
    "node.refused": "warn",
    "node.removed": "warn",
    "node.revoked": "error",
    "node.wiped": "error",
    "role.changed": "info",
    "leader.changed": "info",
    "leader.ready": "info",
    "leader.stopping": "info",
    "leader.unreachable": "warn",
    "quorum.lost": "error",
    "quorum.recovered": "info",
    "writes.resumed": "warn",
    "transfer.begun": "info",
    "transfer.ended": "info",
    "transfer.requested": "info",
    "member.added": "info",
    "member.promoted": "info",
    "member.changed": "info",
    "member.removed": "info",
    "member.updated": "info",
    "member.drained": "info",
    "member.undrained": "info",
    "member.impaired": "warn",
    "member.recovered": "info",
    "level.raised": "info",
    "peer.connected": "info",
    "peer.disconnected": "info",
    "peer.refused": "warn",
    "snapshot.taken": "info",
    "snapshot.installed": "info",
    "snapshot.sending": "info",
    "snapshot.sent": "info",
    "snapshot.saved": "info",
    "snapshot.failed": "warn",
    "storage.full": "error",
    "storage.recovered": "info",
    "storage.slow": "warn",
    "storage.damaged": "error",
    "storage.healed": "info",
    "storage.past_dropped": "warn",
    "storage.scrubbed": "info",
    "quota.exceeded": "error",
    "events.not_saved": "warn",
    "access.denied": "warn",
    "admin.request": "info",
    "client.plain": "info",
    "tls.revoked": "info",
    "tls.revocations_not_saved": "error",
    "tls.reloaded": "info",
    "tls.reload_failed": "error",
    "tls.expiring": "warn",
    "tls.expired_peer": "warn",
    "tls.useless_revocation": "warn",
}
"""The line is written if log.level is this level or a less important one."""

EVENT_PATTERNS: Final = (*EVENT_LEVELS, *dict.fromkeys(f"{name.partition('.')[0]}.*" for name in EVENT_LEVELS))
"""The patterns that a request may contain: each type, and all types of one subject."""

MEMBER_CHANGES: Final = (
    "member.added",
    "member.promoted",
    "member.changed",
    "member.removed",
    "member.updated",
    "member.drained",
    "member.undrained",
)
"""The events of a committed change of the members. Each has the `index` of its log entry."""
