"""raftctl clients, on scripted nodes and gateways, and the advice that leads to it."""

import json
import socket
import threading
import time
from collections import defaultdict
from contextlib import ExitStack, suppress
from datetime import datetime

import pytest
from msgspec.structs import replace

from raftctl.cluster.gateway_health import Gateway
from raftnode.daemon.traffic_table import CLOSED_ROWS_MAX, ROWS_AT_ONCE, TrafficTable
from raftnode.wire import client as wire
from raftnode.wire.details import Durations, NodeDetails
from raftnode.wire.identity import CLIENT, Caller, Identity
from raftnode.wire.tls import Credentials
from raftnode.wire.traffic import Traffic, TrafficPage, encode_page
from tests.support.certificates import authority
from tests.support.fake_node import CLUSTER_ID, HANG_UP, SILENCE, FakeCluster

MIB = 1 << 20


@pytest.fixture(autouse=True)
def short_samples(monkeypatch):
    monkeypatch.setattr("raftctl.commands.monitor.clients.SAMPLE_S", 0.01)
    monkeypatch.setattr("raftctl.diagnosis.load.SAMPLE_S", 0.01)


class Server:
    """A table whose clock advances by two seconds for each sample. Each row grows by its rates."""

    def __init__(self, node_id=1):
        self.now, self.node_id, self.rates = 50_000.0, node_id, []
        self.table = TrafficTable(lambda: self.now)

    def add(self, program, client="", **rates):
        identity = Identity("demo", CLIENT, client, ("writer",), (b"svc/",), (b"config/",)) if client else None
        row = self.table.join(identity and Caller(identity, serial="1A"), program.encode(), b"1.0", "10.0.0.31")
        row.requests = 1
        self.rates.append((row, rates))
        return row

    def page(self, after):
        if not after:
            self.now += 2
            for row, rates in self.rates:
                for name, rate in rates.items():
                    setattr(row, name, getattr(row, name) + 2 * rate)
                    row.seen_at = self.now
        return encode_page(self.table.page(CLUSTER_ID, self.node_id, after, Traffic()))


class Staged:
    """Gives a scripted cluster its `nodes`' tables, its gateways' `urls`, and the `replies` that replace a page."""

    def __init__(self, cluster, stack):
        self.cluster, self._stack = cluster, stack
        self.nodes = {node: Server(node) for node in cluster.nodes}
        self.urls, self.replies, self.lag = {}, {}, 0
        self.heads = defaultdict(list)
        self.certificates = []
        cluster.interfere = self._answer

    def _answer(self, node, request):
        if isinstance(request, wire.GetClients):
            return self.replies.get(node) or wire.ClientsResult(0, self.nodes[node].page(request.after))
        if isinstance(request, wire.GetStatus):
            status = replace(self.cluster.status(node), gateways=self.urls)
            if self.lag and node != 3:
                status = replace(status, commit_index=self.lag, applied_index=self.lag, last_log_index=self.lag)
            return wire.StatusResult(0, status)
        return None

    def gateway(self, node=1, *, answer=None, credentials=None):
        """Start a gateway, which answers with its table or with the bytes `answer`."""
        server, listener = Server(node), self._stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.urls[node] = f"{'https' if credentials else 'http'}://127.0.0.1:{listener.getsockname()[1]}"

        def respond(connection):
            self.heads[node].append(head := connection.recv(4096).decode())
            body = server.page(int(head.partition("after=")[2].split()[0])) if head else b""
            connection.sendall(http(200, body) if answer is None else answer)

        def serve():
            # The listener is shut down at the end of the test, and raftctl may hang up in a handshake.
            with suppress(OSError):
                while True:
                    with listener.accept()[0] as connection, suppress(OSError):
                        if credentials is None:
                            respond(connection)
                            continue
                        with Credentials(credentials).accepting.wrap_socket(connection, server_side=True) as secured:
                            self.certificates.append(secured.getpeercert())
                            respond(secured)

        thread = threading.Thread(target=serve)
        thread.start()
        self._stack.callback(thread.join)
        self._stack.callback(listener.shutdown, socket.SHUT_RDWR)
        return server


