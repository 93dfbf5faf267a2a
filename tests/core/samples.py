"""Sample messages for the tests of the core."""

from raftnode import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    InstallSnapshotRequest,
    InstallSnapshotResponse,
    PreVoteRequest,
    PreVoteResponse,
    RequestVoteRequest,
    RequestVoteResponse,
    TimeoutNowRequest,
)
from raftnode.core.messages import Message
from tests.support.bench import entries

MESSAGES: tuple[Message, ...] = (
    AppendEntriesRequest(2, 2, 1, 1, entries([2], first=2), 1),
    RequestVoteRequest(2, 2, 1, 1),
    PreVoteRequest(2, 2, 1, 1),
    InstallSnapshotRequest(2, 2, 5, 2, 0, b"state", True),
    TimeoutNowRequest(1, 2),
    AppendEntriesResponse(2, False, 0),
    RequestVoteResponse(2, False),
    PreVoteResponse(2, False, requested_term=2),
    InstallSnapshotResponse(2),
)
