"""docs/reference/protocol.md describes the whole protocol, and describes it correctly."""

import re
from collections.abc import Callable
from typing import get_args

import msgspec
import pytest

from raftnode.client.locks import lease
from raftnode.config.settings import NodeSettings
from raftnode.daemon.network import connections, inbound, inflight
from raftnode.machine.kv import history, plans
from raftnode.machine.sessions import machine as sessions
from raftnode.replica.leadership import leadership_transfer
from raftnode.replica.requests import expiry, lock_queues, polls, searches
from raftnode.wire import client, codes, frame, hello, kv, progress, tls, txn
from raftnode.wire.identity import ROLES
from raftnode.wire.versions import is_too_old
from tests.support.reference import reference, rows, structs
from tests.wire.strategies import wire_structs

PAGE = reference("protocol")
STRUCTS = structs("protocol")
NOT_ON_THE_WIRE = {"HardState", "SnapshotMeta", "SnapshotPoint", "ConfChange", "Request", "ConfigurationEntry"}
"""A ConfigurationEntry travels only as the data of an entry, and is in files.md."""


@pytest.mark.parametrize(
    "struct",
    [struct for struct in wire_structs() if struct.__name__ not in NOT_ON_THE_WIRE],
    ids=lambda struct: f"{struct.__module__}.{struct.__name__}",
)
def test_every_struct_is_on_the_page_with_its_tag_and_its_fields_in_order(struct: type[msgspec.Struct]) -> None:
    """A client in another language is written from the page: a field that is missing there breaks it."""
    tag = struct.__struct_config__.tag
    fields = dict(STRUCTS)[struct.__name__]
    first = [] if tag is None else [str(tag)]
    assert [field.split()[0] for field in fields] == [*first, *struct.__struct_fields__]
    required = [field for field in fields[len(first) :] if " = " not in field]
    assert len(required) == len(fields) - len(first) - len(struct.__struct_defaults__)


def test_the_page_describes_no_struct_that_does_not_exist() -> None:
    """What was removed from the wire leaves the page."""
    described = [name for name, _ in STRUCTS]
    assert sorted(described) == sorted(
        struct.__name__ for struct in wire_structs() if struct.__name__ not in NOT_ON_THE_WIRE
    )


def test_every_code_is_on_the_page() -> None:
    """Each error code, each reason to refuse a connection, each outcome and consistency."""
    rejects = [value for name, value in vars(hello).items() if name.startswith("REJECT_")]
    for code in [*(code.value for code in client.ErrorCode), *rejects]:
        assert f"\n| `{code}` |" in PAGE, code
    actions = [action.value for action in client.MemberAction]
    consistencies = [consistency.value for consistency in client.Consistency]
    for word in (client.NOT_DONE, client.UNKNOWN, *actions, *consistencies):
        assert f'"{word}"' in PAGE, word


def test_every_code_beside_a_text_is_described() -> None:
    """The refusals. tests/replica/test_events.py checks the causes of a role change."""
    assert [code for code in codes.Refusal if f"\n| `{code}` |" not in PAGE] == []


def test_the_page_says_which_right_each_request_needs() -> None:
    """And which roles have it."""
    expected = []
    for request in get_args(client.AnyRequest):
        right = " or ".join(str(one.name).lower() for one in request.right)
        roles = [role for role, rights in ROLES.items() if rights & request.right]
        expected.append([request.__name__, right, "all" if len(roles) == len(ROLES) else ", ".join(roles)])
    table = rows(reference("protocol", "Access control"))
    assert sorted([name, *rest] for names, *rest in table for name in names.split(", ")) == sorted(expected)