def http(status, body):
    return b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)


@pytest.fixture
def staged(cluster):
    with ExitStack() as stack:
        yield Staged(cluster, stack)


@pytest.fixture
def secured(tmp_path, monkeypatch):
    nodes = {i: authority().issue(tmp_path / f"n{i}", f"raft://demo/node/n{i}") for i in (1, 2, 3)}
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", str(authority().issue(tmp_path / "a", "raft://demo/client/a?role=admin")))
    with FakeCluster(credentials=nodes) as cluster, ExitStack() as stack:
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", cluster.endpoints)
        yield Staged(cluster, stack)


def gateway_files(tmp_path, uri="raft://demo/client/n1-gateway?role=writer", **options):
    return authority().issue(tmp_path / "gateway", uri, **options)


def programs(got):
    return [row["program"] for row in got.json["clients"]]


def missing(got):
    return {server["via"]: server["missing"] for server in got.json["servers"] if server["missing"]}


def test_the_table_has_the_clients_of_all_nodes_and_gateways(staged, cli):
    node = staged.nodes[2]
    node.table.leave(node.add("raftctl", "nightly"))
    node.now += 9 * 3600
    node.add("worker.py", "billing", requests=2565, bytes_in=650 << 10, bytes_out=60 << 10)
    staged.gateway().add("grpc-go", requests=1, bytes_in=20, bytes_out=MIB + MIB // 2)
    staged.nodes[3].add("").version = ""
    got = cli("clients")
    assert got.out.splitlines() == [
        "CLIENT   PROGRAM    HOST       VIA         CONNS  REQ/S  IN/S     OUT/S    SEEN",
        "billing  worker.py  10.0.0.31  n2          1      2565   650 KiB  60 KiB   now",
        "-        grpc-go    10.0.0.31  n1 gateway  1      1.0    20 B     1.5 MiB  now",
        "-        -          10.0.0.31  n3          1      0      0 B      0 B      4s ago",
        "nightly  raftctl    10.0.0.31  n2          0      0      0 B      0 B      9h ago",
    ]
    assert (got.code, got.err.count("\n"), "n2" in got.err, "started at" in got.err) == (0, 1, False, True)
    assert {hello.program for node in staged.cluster.nodes.values() for hello in node.hellos} == {b"raftctl clients"}
    assert "User-Agent: raftctl clients/" in staged.heads[1][0]
    header, first, *_ = cli("clients -o wide").out.splitlines()
    assert header.split()[-6:] == ["VERSION", "OPENED", "REQUESTS", "IN", "OUT", "MAY"]
    totals, _, may = first.rpartition("  ")
    assert may == "writer within svc/; reader within config/"
    assert totals.split()[-7:] == ["1.0", "1", "20521", "5.1", "MiB", "480", "KiB"]
    assert cli("clients -o name").out.split() == ["billing", "10.0.0.31", "nightly"]
    assert len(cli("clients -o jsonl").lines) == 4


def test_json_has_the_rates_the_totals_and_each_server(staged, cli):
    staged.nodes[1].add("worker.py", "billing", requests=5, bytes_in=6, bytes_out=7, work_s=0.25).watches = 3
    got = cli("clients n1 -o json").json
    place = {"via": "n1", "member": "n1", "gateway": False}
    assert got["clients"] == [
        {"client": "billing", "program": "worker.py", "version": "1.0", "host": "10.0.0.31", **place}
        | {"connections": 1, "requests_per_second": 5, "bytes_in_per_second": 6, "bytes_out_per_second": 7}
        | {"seen_ms": 0, "opened": 1, "requests": 21, "bytes_in": 24, "bytes_out": 28}
        | {"watches": 3, "work_ms_per_second": 250}
        | {"roles": ["writer"], "prefixes": ["svc/"], "read_prefixes": ["config/"]}
        | {"may": "writer within svc/; reader within config/", "by": "certificate", "serial": "1A"}
    ]
    (server,) = got["servers"]
    assert server.pop("started_at")[:18] <= server.pop("complete_since") < got["ts"]
    assert server == {**place, "missing": None, "dropped": 0}


@pytest.mark.parametrize(
    "load",
    [
        {"requests": 100, "bytes_in": 3000, "bytes_out": 2000},
        {"requests": 1, "bytes_out": MIB},
        {"requests": 1, "bytes_in": 5 * MIB},
        {"requests": 6, "opened": 3},
        {"requests": 1, "work_s": 0.01},
    ],
)
@pytest.mark.parametrize("via", ["node", "gateway"])
def test_the_culprit_is_first_and_not_those_who_repeat_its_load(staged, cli, load, via):
    """A watcher gets all that is written, and a gateway passes on all that it gets."""
    node, gateway = staged.nodes[1], staged.gateway()
    for number in range(10):
        node.add(f"quiet{number}", requests=10, bytes_in=1000, bytes_out=1000)
    node.add("idle")
    node.add("raftnode", **{name: 2 * rate for name, rate in load.items()})
    echo = load.get("bytes_in", 0) * 2
    polls = 5 * load["requests"]
    node.add("watchers", requests=polls + 1, polls=polls, bytes_out=echo)
    (gateway if via == "gateway" else node).add("culprit", **load)
    found = programs(cli("clients -o json"))
    assert (found[0], found[-2:]) == ("culprit", ["raftnode", "idle"])


@pytest.mark.parametrize(("via", "first"), [("node", "scanner"), ("gateway", "reader")])
def test_work_weighs_less_against_the_costlier_requests_of_a_gateway(staged, cli, via, first):
    server = staged.gateway() if via == "gateway" else staged.nodes[1]
    server.add("scanner", requests=9, work_s=0.011)
    server.add("reader", requests=79)
    assert programs(cli("clients -o json"))[0] == first


def test_with_tls_only_its_name_makes_a_gateway_and_a_missing_one_stands_for_its_clients(secured, cli, tmp_path):
    secured.gateway(1, credentials=gateway_files(tmp_path)).add("behind", "billing", requests=10)
    secured.gateway(2, answer=http(404, b""))
    secured.nodes[1].add("listed", "n1-gateway", requests=900)
    secured.nodes[1].add("old", "n2-gateway", requests=800)
    secured.nodes[1].add("raftnode", "reports", requests=700)
    got = cli("clients -o json")
    assert programs(got) == ["old", "raftnode", "behind", "listed"]
    assert got.json["clients"][2]["client"] == "billing"


def test_idle_clients_are_in_the_order_of_their_last_request_and_open_ones_first(staged, cli):
    node = staged.nodes[1]
    for program, pause_s in (("open", 86400), ("early", 7200), ("late", 90)):
        row = node.add(program)
        if program != "open":
            node.table.leave(row)
        node.now += pause_s
    rows = [line.split() for line in cli("clients").out.splitlines()[1:]]
    assert [(row[1], row[-2]) for row in rows] == [("open", "1d"), ("late", "1m"), ("early", "2h")]


def test_many_watches_show_in_a_pipe_without_a_new_column(staged, cli):
    node = staged.nodes[1]
    node.add("many").watches = 100
    node.now += 3600
    node.add("few").watches = 99
    node.add("busy", requests=1, work_s=0.0123)
    header, *rows = (line.split() for line in cli("clients").out.splitlines())
    assert header[-1] == "SEEN"
    assert [(row[1], " ".join(row[10:])) for row in rows] == [
        ("busy", "now"),
        ("many", "1h ago, 100 watches"),
        ("few", "4s ago"),
    ]
    header, *rows = (line.split() for line in cli("clients -o wide").out.splitlines())
    assert (header[9:11], rows[0][11:13], rows[1][12:14]) == (["WATCHES", "WORK/S"], ["0", "12ms"], ["100", "0ms"])


def test_a_long_table_is_read_in_pages_and_dropped_rows_are_a_warning(staged, cli):
    for server in (staged.nodes[1], staged.gateway()):
        for number in range(ROWS_AT_ONCE + 5):
            server.table.leave(server.add(f"job{number}"))
            server.now += 1
        server.add("culprit", requests=10)
    got = cli("clients -o json")
    assert (programs(got)[:2], len(programs(got))) == (["culprit"] * 2, 2 * (CLOSED_ROWS_MAX + 1))
    assert [warning.partition(",")[0] for warning in got.json["warnings"]] == [
        "n1 has dropped 5 rows",
        "n1 gateway has dropped 5 rows",
    ]
    assert [each["complete_since"] > each["started_at"] for each in got.json["servers"][::3]] == [True, True]


def test_a_node_that_restarts_between_the_samples_has_no_rates(staged, cli):
    def restart(after):
        server = Server()
        server.now = time.monotonic() * 1000
        server.add("worker.py", requests=100)
        return server.page(after)

    staged.nodes[1].page = restart
    got = cli("clients")
    assert got.out.splitlines()[1].split()[5:8] == ["-", "-", "-"]
    assert "the rates at n1 are unknown" in got.err


def test_a_node_that_misses_the_first_sample_gets_a_third(staged, cli):
    node = staged.nodes[2]
    node.add("culprit", requests=100)
    staged.nodes[1].add("quiet", requests=1)
    answers = iter([lambda _: b"", node.page, node.page])
    node.page = lambda after: next(answers)(after)
    got = cli("clients -o json")
    assert (programs(got), "warnings" in got.json) == (["culprit", "quiet"], False)


def test_a_silent_gateway_does_not_shift_the_times_of_the_nodes(staged, cli):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        staged.urls = {1: f"http://127.0.0.1:{silent.getsockname()[1]}"}
        got = cli("clients -o json --timeout 500ms").json
    age = datetime.fromisoformat(got["ts"]) - datetime.fromisoformat(got["servers"][0]["started_at"])
    assert age.total_seconds() > 4 + 0.4


def test_without_tls_a_gateway_stands_for_its_clients_if_no_gateway_lists_any(staged, cli):
    staged.gateway(answer=b"")
    staged.nodes[1].add("quiet", requests=1)
    staged.nodes[1].add("raftnode", requests=900)
    assert programs(cli("clients -o json")) == ["raftnode", "quiet"]


def test_a_node_that_restarts_between_two_pages_is_missing(staged, cli):
    staged.nodes[1].page = lambda after: encode_page(TrafficPage(CLUSTER_ID, 1, f"run{after}", following=after + 1))
    assert missing(cli("clients -o json")) == {"n1": "it has just restarted"}


def test_chosen_text_is_escaped(staged, cli):
    staged.nodes[1].add("\x1b[2J\n[bold]\u202e").version = "\r\x9b"
    got = cli("clients -o wide")
    assert got.out.splitlines()[1].split()[1:12:10] == [r"\x1b[2J\n[bold]\u202e", "ago"]
    assert r"\r\u009b" in got.out


DENIED = wire.Failed(0, wire.ErrorCode.DENIED, "billing may not see clients")


@pytest.mark.parametrize(
    ("reply", "reason"),
    [
        (DENIED, "may not"),
        (SILENCE, "no answer"),
        (HANG_UP, "closed"),
        (wire.ClientsResult(0, b"?"), "not a list"),
    ],
)
def test_a_node_without_a_list_is_named_and_the_others_are_shown(staged, cli, reply, reason):
    staged.replies[1] = reply
    staged.nodes[2].add("worker.py")
    staged.cluster.stop(3)
    got = cli("clients --timeout 300ms")
    first, second, _ = got.err.splitlines()
    assert (got.code, "worker.py" in got.out) == (0, True)
    assert ("n1, the leader," in first, reason in first, "n3 does not answer" in second) == (True, True, True)


def test_without_any_list_the_command_fails(staged, cli):
    staged.replies = {1: DENIED, 2: DENIED, 3: HANG_UP}
    assert (cli("clients").code, cli("clients n3").code, cli("clients n4").code) == (9, 4, 3)
    assert cli("clients --watch 5s").advice == ["clients --watch=5s"]


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (http(403, b""), "only over TLS"),
        (http(502, b""), "502"),
        (http(200, b"<html>"), "not a list"),
        (http(200, encode_page(TrafficPage("beef", 1))), "another node"),
        (http(200, encode_page(TrafficPage(CLUSTER_ID, 2))), "another node"),
        (http(200, b" " * 5 * MIB), "too long"),
        (b"SSH-2.0\r\n\r\n", "HTTP"),
        (b"", "closed"),
    ],
    ids=range(8),
)
def test_a_gateway_without_a_list_is_named(staged, cli, answer, reason):
    staged.gateway(answer=answer)
    assert reason in missing(cli("clients -o json"))["n1 gateway"]


