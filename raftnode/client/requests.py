"""Which nodes answer a request, whether to repeat it if the answer is lost, and how nodes of other versions are asked.

A node that names its version in its Welcome answers every request, even one that it does not know. Earlier nodes name
no version, and close the connection if they do not know a request. That looks like a crash, which leaves the outcome of
a change unknown. So the client first asks such a node for its status. It sends requests that version 0.1.0 does not
know only if the status shows a later version.
"""

from __future__ import annotations

import enum
import re
from typing import Any, Final

from msgspec.structs import replace

from raftnode import __version__
from raftnode.client.errors import UNREADABLE_ANSWER
from raftnode.wire.client import (
    NOT_DONE,
    UNKNOWN,
    Answer,
    ChangeMembers,
    Consistency,
    ErrorCode,
    Failed,
    GetEvents,
    GetLog,
    MemberAction,
    Read,
    Request,
    StatusResult,
    TransferLeadership,
    TriggerSnapshot,
    Watch,
    Write,
    unknown_request,
)


class Repeat(enum.Enum):
    """What may be done when a request's answer is lost."""

    FREELY = enum.auto()
    """It changes nothing, or repeating it is harmless: send it again."""
    ONCE_APPLIED = enum.auto()
    """It belongs to a session, so it can be sent again. If no try is answered, its outcome is unknown."""
    NEVER = enum.auto()
    """Do not send it again. Its outcome is unknown, and the caller has to find out."""


def repeat_of(request: Request[Any]) -> Repeat:
    """Return what may be done when the answer to this request is lost."""
    match request:
        case Write(session=session):
            return Repeat.ONCE_APPLIED if session else Repeat.NEVER
        case ChangeMembers(dry_run=False) | TransferLeadership(dry_run=False):
            return Repeat.NEVER
        case _:
            return Repeat.FREELY


def is_for_leader(request: Request[Any]) -> bool:
    """Return whether only the leader answers this request; any node answers the others."""
    if isinstance(request, Read):
        return request.consistency is Consistency.LINEARIZABLE
    return request.leader_only


def node_wait_s(request: Request[Any]) -> float | None:
    """Return how long the node itself may wait before it answers, in seconds; None: unknown."""
    match request:
        case TriggerSnapshot():
            return None
        case (
            Watch(wait_ms=wait_ms)
            | GetLog(wait_ms=wait_ms)
            | GetEvents(wait_ms=wait_ms)
            | ChangeMembers(wait_ms=wait_ms)
        ):
            return wait_ms / 1000
        case _:
            return 0.0


_LATER_ACTIONS: Final = frozenset({MemberAction.UPDATE, MemberAction.DRAIN, MemberAction.UNDRAIN})


def is_later(request: Request[Any]) -> bool:
    """Return whether this request is newer than version 0.1.0."""
    if isinstance(request, ChangeMembers):
        return any(operation.action in _LATER_ACTIONS for operation in request.operations)
    return request.is_later


def failure_of_later(answer: Answer) -> Failed | None:
    """Return the failure of newer requests at a node, given its answer to GetStatus; None: it knows them."""
    if not isinstance(answer, StatusResult):
        assert isinstance(answer, Failed), "a GetStatus has no other answer"
        return answer
    status = answer.status
    # Only the status of version 0.1.0 says nothing about TLS.
    if status.tls is not None:
        return None
    return with_own_version(unknown_request(0, status.node_name, status.version))


def unreadable_answer(request: type[Request[Any]], number: int, node: str, version: str, error: Exception) -> Failed:
    """Return a failure in place of an answer that this version cannot read."""
    outcome = NOT_DONE if not request.changes else UNKNOWN
    message = f"{node} runs raftnode {version}, and its answer cannot be read ({error})"
    return Failed(number, ErrorCode.BAD_REQUEST, message, outcome, version=version, reason_code=UNREADABLE_ANSWER)


_UNKNOWN_COMMAND: Final = re.compile(r"not a key-value command: Invalid value [578] - at `\$\[0\]`")
"""How the released versions refuse PutExpiring, DeletePrefix and Transact. They give no code for it."""


def of_older_leader(failed: Failed, node: str) -> Failed:
    """Return the failure at a node of feature level 1, in the words of a newer leader if it lacks the command."""
    if not _UNKNOWN_COMMAND.fullmatch(failed.message):
        return failed
    from raftnode.wire.codes import Refusal

    message = f"{node} runs an older version without locks: upgrade it"
    return replace(failed, code=ErrorCode.REFUSED, message=message, reason_code=Refusal.OLD_MEMBER)


def with_own_version(failed: Failed) -> Failed:
    """Return a failure between two versions with this client's version added to its message."""
    return replace(failed, message=f"{failed.message}; this client is {__version__}")