def test_the_numbers_on_the_page_are_those_of_the_code() -> None:
    """A limit that changes in the code changes on the page."""
    text = " ".join(PAGE.replace("`", "").split())
    mebi = 1024 * 1024
    for sentence in (
        f"protocol_version is {hello.PROTOCOL_VERSION}",
        f"A body has 1 to {frame.FRAME_BYTES_MAX} bytes (16 MiB)",
        f"The first frame that a node receives has at most {frame.HELLO_BYTES_MAX} bytes",
        f"Keys have 1 to {kv.KEY_BYTES_MAX} bytes, and values 0 to {kv.VALUE_BYTES_MAX} (8 MiB)",
        f"(1 to {polls.LOG_ENTRIES_MAX}), and at about bytes_max bytes of data (1 to {polls.LOG_BYTES_MAX})",
        f"wait_ms is at most {polls.WAIT_MS_MAX}.",
        f"or that is more than {leadership_transfer.TRANSFER_LAG_MAX} entries behind",
        f"A whole command has at most {sessions.COMMAND_BYTES_MAX} bytes",
        f"stops after {kv.CHANGED_KEYS_MAX} keys, or {kv.CHANGED_KEY_BYTES_MAX // mebi} MiB of keys",
        f"at most {kv.OPERATIONS_MAX} elements, and the whole command at most {kv.TRANSACT_BYTES_MAX} bytes",
        f"All reads of a branch may total {kv.TRANSACT_READ_BYTES_MAX // 1024} KiB",
        f"its value's length, and {plans.READ_OVERHEAD_BYTES} bytes more",
        f"whose TTL is above {kv.SHORT_TTL_MS_MAX // 60_000} minutes",
        f"The minimum is {expiry.LEAST_TIMEOUTS} times raft.election_timeout_max",
        f"The maximum is {kv.TTL_MS_MAX} ms",
        f"normally expires within {expiry.IDLE_TICK_SECONDS} seconds",
        f"At most {expiry.REVISION_KEYS_MAX} keys expire in one revision",
        f"before {lease.HELD_FRACTION:.0%} of the TTL has passed",
        f"keeps the place for {lock_queues.ABSENT_SECONDS} seconds",
        f"reached limit, {kv.LIST_ITEMS_MAX} keys or about {kv.ANSWER_BYTES_MAX // mebi} MiB",
        f"{history.CHANGES_BYTES_MAX // mebi} MiB by default, and at most {history.CHANGES_MAX} changes",
        f"at most {txn.PARTS_MAX} comparisons and steps in {txn.DEPTH_MAX} levels",
        f"compare {txn.COMPARED_KEYS_MAX} keys, delete {txn.DELETED_KEYS_MAX}",
        f"It is below sequence by at most {sessions.RESULTS_MAX},",
        f"keeps {sessions.SESSIONS_MAX} sessions and {sessions.RESULTS_BYTES_MAX // mebi} MiB of unacknowledged",
        f"A session with {sessions.SESSION_BYTES_MAX // mebi} MiB of results or more",
        f"If sessions hold more than {sessions.RESULTS_BYTES_MAX // 2 // mebi} MiB",
        f"- {NodeSettings().requests_in_flight_max} requests are in flight (the default in node.toml), "
        f"or {inflight.REQUEST_BYTES_IN_FLIGHT_MAX // mebi} MiB of large requests",
        f"More than {connections.PAUSE_BYTES // mebi} MiB of responses is waiting",
        f"If it reads nothing for {inbound.WRITE_TIMEOUT:g} seconds",
        f"The first handshake message has at most {tls.GREETING_BYTES_MAX} bytes. "
        f"The handshake and the Hello together may take {connections.HELLO_TIMEOUT:g} seconds",
        f"Each side may send {tls.HANDSHAKE_BYTES_MAX} bytes in the handshake",
        f"may send {tls.RECORDS_EMPTY_MAX} records without data",
        f"more than {inbound.RESULT_BYTES_UNREAD_MAX // mebi} MiB of responses were waiting",
        f"results of {inbound.LARGE_RESULT_BYTES} bytes or more",
        f"within the last {progress.CURRENT_S:g} seconds by its own clock",
        f"Here wait_ms is at most {searches.WAIT_MS_MAX}. If {searches.SEARCHES_PER_CONNECTION_MAX} such requests "
        f"already wait on the connection, or {searches.SEARCHES_MAX} on the node",
        f"silent for {searches.SILENT_S:g} seconds",
        f"a glob of at most {polls.TYPES_GLOB_MAX} characters",
    ):
        assert sentence in text


@pytest.mark.parametrize(
    "request_",
    [
        [21, 1, 0, 0, 0, "a str for a bin"],
        [31, 1, 1, 2, None],
        [31, 1, 1, 2, 0, 0],
        [30, 1.5],
        [30, -1],
        [22, 1, b"", "no such consistency"],
        [40, 1, [["no such action", 1]]],
        [99, 1],
    ],
    ids=str,
)
def test_a_frame_with_a_wrong_element_is_none(request_: list[object]) -> None:
    """The page calls it an invalid frame; a surplus element is ignored."""
    with pytest.raises(frame.FrameError):
        client.decode_request(msgspec.msgpack.encode(request_))
    assert client.decode_request(msgspec.msgpack.encode([30, 1, True, False, 0, "surplus"])) == client.GetStatus(
        1, True
    )


def test_the_example_is_what_the_code_sends() -> None:
    """Each line of bytes on the page decodes to the message that it stands for."""
    example = PAGE.split("\n## Example\n")[1]
    steps = re.findall(r"^(to|from) the node, (\w+):\n((?:    .*\n?)+)", example, re.MULTILINE)
    assert [name for _, name, _ in steps] == ["Hello", "Welcome", "Write", "Written", "Read", "ReadResult"]
    exchange: list[Callable[[bytes], msgspec.Struct]] = [client.decode_request, client.decode_answer]
    decoders = [hello.decode_hello, hello.decode_hello_answer, *exchange, *exchange]
    for (_, name, digits), decode in zip(steps, decoders, strict=True):
        (body,) = frame.FrameDecoder().feed(bytes.fromhex(digits))
        message = decode(body)
        assert type(message).__name__ == name
        assert frame.encode_frame(message)[4:] == body
        match message:
            case hello.Welcome(version=version):
                assert not is_too_old(version)
            case client.Write(command=command):
                assert kv.decode_command(command) == kv.Put(b"k", b"v")
            case client.Read(query=query):
                assert kv.decode_query(query) == kv.Get(b"k")
            case client.Written(result=result) | client.ReadResult(result=result):
                assert isinstance(kv.decode_result(result), kv.PutResult | kv.GetResult)