def test_a_gateway_that_cannot_be_asked_is_named(staged, cli):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        staged.urls = {1: f"http://{address}", 2: f"https://{address}", 3: "http://[\x1b"}
        got = cli("clients --timeout 300ms")
    warnings = got.err.splitlines()[:3]
    assert [word in line for word, line in zip(("time", "no credentials", r"\x1b"), warnings, strict=True)] == [
        True
    ] * 3


@pytest.fixture
def token(secured, tmp_path, monkeypatch):
    directory = tmp_path / "a"
    for name in ("client.crt", "client.key"):
        (directory / name).unlink()
    (tmp_path / "token").write_text("secret-token\n")
    (tmp_path / "token").chmod(0o600)
    monkeypatch.setenv("RAFTCTL_TOKEN_FILE", str(tmp_path / "token"))


def test_no_gateway_gets_a_token_and_the_list_says_what_it_lacks(secured, token, cli, tmp_path):
    """The key of the gateway with TLS may be stolen and revoked."""
    secured.gateway(1, credentials=gateway_files(tmp_path)).add("hidden")
    secured.gateway(2).add("forged", "billing")
    secured.nodes[3].add("worker.py", "shop")
    got = cli("clients -o json")
    assert [(row["client"], row["program"]) for row in got.json["clients"]] == [("shop", "worker.py"), (None, "forged")]
    assert (list(secured.heads), "secret-token" in "".join(secured.heads[2])) == ([2], False)
    (lacking,) = (server for server in got.json["servers"] if server["complete_since"] is None)
    (warning,) = got.json["warnings"]
    assert (got.code, lacking["via"], lacking["missing"] in warning) == (0, "n1 gateway", True)
    assert "need a certificate" in warning


