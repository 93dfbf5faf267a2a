"""Which nodes answer a request, and how nodes of other versions are asked.

A node that names its version in its Welcome answers every request, even one that it does not know. Earlier nodes name
no version, and close the connection if they do not know a request. That looks like a crash, which leaves the outcome of
a change unknown. So the client first asks such a node for its status. It sends requests that version 0.1.0 does not
know only if the status shows a later version.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from raftnode import __version__
from raftnode.client.errors import UNREADABLE_ANSWER
from raftnode.wire.common import (
    NOT_DONE,
    UNKNOWN,
    Consistency,
    ErrorCode,
    Failed,
    Read,
    Request,
    StatusResult,
    unknown_request,
)

if TYPE_CHECKING:
    from raftnode.wire.client import Answer


def is_for_leader(request: Request[Any]) -> bool:
    """Return whether only the leader answers this request; any node answers the others."""
    if isinstance(request, Read):
        return request.consistency is Consistency.LINEARIZABLE
    return request.leader_only


def is_later(request: Request[Any]) -> bool:
    """Return whether this request is newer than version 0.1.0."""
    return request.is_later or request.has_later_parts()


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


_UNKNOWN_COMMAND: Final = tuple(f"not a key-value command: Invalid value {tag} - at `$[0]`" for tag in (5, 7, 8))
"""How the released versions refuse PutExpiring, DeletePrefix and Transact. They give no code for it."""


def of_older_leader(failed: Failed, node: str) -> Failed:
    """Return the failure at a node of feature level 1, in the words of a newer leader if it lacks the command."""
    if failed.message not in _UNKNOWN_COMMAND:
        return failed
    from raftnode.wire.codes import Refusal

    message = f"{node} runs an older version without locks: upgrade it"
    return replace(failed, code=ErrorCode.REFUSED, message=message, reason_code=Refusal.OLD_MEMBER)


def with_own_version(failed: Failed) -> Failed:
    """Return a failure between two versions with this client's version added to its message."""
    return replace(failed, message=f"{failed.message}; this client is {__version__}")
