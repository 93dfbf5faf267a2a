"""One short sentence for each event. Its subject is the node that recorded the event, unless it names another one.

A template names the event's fields in braces. A part in brackets is left out if the event lacks one of its fields.
{file_name} is the field `file` without its directory, and {why} is the result of `why_role_changed()`.
"""

import posixpath
import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from raftctl.events.fields import is_leaderless, text_of
from raftctl.output.text import escape_text, format_bytes, human_duration, local_time
from raftnode.wire.client import EventRecord
from raftnode.wire.codes import RoleCause, role_cause
lazy from raftctl.output.formats import json_text

TEMPLATES: Final[Mapping[str, str]] = {
    "node.started": "started[ version {version}]",
    "node.stopped": "stopped",
    "node.failed": "failed[: {error}]",
    "node.paused": "was paused for {seconds}",
    "node.impaired": "is impaired[, says {leader}][: {reason}]",
    "node.recovered": "has recovered[, says {leader}]",
    "node.refused": "refused node {peer}[ at {address}][: {reason}]",
    "node.removed": "was removed from the cluster",
    "node.revoked": "is refused, because its certificate was revoked",
    "node.wiped": "has lost its data and no longer campaigns",
    "role.changed": "changed[ from {was}] to {now}[ {why}]",
    "leader.changed": "sees {to} as the leader of term {term}",
    "leader.ready": "accepts writes[ after a gap of {after_seconds}]",
    "leader.stopping": "is stopping, and waits for a voter to take over",
    "leader.unreachable": "leads, but most voters cannot connect to it[: {reason}]",
    "quorum.lost": "lost the quorum[: {reason}]",
    # The event does not say whether the node leads, so this must be true of leaders and followers.
    "quorum.recovered": "sees a working leader again[ after {after_seconds}]",
    "writes.resumed": "commits writes again[ after a stall of {after_seconds}]",
    "transfer.begun": "is transferring the leadership[ to {to}][ ({by})]",
    "transfer.ended": "ended the transfer[ to {to}], outcome {outcome}[: {reason}]",
    "transfer.requested": "was asked[ by {leader}] to take over",
    "member.added": "{member} was added[ as {kind}][ at {address}]",
    "member.promoted": "{member} was promoted to voter",
    "member.changed": "{member} was changed to {kind}",
    "member.removed": "{member} was removed",
    "member.updated": "{member} has a new address[, {address}]",
    "member.drained": "{member} was drained",
    "member.undrained": "{member} is no longer drained",
    "member.impaired": "{member} is impaired[ ({state})][: {reason}]",
    "member.recovered": "{member} has recovered",
    "level.raised": "the feature level was raised[ to {level}][ by {by}]",
    "peer.connected": "connected to {peer}",
    "peer.disconnected": "lost its connection to {peer}",
    "peer.refused": "refused a message[ from {peer}][: {reason}]",
    "snapshot.taken": "took a snapshot[ at index {index}][ ({size_bytes})]",
    "snapshot.installed": "installed a snapshot[ at index {index}][ ({size_bytes})]",
    "snapshot.sending": "is sending a snapshot[ to {peer}][ ({size_bytes})]",
    "snapshot.sent": "sent a snapshot[ to {peer}][ ({size_bytes})]",
    "snapshot.saved": "{caller} saved a backup[ up to index {index}]",
    "snapshot.failed": "could not take a snapshot[: {reason}]",
    "storage.full": "has a full disk[: {reason}]",
    "storage.recovered": "has free disk space again",
    "storage.slow": "has a slow disk[: an fsync took {fsync_seconds}]",
    "storage.damaged": "found damaged data[: {reason}]",
    "storage.healed": "healed[ {kind}][ {file_name}]",
    "storage.past_dropped": "discarded old log entries early[: {reason}]",
    "storage.scrubbed": "checked its files[ ({bytes})][ in {seconds}][; damaged: {damaged}]",
    "quota.exceeded": "refuses writes above the quota[ of {quota_bytes}]",
    "events.not_saved": "could not save its events[: {reason}]",
    "access.denied": "denied {caller}[ the request {request}][, which needs the right {right}]",
    "admin.request": "{caller} asked to {request}[: {outcome}][ ({reason})]",
    "client.plain": "has a client without TLS[ at {host}]",
    "tls.revoked": "revoked {revoked}[, as told by {source}]",
    "tls.revocations_not_saved": "cannot save its revocations[: {reason}]",
    "tls.reloaded": "reloaded its TLS settings[ (mode {mode})]",
    "tls.reload_failed": "could not reload its TLS files[: {reason}]",
    "tls.expiring": "the certificate[ in {file}] expires at {until}",
    "tls.expired_peer": "the certificate of {peer} has expired",
    "tls.useless_revocation": "revoking {name} has no effect[: {reason}]",
}