@pytest.mark.parametrize(
    ("uri", "ends_s"),
    [
        ("raft://demo/client/billing?role=writer", 60),
        ("raft://demo/client/n2-gateway?role=writer", 60),
        ("raft://other/client/n1-gateway?role=writer", 60),
        ("raft://demo/client/n1-gateway?role=writer", -60),
        ("https://example.test", 60),
    ],
)
def test_another_server_at_the_url_gets_neither_a_certificate_nor_a_request(secured, cli, tmp_path, uri, ends_s):
    secured.gateway(credentials=gateway_files(tmp_path, uri, ends_s=ends_s))
    assert "certificate" in missing(cli("clients -o json"))["n1 gateway"]
    assert (secured.certificates, secured.heads) == ([], {})


def test_a_watch_prints_a_line_for_each_sample_and_each_warning_once(staged, cli, monkeypatch):
    monkeypatch.setattr("raftctl.commands.monitor.clients.repeat", lambda _ctx, _every, once: [once() for _ in "123"])
    staged.nodes[1].add("worker.py", requests=5)
    staged.replies[2] = DENIED
    got = cli("clients --watch")
    assert [(line["schema"], line["clients"][0]["requests_per_second"]) for line in got.lines] == [
        ("raftctl.clients/1", 5)
    ] * 2
    assert [line.split()[0] for line in got.err.splitlines()] == ["note:", "warning:"]


