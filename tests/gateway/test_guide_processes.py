"""The moves from etcd and back work as docs/how-to/etcd.md gives them, with a real etcd and etcdctl."""

import ipaddress
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from cryptography import x509

from docs.tools.pages import parse
from raftnode.testing.nodes import watched_group
from tests.support.certificates import authority
from tests.support.documents import shell_environment
from tests.support.paths import ROOT
from tests.support.processes import free_ports, neighboring_ports
from tests.support.waiting import wait_until

pytestmark = pytest.mark.skipif(
    not (shutil.which("etcd") and shutil.which("etcdctl")), reason="etcd or etcdctl is not installed"
)

GUIDE = ROOT / "docs" / "how-to" / "etcd.md"
ETCD_FILES = re.compile(r"(--dest-\w+ |ETCDCTL_\w+=)etcd/\S+")
"""The options and variables that a reader leaves out for an etcd without TLS."""


def documented(heading: str, kind: str = "fence") -> list[str]:
    """Return the blocks between this heading and the next, or with "code_inline" the code in its sentences."""
    found, section = [], ""
    for node in parse(GUIDE).walk():
        if node.type == "heading":
            section = node.children[0].content
        elif node.type == kind and section == heading:
            found.append(node.content)
    return found


class Shell:
    """A reader's shell, which keeps its variables and jobs. It ends at the first failure, and kills its jobs."""

    def __init__(self, directory: Path) -> None:
        self._errors = directory / "shell.log"
        environment = {name: value for name, value in shell_environment(directory).items() if "ETCD" not in name}
        with self._errors.open("a") as errors:
            self._process = subprocess.Popen(
                ["bash", "-euo", "pipefail"],
                cwd=directory,
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                text=True,
                process_group=watched_group(os.getpid()),
            )
        self.type("trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT")

    def __enter__(self) -> Shell:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.communicate()

    def type(self, lines: str) -> str:
        """Run commands that must succeed, and return their output."""
        self._process.stdin.write(f"{{\n{lines}\n}} </dev/null\necho END OF STEP\n")
        self._process.stdin.flush()
        output = ""
        while (line := self._process.stdout.readline()) != "END OF STEP\n":
            assert line, f"{lines}\n{output}{self._errors.read_text()}"
            output += line
        return output


class Cluster:
    """Three nodes with TLS and gateways. Their ports stand for the machines of the guide."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.first_gateway = neighboring_ports(3)

    @contextmanager
    def program_shell(self) -> Iterator[Shell]:
        """Give a shell after the steps that issue the program's certificate and read the keys with it."""
        certificate, _move, _restore, _restore_here, read = documented("Move from etcd")
        for number in range(3):
            read = read.replace(f"10.0.0.1{number + 1}:2379", f"127.0.0.1:{self.first_gateway + number}")
        with Shell(self.directory) as shell:
            shell.type(f"cd demo\n{certificate}{read}")
            yield shell


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("guide"))
    with Shell(cluster.directory) as shell:
        shell.type(f"raftctl cluster init demo --tls --base-port {neighboring_ports(3)}")
    try:
        with Shell(cluster.directory) as shell:
            shell.type(f"raftctl cluster up demo --gateway --gateway-port {cluster.first_gateway}")
        yield cluster
    finally:
        with Shell(cluster.directory) as shell:
            shell.type("raftctl cluster down demo --kill")


@contextmanager
def running_etcd(path: Path, *options: str, credentials: Path | None = None) -> Iterator[tuple[str, str]]:
    """Give the address of an empty etcd, and an etcdctl command that reaches it from any shell."""
    address, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    url, files = f"http://{address}", ""
    if credentials is not None:
        ca, certificate, key = (credentials / name for name in ("ca.crt", "client.crt", "client.key"))
        url, files = f"https://{address}", f"--cacert {ca} --cert {certificate} --key {key}"
        options += ("--client-cert-auth", f"--trusted-ca-file={ca}", f"--cert-file={certificate}", f"--key-file={key}")
    command = [
        *(shutil.which("etcd"), f"--data-dir={path / 'etcd'}", f"--initial-cluster=default=http://{peer}"),
        *(f"--listen-peer-urls=http://{peer}", f"--initial-advertise-peer-urls=http://{peer}"),
        *(f"--listen-client-urls={url}", f"--advertise-client-urls={url}", *options),
    ]
    log = path / "etcd.log"
    with log.open("w") as output:
        process = subprocess.Popen(
            command, env={}, stdout=output, stderr=output, process_group=watched_group(os.getpid())
        )
    try:
        wait_until(lambda: "ready to serve client requests" in log.read_text() or process.poll() is not None)
        assert process.poll() is None, log.read_text()
        yield address, f"env -i {shutil.which('etcdctl')} --endpoints {url} {files}"
    finally:
        process.kill()
        process.wait()