VARIANTS: Final[Mapping[str, Mapping[tuple[str, str | None], str]]] = {
    "node.started": {
        ("after", "crash"): "started[ version {version}] after a crash",
        ("after", "failure"): "started[ version {version}] after a failure",
    },
    "role.changed": {
        ("now", "leader"): "was elected leader of term {term}",
        ("was", "leader"): "stepped down[ {why}]",
    },
    "leader.changed": {("to", None): "has no leader[; the last one was {from}]"},
    "storage.damaged": {("kind", kind): "found damage in {kind}[ {file_name}]" for kind in ("log", "snapshot")},
    "transfer.ended": {("outcome", "done"): "transferred the leadership[ to {to}]"},
    "member.impaired": {("state", "down"): "{member} does not answer"},
}
"""Templates that are used instead if a field has this value."""

LEADERLESS: Final = "knows no leader: {reason}"
"""The template for quorum.lost of a node that did not lead."""

_ROLE_CAUSES: Final[Mapping[str, str]] = {
    RoleCause.NO_LEADER: "because it has no leader",
    RoleCause.LEADER_DISCONNECTED: "because its connection to the leader broke",
    RoleCause.LEADER_SILENT: "because the leader was silent",
    RoleCause.NO_MAJORITY: "because no leader was elected",
    RoleCause.PRE_VOTE: "after winning the pre-vote",
    RoleCause.LOST: "after losing the election",
    RoleCause.TRANSFER: "for a leadership transfer",
    # The roles do not show which change it was: a node outside the configuration is a follower too.
    RoleCause.MEMBERS: "after a membership change",
    RoleCause.PRIORITY: "because it may no longer lead",
    RoleCause.RESTART: "at startup",
}
"""The other causes are shown with the node's own reason, which names the nodes or the times at fault."""


def why_role_changed(event: EventRecord) -> str:
    """Return the end of a sentence about a role.changed event, or "" if the event has no reason."""
    if known := _ROLE_CAUSES.get(role_cause(event)):
        return known
    reason = text_of(event, "reason")
    return f"({reason})" if reason else ""


def sentence(event: EventRecord) -> str:
    """Return what happened. An event of another version may fit no template: then, its type and its fields."""
    variants = VARIANTS.get(event.type, {}).items()
    matching = (text for (name, value), text in variants if name in event.data and event.data[name] == value)
    template = LEADERLESS if is_leaderless(event) else next(matching, TEMPLATES.get(event.type))
    fields = {name: _value(name, value) for name, value in event.data.items() if value not in (None, "")}
    fields["term"] = str(event.term)
    if "until" in fields:
        fields["until"] = local_time(fields["until"])
    if "file" in fields:
        fields["file_name"] = posixpath.basename(fields["file"])
    if event.type == "role.changed" and (why := why_role_changed(event)):
        fields["why"] = why
    if template is not None:
        template = re.sub(r"\[(.*?)\]", lambda part: part[1] if _can_fill(part[1], fields) else "", template)
        if _can_fill(template, fields):
            repeated = f" (and {fields['repeated']} more like it)" if "repeated" in fields else ""
            return escape_text(template.format_map(fields) + repeated)
    return type_and_fields(event)


def type_and_fields(event: EventRecord) -> str:
    """Return an event's type, followed by all its fields."""
    return f"{escape_text(event.type)} {fields_text(event)}".rstrip()


def fields_text(event: EventRecord) -> str:
    """Return all fields of an event as `name=value`."""
    return escape_text(" ".join(f"{name}={_text(value)}" for name, value in event.data.items()))


def _can_fill(template: str, fields: Mapping[str, str]) -> bool:
    return all(name in fields for name in re.findall(r"\{(\w+)\}", template))


def _seconds(seconds: float) -> str:
    return f"{seconds * 1000:.0f}ms" if seconds < 1 else human_duration(seconds)


_UNITS: Final[Mapping[str, Callable[[Any], str]]] = {"seconds": _seconds, "bytes": format_bytes}
"""How to show a number, by the last word of its field's name."""


def _value(name: str, value: object) -> str:
    unit = _UNITS.get(name.rpartition("_")[2])
    return unit(value) if unit and isinstance(value, int | float) and 0 <= value < float("inf") else _text(value)


def _text(value: object) -> str:
    return value if isinstance(value, str) else json_text(value)