def durations(seconds, count=20):
    found = Durations.none()
    for _ in range(count):
        found.add(seconds)
    return found


@pytest.mark.parametrize(
    ("load", "is_busy"),
    [
        *((load, True) for load in ({"requests": 100}, {"bytes_in": MIB}, {"bytes_out": MIB}, {"work_s": 0.1})),
        ({"requests": 99, "work_s": 0.099}, False),
    ],
)
@pytest.mark.parametrize(
    ("trouble", "code", "step"),
    [("lag", "voter.lagging", "raftctl {} wait"), (1, "disk.slow", "grep"), (3, "disk.slow", "grep")],
)
def test_the_doctor_advises_it_for_a_trouble_under_load(staged, cli, load, is_busy, trouble, code, step):
    staged.nodes[1].add("worker.py", **load)
    if trouble == "lag":
        staged.lag = 5000
    else:
        staged.cluster.details = {node + 1: NodeDetails(recent_sync=durations(0.2)) for node in range(trouble)}
    endpoints = f"-e {staged.cluster.endpoints}"
    step = step.format(endpoints)
    (found,) = (each for each in cli(f"doctor -o json {endpoints}").json["findings"] if each["code"] == code)
    assert found["next"].startswith(f"raftctl {endpoints} clients" if is_busy else step)
    assert any(step in line for line in found["evidence"]) == is_busy


