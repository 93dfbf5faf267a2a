"""What a program's author meets: names, types, mistakes, logs and counters."""

import asyncio
import builtins
import inspect
import logging
import re
from annotationlib import Format, get_annotations
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any

import pytest

import raftnode.client
from raftnode.client import AsyncClient, Client, NotTrusted, Put, Unchanged, Value
from raftnode.client.errors import ConnectionDenied, denied_error
from raftnode.wire import client as wire
from raftnode.wire.hello import REJECT_TLS_REQUIRED
from tests.support.fake_node import HANG_UP, FakeCluster, Reply


@pytest.fixture
def client() -> Iterator[Client]:
    """A client of nodes that are not there: a mistake must not need them."""
    with Client("127.0.0.1:1", timeout=0.1) as found:
        yield found


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda c: c.put("k", 5), "value must be bytes or str, not int"),
        (lambda c: c.put(None, "v"), "key must be bytes or str, not NoneType"),
        (lambda c: c.put("k", "v", expected_revision="5"), "expected_revision must be an int, not str"),
        (lambda c: c.get(7), "key must be bytes or str, not int"),
        (lambda c: c.get("k", timeout="5"), "timeout must be a number of seconds, not str"),
        (lambda c: c.delete(["k"]), "key must be bytes or str, not list"),
        (lambda c: c.cas("k", 1, "v"), "expected must be bytes or str, not int"),
        (lambda c: c.cas("k", "1", 2.5), "value must be bytes or str, not float"),
        (lambda c: c.incr("n", 1.5), "by must be an int, not float"),
        (lambda c: c.incr("n", True), "by must be an int, not bool"),
        (lambda c: c.incr("n", None), "by must be an int, not NoneType"),
        (lambda c: c.put("k", "v", locked="lock"), "locked must be the result of lock(), not str"),
        (lambda c: c.put("k", "v", ttl="30s"), "ttl must be a number of seconds, not str"),
        (lambda c: c.lock("k", ttl=None), "ttl must be a number of seconds, not NoneType"),
        (lambda c: c.lock("k", wait=False), "wait must be a number of seconds, not bool"),
        (lambda c: c.lock("k", slots=None), "slots must be an int, not NoneType"),
        (lambda c: c.lock("k", on_lost="stop"), "on_lost must be a function, not str"),
        (lambda c: c.lock("k", on_lost=lambda: None), "on_lost must take one argument"),
        (lambda c: c.lock("k", on_lost=asyncio.sleep), "on_lost must not be a coroutine function"),
        (lambda c: c.lock("k").acquire(5), "blocking must be a bool, not int"),
        (lambda c: c.keep("k", None), "value must be bytes or str, not NoneType"),
        (lambda c: c.txn(when=Value("a", "1")), "when must be a list, not Value"),
        (lambda c: c.txn(otherwise=None), "otherwise must be a list, not NoneType"),
        (lambda c: c.txn(when=[Unchanged("a", None)]), "revision must be an int, not NoneType"),
        (lambda c: c.history(5), "key must be bytes or str, not int"),
        (lambda c: c.delete_prefix(None), "prefix must be bytes or str, not NoneType"),
        (lambda c: c.list(5), "prefix must be bytes or str, not int"),
        (lambda c: c.list(start=5), "start must be bytes or str, not int"),
        (lambda c: c.list(limit="5"), "limit must be an int, not str"),
        (lambda c: c.watch(5), "prefix must be bytes or str, not int"),
        (lambda c: c.watch(after="5"), "after must be an int, not str"),
        (lambda c: c.watch(silence="5"), "silence must be a number of seconds, not str"),
        (lambda c: c.mirror(5), "prefix must be bytes or str, not int"),
        (lambda c: Client("n1:7001", cluster_id=5), "cluster_id must be a str, not int"),
        (lambda c: Client("n1:7001", credentials=5), "credentials must be the path of a directory, not int"),
        (lambda c: Client("n1:7001", credentials="pki", token=5), "token must be a str, not int"),
        (lambda c: c.call("status"), "request must be a Request of raftnode.wire.client, not str"),
        (
            lambda c: Client(5),
            "endpoints must be a str or a list of str, not int",
        ),
        (
            lambda c: Client(b"n1:7001"),
            "endpoints must be a str or a list of str, not bytes",
        ),
        (
            lambda c: Client(["n1:7001", 7001]),
            "an endpoint must be a str, not int",
        ),
        (
            lambda c: Client("n1:7001", timeout="5"),
            "timeout must be a number of seconds, not str",
        ),
    ],
)
def test_a_wrong_type_is_an_error_at_once(client: Client, call: Callable[[Any], object], message: str) -> None:
    """Before anything is sent. It names the argument and what was given."""
    with pytest.raises(TypeError, match=re.escape(message)):
        call(client)


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda c: Client("n1"), "endpoint 'n1' must be \"host:port\""),
        (lambda c: Client("n1:7001,n2:0"), "endpoint 'n2:0' must be"),
        (lambda c: Client("n1:7001", timeout=-1), "timeout must be a non-negative number of seconds, not -1"),
        (
            lambda c: Client("n1:7001", timeout=float("nan")),
            "timeout must be a non-negative number of seconds, not nan",
        ),
        (lambda c: c.get("k", consistency="linear"), "consistency must be 'linearizable' or 'local', not 'linear'"),
        (lambda c: c.incr("n", 1 << 70), "by must be from -9223372036854775808 to 9223372036854775807"),
        (lambda c: c.get("k", consistency=["local"]), "consistency must be 'linearizable' or 'local', not ['local']"),
        (lambda c: c.lock("k", ttl=601), "ttl must be a number of seconds above 0, and at most 600, not 601"),
        (lambda c: c.keep("k", "v", ttl=0), "ttl must be a number of seconds above 0"),
        (lambda c: c.lock("k", slots=0), "slots must be from 1 to 1000, not 0"),
        (lambda c: c.lock("k").acquire(False, 5), "a call with blocking=False takes no timeout"),
        (lambda c: c.lock("k", wait=timedelta(seconds=-1)), "wait must be a non-negative number of seconds, not -1.0"),
        (lambda c: c.mirror(silence=-1), "silence must be a non-negative number of seconds, not -1"),
        (lambda c: c.list(limit=1 << 70), "limit must be from -9223372036854775808 to 9223372036854775807"),
        (lambda c: c.put("k", "v", expected_revision=-1), "expected_revision must be from 0 to"),
        (lambda c: c.put("k", "a\ud800"), "value 'a\\ud800' cannot be written as UTF-8"),
        (lambda c: c.watch("\ud800"), "prefix '\\ud800' cannot be written as UTF-8"),
        (lambda c: c.watch(after=-1), "after must be from 0 to 9223372036854775807, not -1"),
    ],
)
def test_a_wrong_value_is_named(client: Client, call: Callable[[Any], object], message: str) -> None:
    """With the rule that it breaks."""
    with pytest.raises(ValueError, match=re.escape(message)):
        call(client)


