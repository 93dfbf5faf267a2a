"""The programs in the guides to the Python client and to embedded nodes run as they stand.

A block that begins with a comment such as `# counters.py` is a file of that name. The comment after a `print()` is the
line that it prints.
"""

import re
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftnode.client import Client
from raftnode.testing.cluster import running_node
from tests.support.documents import ENDPOINTS, promised_lines, write_programs
from tests.support.processes import READY_SECONDS, free_ports
from tests.support.waiting import wait_until

EMBEDDED_ADDRESS = "127.0.0.1:7101"


def run_python(directory: Path, *arguments: str) -> str:
    """Run Python in a directory to its end, and return its output."""
    done = subprocess.run([sys.executable, *arguments], cwd=directory, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def check_output(program: Path) -> None:
    """Run a program, and compare its output with its comments."""
    assert run_python(program.parent, program.name).splitlines() == promised_lines(program)


@contextmanager
def started(directory: Path, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Run Python until the block ends, with both output streams in `stdout`."""
    with subprocess.Popen(
        [sys.executable, *arguments], cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def await_line(process: subprocess.Popen[str], pattern: str) -> re.Match[str]:
    """Return the next line of output that matches."""
    assert process.stdout is not None
    skipped = ""
    for line in process.stdout:
        if found := re.search(pattern, line):
            return found
        skipped += line
    raise AssertionError(f"the program ended without printing {pattern!r}:\n{skipped}")


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with running_node(tmp_path_factory.mktemp("node")) as address:
        yield address


@pytest.fixture
def embedded(tmp_path: Path) -> Path:
    """A directory with the files of both pages about embedded nodes."""
    (port,) = free_ports(1)
    for page in ("how-to/embedded.md", "reference/embedded.md"):
        assert write_programs(page, tmp_path, EMBEDDED_ADDRESS, f"127.0.0.1:{port}") == []
    return tmp_path


def test_the_client_programs_print_what_they_say(tmp_path: Path, endpoint: str) -> None:
    """They run one after the other, on one store."""
    programs = write_programs("how-to/python-client.md", tmp_path, ENDPOINTS, endpoint)
    assert len(programs) >= 8
    for program in programs:
        check_output(program)


def test_a_registration_comes_back_with_a_new_lease(tmp_path: Path, endpoint: str) -> None:
    write_programs("how-to/python-client.md", tmp_path, ENDPOINTS, endpoint)
    program = f"from registration import *; stay_registered(Client({endpoint!r}), 'here', 'h1')"
    with Client(endpoint, timeout=READY_SECONDS) as client, started(tmp_path, "-c", program):
        wait_until(lambda: client.get("here"))
        (lease,) = run_python(tmp_path, "-m", "raftctl", "-e", endpoint, "lease", "list", "-o", "name").split()
        run_python(tmp_path, "-m", "raftctl", "-e", endpoint, "lease", "revoke", lease, "--yes")
        wait_until(lambda: client.get("here"))


FORKING = """
import os, types, gunicorn_config
from app import client, flags, seen
flags.wait(client.put("flags/forked", "before").revision)
if os.fork() == 0:
    gunicorn_config.post_fork(None, types.SimpleNamespace())
    client.put("flags/forked", "after")
    while seen.get(timeout=60).value != b"after":
        pass
    print("the worker has the change", flush=True)
    os._exit(0)
os.wait()
"""


def test_the_hook_for_gunicorn_starts_the_mirror_of_a_worker(tmp_path: Path, endpoint: str) -> None:
    """The worker relies only on the callback."""
    assert write_programs("reference/client.md", tmp_path, ENDPOINTS, endpoint) == []
    (tmp_path / "app.py").write_text(
        "import queue\nfrom raftnode.client import Client\n"
        f"client, seen = Client({endpoint!r}, timeout={READY_SECONDS}), queue.SimpleQueue()\n"
        "flags = client.mirror('flags/', on_change=seen.put)\n"
    )
    assert run_python(tmp_path, "-c", FORKING) == "the worker has the change\n"


def test_a_second_copy_of_the_service_takes_over(tmp_path: Path, endpoint: str) -> None:
    """It gets a higher token, and continues the numbers."""
    write_programs("how-to/python-client.md", tmp_path, ENDPOINTS, endpoint)
    with Client(endpoint, timeout=READY_SECONDS) as client, started(tmp_path, "invoices.py") as first:
        client.put("orders/a", "tea")
        token = int(await_line(first, r"working with token (\d+)")[1])
        await_line(first, "invoice 1: tea")
        with started(tmp_path, "invoices.py") as second:
            first.kill()
            first.wait(READY_SECONDS)
            # Do not wait for the lock to expire.
            client.delete("invoicing/lock")
            assert int(await_line(second, r"working with token (\d+)")[1]) > token
            client.put("orders/b", "milk")
            await_line(second, "invoice 2: milk")


def test_the_tests_of_the_service_pass(tmp_path: Path) -> None:
    """They start their own nodes, so they need no endpoints."""
    write_programs("how-to/python-client.md", tmp_path, ENDPOINTS, "")
    assert "3 passed" in run_python(tmp_path, "-m", "pytest", "-q", "test_invoices.py")


def test_the_embedded_programs_print_what_they_say(embedded: Path) -> None:
    """The last one upgrades the directory of the first."""
    for name in ("visits.py", "waiting.py", "threads.py", "counters_v2.py"):
        check_output(embedded / name)


def test_the_machines_pass_their_checks(embedded: Path) -> None:
    """The guide's own tests, and the same check for the machine in the reference."""
    check = "import blobs, raftnode.testing\ndef test_blobs(): raftnode.testing.check_machine(blobs.Blobs)\n"
    (embedded / "test_blobs.py").write_text(check)
    assert "3 passed" in run_python(embedded, "-m", "pytest", "-q", "test_counters.py", "test_blobs.py")


def ask(method: str, url: str) -> tuple[int, bytes]:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        response = opener.open(urllib.request.Request(url, method=method), timeout=READY_SECONDS)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read()


def test_the_web_service_counts_visits_and_exits_when_its_node_fails(embedded: Path) -> None:
    """The application for Flask is only compiled, because the tests do not depend on Flask."""
    machine = embedded / "counters.py"
    machine.write_text(machine.read_text().replace("by < 0", "name == 'fatal'").replace("ValueError", "MemoryError"))
    with started(embedded, "service.py", "a", "0", f"a=127.0.0.1:{free_ports(1)[0]}") as server:
        url = await_line(server, r"running on (http://\S+)")[1] + "/counters"
        assert [ask(method, f"{url}/visits")[1] for method in ("POST", "POST", "GET")] == [b"1", b"2", b"2"]
        assert ask("POST", f"{url}/fatal")[0] == 504
        assert server.wait(READY_SECONDS) == 1


def test_the_web_service_asks_for_a_retry_without_a_majority(embedded: Path) -> None:
    (embedded / "data/a").mkdir(parents=True)
    (embedded / "data/a/node.toml").write_text("[limits]\nrequest_timeout = 1\n")
    members = [f"{name}=127.0.0.1:{port}" for name, port in zip("ab", free_ports(2), strict=True)]
    with started(embedded, "service.py", "a", "0", *members) as server:
        assert ask("POST", await_line(server, r"running on (http://\S+)")[1] + "/counters/visits")[0] == 503