def put_leased(shell: Shell, etcdctl: str, key: str) -> str:
    """Put a key with a new lease, and return the lease."""
    lease = shell.type(f"{etcdctl} lease grant 600").split()[1]
    shell.type(f"{etcdctl} put {key} held --lease {lease}")
    return lease


def test_the_keys_without_a_lease_move_from_etcd(cluster: Cluster, tmp_path: Path) -> None:
    """The step that raises the revisions needs machines: see tests/deployment."""
    _certificate, move, _restore, _restore_here, _read = documented("Move from etcd")
    with running_etcd(tmp_path) as (address, etcdctl), Shell(cluster.directory) as shell:
        shell.type(f"{etcdctl} put /app/old/plan monthly")
        put_leased(shell, etcdctl, "/app/old/lock")
        shell.type("cd demo\n" + move.replace("old-etcd:2379", address))
    with cluster.program_shell() as program:
        assert program.type("etcdctl get --prefix /app/old/") == "/app/old/plan\nmonthly\n"


@pytest.mark.parametrize("scheme", ["https", "http"])
def test_the_keys_and_their_later_changes_move_back_to_etcd(cluster: Cluster, tmp_path: Path, scheme: str) -> None:
    heading, credentials = "Move back to etcd", None
    steps = documented(heading)
    options = [code for code in documented(heading, "code_inline") if code.startswith("--max-txn-ops")]
    if scheme == "https":
        loopback = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
        credentials = authority().issue(cluster.directory / "demo" / "etcd", common_name="etcd", extensions=[loopback])
    else:
        steps = [ETCD_FILES.sub("", step).replace("https://new-etcd", "http://new-etcd") for step in steps]

    with (
        running_etcd(tmp_path, *options, credentials=credentials) as (address, etcdctl),
        cluster.program_shell() as program,
        cluster.program_shell() as reader,
    ):
        start, *later_steps = (step.replace("new-etcd:2379", address) for step in steps)
        program.type("etcdctl del --prefix /app/; etcdctl put /app/kept 1; etcdctl put /app/changed 1")
        # One revision will delete these keys. They are more than etcd's default allows in a transaction.
        program.type(
            r"for n in 1 2; do printf '\n%s\n\n\n' " + '"$(seq -f "put /app/many/$n%g 1" 65)" | etcdctl txn; done'
        )
        lease = put_leased(program, "etcdctl", "/app/lock")

        reader.type(start)
        list_leases, compare, stop = later_steps

        def is_complete() -> bool:
            # The first command fails if make-mirror has exited.
            here, there = reader.type(f"kill -0 $!\n{compare}").splitlines()[-2:]
            return here == there

        wait_until(is_complete)
        assert lease.lstrip("0") in reader.type(list_leases)
        assert '"Lease" : 0\n' in program.type(f"{etcdctl} get /app/lock -w fields")

        # The copy of a frozen make-mirror is behind, and the comparison must show that.
        reader.type("kill -STOP $!")
        try:
            program.type("etcdctl put /app/changed 2; etcdctl put /app/added 2; etcdctl del --prefix /app/many/")
            program.type(f"etcdctl lease revoke {lease}")
            assert not is_complete()
        finally:
            reader.type("kill -CONT $!")
        assert lease.lstrip("0") not in reader.type(list_leases)
        wait_until(is_complete)
        reader.type(f"{stop}wait $! || true")

        copied = program.type(f"{etcdctl} get --prefix ''").split()
        assert copied == ["/app/added", "2", "/app/changed", "2", "/app/kept", "1"]
        for command in ("put /app/kept 2", "get /other"):
            assert "permission denied" in reader.type(f"! etcdctl {command} 2>&1")