def test_every_duration_can_be_a_timedelta() -> None:
    minute, none = timedelta(minutes=1), timedelta()
    with FakeCluster(level=2) as nodes, Client(nodes.endpoints, timeout=minute) as client:
        client.put("a", "1", ttl=minute, timeout=minute)
        client.txn(then=[Put("b", "1", ttl=minute)])
        with client.lock("c", ttl=minute, wait=minute), client.keep("d", "", ttl=minute):
            assert {nodes.ttl_ms(item.key) for item in client.list(timeout=minute)} == {60_000}
        assert client.watch(timeout=minute, silence=minute).next(none) is None
        with client.mirror(timeout=minute, silence=minute) as mirror:
            assert mirror.wait(timeout=minute)


def public_functions() -> Iterator[tuple[str, Any]]:
    """Give the classes that a program imports from the client, and their methods."""
    for name in raftnode.client.__all__:
        value = getattr(raftnode.client, name)
        if inspect.isclass(value) and value.__module__.startswith("raftnode.client"):
            yield name, value
            for base in value.__mro__:
                if base.__module__.startswith("raftnode.client"):
                    for method, function in vars(base).items():
                        if inspect.isfunction(function) and (not method.startswith("_") or method == "__init__"):
                            yield f"{name}.{method}", function


def test_every_class_that_help_names_can_be_imported_from_the_client() -> None:
    """A program annotates with it, or catches it."""
    known = {*raftnode.client.__all__, *vars(builtins), "Any", "Self", "None"}
    # Of the standard library, or an example's.
    known |= {"Iterable", "Iterator", "Mapping", "Sequence", "PathLike", "T", "ItemsView", "KeysView"}
    known |= {"ValuesView"}
    internal = {"Paginator", "ChangeQueue", "WatchCache", "Store", "Callable"}
    unknown: dict[str, set[str]] = {}
    for name, value in public_functions():
        texts = [inspect.getdoc(value) or ""]
        if inspect.isfunction(value):
            texts = [*texts, *get_annotations(value, format=Format.STRING).values()]
        # Words in CamelCase, and those in a signature.
        words = {word for text in texts[:1] for word in re.findall(r"\b[A-Z][a-z]+[A-Z]\w+\b", text)}
        words |= {word for text in texts[1:] for word in re.findall(r"\b[A-Z]\w*\b", text)}
        if missing := words - known - internal:
            unknown[name] = missing
    assert unknown == {}


