"""raftctl clients on a real node with its gateway, and on a terminal."""

import contextlib
import json
import socket
import ssl
import subprocess
import sys
import threading

import pytest

from raftnode import __version__
from raftnode.client import Client, Put
from raftnode.client.connections.tls import TlsConfig
from raftnode.daemon.traffic_table import CLOSED_ROWS_MAX
from raftnode.wire import kv
from raftnode.wire.address import parse_address
from raftnode.wire.client import GetClients, GetStatus, Read
from raftnode.wire.frame import encode_frame
from raftnode.wire.gateway import gateway_identity
from raftnode.wire.hello import PROTOCOL_VERSION, Hello
from raftnode.wire.identity import CLIENT, Caller, Identity
from raftnode.wire.traffic import decode_page
from raftnode.wire.usage import MeasureKeys
from tests.gateway.processes import running_gateway
from tests.support.certificates import authority
from tests.support.processes import ProcessCluster
from tests.support.terminal import Terminal
from tests.support.waiting import wait_until

BILLING = Identity("demo", CLIENT, "billing", ("writer",))


class Site:
    """A node and its gateway, and with TLS the clients `admin` and `billing`."""

    def __init__(self, stack, path, has_tls):
        self.path, self.has_tls = path, has_tls
        self.nodes = ProcessCluster(path, 1)
        stack.callback(self.nodes.kill)
        self.billing, self.context, options = None, None, []
        if has_tls:
            authority().issue(self.nodes.data_dir("n1") / "tls", "raft://test/node/n1")
            self.nodes.trust = TlsConfig(authority().issue(path / "admin", "raft://test/client/admin?role=admin"))
            self.billing = authority().issue(path / "billing", "raft://test/client/billing?role=writer")
            own = authority().issue(path / "gateway", "raft://test/client/n1-gateway?role=writer")
            options = ["--credentials", str(own)]
            self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            self.context.check_hostname = False
            self.context.load_verify_locations(own / "ca.crt")
            self.context.load_cert_chain(self.billing / "client.crt", self.billing / "client.key")
        self.nodes.start()
        self.gateway = stack.enter_context(running_gateway(path, self.nodes.endpoints[0], *options))

    def raftctl(self, *words, client="admin", check=True):
        credentials = ["--credentials", str(self.path / client)] if self.has_tls else []
        return self.nodes.raftctl(*words, *credentials, check=check)

    def clients(self):
        return json.loads(self.raftctl("clients", "-o", "json").stdout)


@pytest.fixture(params=[False, True], ids=["plain", "tls"])
def site(request, tmp_path):
    with contextlib.ExitStack() as stack:
        yield Site(stack, tmp_path, request.param)


@contextlib.contextmanager
def repeated(call):
    """Call it again and again in a thread."""
    is_done = threading.Event()

    def repeat():
        while not is_done.is_set():
            call()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        is_done.set()
        thread.join()


@pytest.mark.parametrize("load", ["native", "gateway", "shell"])
def test_the_culprit_is_in_the_first_row(site, load):
    with Client(site.nodes.endpoints, credentials=site.billing, timeout=60, program="worker.py") as client:
        client.put("secret", "secret")
        call, program, via = {
            "native": (lambda: client.put("secret", "secret"), "worker.py", "n1"),
            "gateway": (lambda: site.gateway.post("/v3/kv/put", {"key": "YQ=="}, site.context), None, "n1 gateway"),
            "shell": (lambda: site.raftctl("kv", "get", "secret", client="billing"), "raftctl", "n1"),
        }[load]
        samples = []

        def shows_load():
            # On a slow machine, the two samples may have only the gateway's own requests between them.
            samples.append(site.clients())
            rows = samples[-1]["clients"]
            return any(row["requests_per_second"] for row in rows if (row["program"], row["via"]) == (program, via))

        with repeated(call):
            wait_until(shows_load)
    first, *others = samples[-1]["clients"]
    assert (first["client"], first["program"], first["via"]) == ("billing" if site.has_tls else None, program, via)
    assert ("raftnode", __version__) in {(row["program"], row["version"]) for row in others}
    assert "secret" not in json.dumps(samples)
    assert "raftctl clients" not in json.dumps(samples)


@pytest.mark.parametrize("site", [False], indirect=True)
def test_a_program_with_the_name_of_this_command_is_listed(site):
    """It shared the row that a server leaves out. The command's own runs still leave no row."""
    site.clients()
    with Client(site.nodes.endpoints, timeout=60, program="raftctl clients") as client, site.gateway.connect() as http:
        client.put("a", "1")
        http.request("POST", "/v3/kv/put", json.dumps({"key": "YQ=="}), {"User-Agent": "raftctl clients/1"})
        assert http.getresponse().read()
        rows = [row for row in site.clients()["clients"] if row["program"] == "raftctl clients"]
    assert sorted((row["via"], row["opened"]) for row in rows) == [("n1", 1), ("n1 gateway", 1)]


@pytest.mark.parametrize("site", [False], indirect=True)
def test_a_scan_at_a_gateway_and_one_at_a_node_count_as_work(site):
    oldest = {"key": "AA==", "range_end": "AA==", "limit": 1, "sort_order": "ASCEND", "sort_target": "MOD"}
    with Client(site.nodes.endpoints, timeout=60, program="scanner") as client:
        for batch in range(100):
            client.txn(then=[Put(b"jobs/%d/%d" % (batch, number), b"") for number in range(100)])

        def scan():
            assert site.gateway.post("/v3/kv/range", oldest)
            client.call(Read(0, kv.encode(MeasureKeys(b"", b"/", 1))))

        def works():
            return {(row["via"], row["program"]) for row in site.clients()["clients"] if row["work_ms_per_second"]}

        with repeated(scan):
            wait_until(lambda: works() >= {("n1", "scanner"), ("n1 gateway", None)})