@pytest.mark.parametrize(
    ("writes", "round_trip_ms", "requests", "is_found"),
    [
        (durations(0.2), 20, 100, True),
        (durations(0.2), 20, 99, False),
        (durations(0.2), 30, 100, False),
        (durations(0.2, 4), 0, 100, False),
        (durations(0.06), 0, 100, False),
        (None, 0, 100, False),
    ],
)
def test_the_doctor_notes_slow_writes_under_load_unless_the_distance_explains_them(
    staged, cli, writes, round_trip_ms, requests, is_found
):
    staged.nodes[2].add("worker.py", requests=requests)
    staged.cluster.details[1] = NodeDetails(recent_writes=writes, round_trip_us={2: 0, 3: round_trip_ms * 1000})
    got = cli("doctor -o json")
    found = [(each["severity"], each["next"]) for each in got.json["findings"] if each["code"] == "writes.slow"]
    assert (got.code, found) == (0, [("note", "raftctl clients")] * is_found)


@pytest.mark.parametrize("requests", [1, 100])
def test_the_doctor_advises_it_for_an_unhealthy_gateway_under_load(staged, cli, monkeypatch, requests):
    gateways = [Gateway(1, "n1", "http://127.0.0.1:1", "unhealthy", "it is still copying the store")]
    monkeypatch.setattr("raftctl.diagnosis.gather.ask_gateways", lambda *_, **__: gateways)
    staged.nodes[1].add("worker.py", requests=requests)
    (found,) = (each for each in cli("doctor -o json").json["findings"] if each["code"] == "gateway.unhealthy")
    assert (found["next"] == "raftctl clients") == (requests == 100)


def test_the_doctor_measures_nothing_without_a_trouble_and_survives_refusals(staged, cli):
    cli("doctor")
    assert staged.cluster.count(wire.GetClients) == 0
    staged.lag, staged.replies = 5000, dict.fromkeys((1, 2, 3), DENIED)
    assert "raftctl wait" in json.dumps(cli("doctor -o json").json["findings"])
    assert staged.cluster.count(wire.GetClients) == 3


def test_the_doctor_measures_under_a_name_that_no_other_run_of_raftctl_has(staged, cli):
    """A node leaves out the asker's row, which would also have the load of `cluster bench` on the same host."""
    staged.lag = 5000
    cli("doctor")
    assert staged.cluster.nodes[1].hellos[-1].program == b"raftctl clients"


def test_the_samples_are_apart(cluster, cli, monkeypatch):
    """Otherwise a client that works once a second would seem idle."""
    monkeypatch.setattr("raftctl.commands.monitor.clients.SAMPLE_S", 0.2)
    asked = []
    cluster.interfere = lambda _, request: asked.append(time.monotonic()) if type(request) is wire.GetClients else None
    cli("clients n1")
    assert asked[1] - asked[0] >= 0.19