def test_the_log_tells_of_connections_leaders_and_retries(caplog: pytest.LogCaptureFixture) -> None:
    """And the counters count them."""
    caplog.set_level(logging.INFO, "raftnode.client")
    lost: list[object] = []

    def interfere(_node: int, request: object) -> Reply | None:
        if isinstance(request, wire.Write) and not lost:
            lost.append(request)
            return HANG_UP
        return None

    with FakeCluster() as nodes, Client(nodes.endpoints) as client:
        nodes.interfere = interfere
        client.put("k", "1")
        nodes.leader = 2
        client.put("k", "2")
        with pytest.raises(raftnode.client.Refused):
            client.put("", "3")
        first, second = nodes.nodes[1].address, nodes.nodes[2].address
        messages = [record.getMessage() for record in caplog.records if record.name == "raftnode.client"]
        connections = [message for message in messages if message.startswith("connected to ")]
        assert connections[0] == f"connected to node 1 at {first}"
        assert [message for message in messages if message not in connections] == [
            f"retrying (1 so far): {first}: the node closed the connection",
            f"the leader is now {second}, after {first}",
        ]
        counters = client.counters
        assert counters.pop("connections") >= len(connections) >= 2
        assert counters == {
            "calls": 3,
            "not_done": 0,
            "unknown": 0,
            "refused": 1,
            "retries": 1,
            "leader_changes": 1,
        }


def test_an_error_over_tls_advises_what_a_program_can_do() -> None:
    reason = "this node speaks TLS only: connect with credentials of its cluster"
    error = denied_error(ConnectionDenied("n1:7001", reason, REJECT_TLS_REQUIRED, by_node=True))
    assert isinstance(error, NotTrusted)
    assert str(error) == (
        "n1:7001: this node speaks TLS only: connect with credentials of its cluster; "
        'name the directory that has them: Client(..., credentials="DIR"), '
        "or RAFTCTL_CREDENTIALS for from_environment()"
    )


def test_both_clients_take_the_same_arguments() -> None:
    """Whoever knows one knows the other."""
    for name, method in inspect.getmembers(Client, inspect.isfunction):
        if not name.startswith("__") and name != "close":
            other = getattr(AsyncClient, name)
            assert str(inspect.signature(method).parameters) == str(inspect.signature(other).parameters), name