@pytest.mark.parametrize("site", [False], indirect=True)
def test_a_node_counts_the_watches_of_a_gateway_as_polls(site):
    with Client(site.nodes.endpoints) as client:
        client.put("a", "1")

        def polls():
            return {row.program: row.polls for row in decode_page(client.call(GetClients(0)).page).rows if row.polls}

        wait_until(polls)
        assert polls().keys() == {"raftnode"}


def test_a_job_that_has_ended_has_a_row_even_if_its_name_is_not_utf_8(site):
    script = site.path / "caf\udce9.py"
    credentials = site.billing and str(site.billing)
    script.write_text(
        f"from raftnode.client import Client\nClient({site.nodes.endpoints}, credentials={credentials!r}).put('a', '1')"
    )
    subprocess.run([sys.executable, script], check=True)
    (row,) = (row for row in site.clients()["clients"] if row["program"] == "caf?.py")
    assert (row["connections"], row["version"], row["requests"] > 0, row["seen_ms"] > 0) == (0, __version__, True, True)


@pytest.mark.parametrize("site", [False], indirect=True)
def test_each_way_to_start_a_job_gives_its_name_and_no_argument(site):
    job = (
        "import atexit, sys\nfrom raftnode.client import Client\nsys.argv = sys.argv[1:]\n"
        f"def work():\n    with Client({site.nodes.endpoints}, timeout=60) as client:\n        client.put('a', '1')\n"
    )
    (site.path / "package").mkdir()
    for name in ("script.py", "module.py", "package/__main__.py", "launched.py"):
        (site.path / name).write_text(job + "work()")
    (site.path / "late.py").write_text(job + "atexit.register(work)")
    launcher = "import pathlib, runpy; runpy.run_path(pathlib.Path('launched.py'), run_name='__main__')"
    starts = ["script.py"], ["-m", "module"], ["-m", "package"], ["late.py"], ["-c", launcher], ["-"]
    for words in starts:
        subprocess.run([sys.executable, *words, "secret"], input=job + "work()", text=True, cwd=site.path, check=True)
    programs = {row["program"] for row in site.clients()["clients"]}
    assert programs >= {"script.py", "module.py", "package", "late.py", "launched.py", "python"}
    assert programs.isdisjoint({"secret", "<stdin>"})


@pytest.mark.parametrize("site", [True], indirect=True)
def test_a_writer_may_not_see_the_clients(site):
    done = site.raftctl("clients", client="billing", check=False)
    assert (done.returncode, done.stdout) == (9, "")


@pytest.mark.parametrize("site", [False], indirect=True)
def test_ever_new_names_fill_a_bounded_table(site):
    for number in range(2 * CLOSED_ROWS_MAX):
        with socket.create_connection(parse_address(site.nodes.endpoints[0])) as connection:
            hello = Hello(PROTOCOL_VERSION, program=b"job%d" % number)
            connection.sendall(encode_frame(hello) + encode_frame(GetStatus(1)))
            assert connection.recv(1)
    found = site.clients()
    assert sum(not row["connections"] for row in found["clients"]) == CLOSED_ROWS_MAX
    assert found["servers"][0]["dropped"] >= CLOSED_ROWS_MAX


@pytest.mark.parametrize(("output", "program"), [("table", "x" * 16 + "... "), ("wide", "x" * 16)])
def test_a_long_program_does_not_break_the_rows_on_a_terminal(cluster, output, program):
    cluster.traffic[1].join(Caller(gateway_identity("demo", "n1")), b"x" * 64, b"", "10.0.0.31")
    cluster.traffic[1].join(None, b"", b"", "10.0.0.31")
    with Terminal("clients", "-o", output, columns=74) as terminal:
        assert terminal.end() == 0
    header, *rows = terminal.text.splitlines()
    assert (header.endswith("SEEN"), program in terminal.text, "..." in terminal.text) == (
        output == "table",
        True,
        output == "table",
    )
    assert output == "wide" or [row.endswith(("now", "ago")) for row in rows[:2]] == [True, True]


@pytest.mark.parametrize("watches", [99, 5000])
@pytest.mark.parametrize("options", [(), ("--watch=100ms",)])
def test_a_terminal_has_a_column_for_many_watches(cluster, watches, options):
    cluster.traffic[1].join(Caller(BILLING), b"worker.py", b"", "10.0.0.31").watches = watches
    with Terminal("clients", *options, columns=80) as terminal:
        text = terminal.wait_for("5000" if watches == 5000 else "0 B")
        if options:
            terminal.type("q")
        assert terminal.end() == 0
    assert ("WATCHES" in text, "5000" in text, "watches" in text) == (watches == 5000, watches == 5000, False)


def test_the_live_screen_fits_and_survives_an_outage(cluster):
    for number in range(40):
        cluster.traffic[1].join(Caller(BILLING), b"worker%d.py" % number, b"", "10.0.0.31")
    cluster.stop(3)
    with Terminal("clients", "--watch=100ms", columns=80) as terminal:
        text = terminal.wait_for("0 B")
        assert "CLIENT   PROGRAM      HOST       VIA  CONNS  REQ/S  IN/S  OUT/S  SEEN" in text
        assert ("n3 does not answer" in text, "too few lines" in text) == (True, True)
        cluster.stop(1)
        cluster.stop(2)
        terminal.wait_for("still trying")
        cluster.restart(1)
        terminal.wait_for("worker")
        terminal.type("q")
        assert terminal.end() == 0
