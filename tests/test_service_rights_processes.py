"""examples/services: each program runs unchanged against `raftnode run --dev`, and with TLS and the README's rights."""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from raftnode.client import Client
from raftnode.client.variables import CONFIG, CREDENTIALS, ENDPOINTS, EndpointSource, variables_for
from raftnode.testing.nodes import reserved_ports
from tests.support.forks.client import start_module
from tests.support.processes import READY_SECONDS, python_module
from tests.support.services import SERVICES, Program, Service
from tests.support.waiting import wait_until

RIGHTS = {
    Path(name).stem: re.findall(r"--(read|write) ([^\s`]+)", rights)
    for name, rights in re.findall(
        r"^\| \[(\S+)\]\S+ \|.*\| (`.*`) \|$", (SERVICES / "README.md").read_text(), re.MULTILINE
    )
}
"""The rights and prefixes of each program, from the README's table."""


class Site(NamedTuple):
    """A running cluster. `environment()` returns the variables for the program with this name."""

    path: Path
    admin: Client
    environment: Callable[[str], dict[str, str]]


@contextlib.contextmanager
def dev_site(path: Path) -> Iterator[Site]:
    log = path / "dev.log"
    with reserved_ports(1) as (port,):
        address = f"127.0.0.1:{port}"
        with start_module("raftnode", "run", "--dev", "--listen", address, log=log) as node:
            try:
                wait_until(lambda: "export RAFTCTL_ENDPOINTS" in log.read_text(), "the node is ready")
                with Client(address, timeout=READY_SECONDS) as admin:
                    yield Site(path, admin, lambda _: variables_for(EndpointSource((address,))))
            finally:
                node.terminate()


@contextlib.contextmanager
def tls_site(path: Path) -> Iterator[Site]:
    """The job queue has a token, and each other program a certificate."""
    with reserved_ports(1) as (port,):
        address, pki = f"127.0.0.1:{port}", path / "demo" / "pki"
        variables = variables_for(EndpointSource((address,))) | {CONFIG: str(path / "contexts.toml")}

        def raftctl(*words: str) -> None:
            done = subprocess.run(
                python_module("raftctl", *words), cwd=path, env=os.environ | variables, capture_output=True, text=True
            )
            assert done.returncode == 0, done.stderr

        raftctl("cluster", "init", "demo", "--tls", "--nodes", "1", "--base-port", str(port))
        for name, rights in RIGHTS.items():
            options = [f"--{right}={prefix}" for right, prefix in rights]
            raftctl("tls", "token" if name == "jobs" else "client", name, "-f", "demo/cluster.toml", *options)
        raftctl("tls", "client", "flags-reader", "-f", "demo/cluster.toml", "--read", "flags/")
        data = path / "demo" / "data" / "n1"
        shutil.copy(pki / "access.toml", data / "tls")
        with start_module("raftnode", "run", "--data-dir", str(data), log=path / "n1.log") as node:
            try:
                raftctl("wait", "--leader", "--credentials", str(pki / "admin"), "--timeout", f"{READY_SECONDS}s")
                with Client(address, credentials=pki / "admin", timeout=READY_SECONDS) as admin:
                    yield Site(path, admin, lambda name: variables | {CREDENTIALS: str(pki / name)})
            finally:
                node.kill()


@pytest.fixture(scope="module", params=[dev_site, tls_site], ids=["dev", "tls"])
def site(request, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with request.param(tmp_path_factory.mktemp("site")) as site:
        yield site


def start(site: Site, name: str, *arguments: str) -> Program:
    return Program(site.path / f"{name}-{len(arguments)}.log", site.environment(name), f"{name}.py", *arguments)


def run(program: Program) -> str:
    with program:
        assert program.process.wait(READY_SECONDS) == 0, program.text()
    return program.text()


def test_the_readme_has_the_rights_of_every_program() -> None:
    assert RIGHTS.keys() == {"client", *(path.stem for path in SERVICES.glob("*.py"))}


def test_flags(site: Site) -> None:
    with Service(site.path / "flags.log", site.environment("flags")) as service:
        service.change("new", "on")
        site.admin.put("flags/new", "off")
        wait_until(lambda: service.ask("GET", "/flags/new") == (200, "off"), "the service follows")


def test_flags_with_only_the_right_to_read(site: Site) -> None:
    variables = site.environment("flags-reader")
    with Service(site.path / "reader.log", variables) as service:
        site.admin.put("flags/read", "on")
        wait_until(lambda: service.ask("GET", "/flags/read") == (200, "on"), "the service follows")
        assert service.ask("PUT", "/flags/read", "off")[0] == (400 if variables[CREDENTIALS] else 200)


def test_jobs(site: Site, tmp_path: Path) -> None:
    def owners() -> list[str | None]:
        return [json.loads(job.value)[0] for job in site.admin.list("jobs/")]

    with Program(tmp_path / "worker.log", site.environment("jobs"), "jobs.py", "work", "w1"):
        run(start(site, "jobs", "add", f"test -e '{tmp_path}/repaired'"))
        wait_until(lambda: owners() == ["failed"], "the job fails")
        (tmp_path / "repaired").touch()
        run(start(site, "jobs", "release", "failed"))
        wait_until(lambda: not owners(), "the job is done")


def test_rate_limit(site: Site) -> None:
    with start(site, "rate_limit") as program:
        wait_until(lambda: " refused\n" in program.text(), "a request is refused")
        first = next(site.admin.list("limits/")).key
        wait_until(lambda: site.admin.get(first) is None, "old counters are removed")


def test_scheduler(site: Site) -> None:
    """It renews its lock, and releases it after Ctrl-C."""
    with start(site, "scheduler", "0.5", "true") as program:
        # The lock's TTL is 10 seconds.
        wait_until(lambda: len(list(site.admin.list("jobs/"))) > 22, "it schedules beyond the TTL")
        program.process.send_signal(signal.SIGINT)
        program.process.wait(READY_SECONDS)
    assert ("standing by" in program.text(), site.admin.get("scheduler/lock")) == (False, None)
    site.admin.delete_prefix("jobs/")


def test_the_shortest_program_also_runs_under_a_lock_with_a_context(site: Site, tmp_path: Path) -> None:
    own = site.environment("client")
    assert run(Program(tmp_path / "log", own, "../client.py")) == "b'hello'\n1\n"

    bare = dict.fromkeys(own, "") | {CONFIG: str(tmp_path / "contexts.toml")}
    save = ("context", "set", "own", "-e", own[ENDPOINTS], "--credentials", own[CREDENTIALS])
    run(Program(tmp_path / "log", bare, "-m", "raftctl", *save))
    lock = ("lock", "visits/lock", "--", sys.executable, "../client.py")
    assert run(Program(tmp_path / "log", bare, "-m", "raftctl", *lock)) == "b'hello'\n2\n"
