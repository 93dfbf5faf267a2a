"""Standard input, output and error of the real program: whole, or an error."""

import array
import fcntl
import os
import shlex
import subprocess
import sys
import termios
import time
from pathlib import Path

import pytest

from raftnode.wire import kv
from tests.support.fake_node import FakeCluster

RAFTCTL = [sys.executable, "-m", "raftctl.main"]
VALUE = bytes(range(256)) * 1024
"""More than a pipe holds."""


def shell(script: str, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run a script in which `raftctl` and `raftnode` are the programs of this checkout."""
    python = shlex.quote(sys.executable)
    programs = "".join(f'{name}() {{ {python} -m {name}.main "$@"; }}; ' for name in ("raftctl", "raftnode"))
    return subprocess.run(
        ["sh", "-c", programs + script],
        capture_output=True,
        text=True,
        check=False,
        env=os.environ | environment,
    )


def unread(pipe: int) -> int:
    """Return how many bytes wait in a pipe."""
    count = array.array("i", [0])
    fcntl.ioctl(pipe, termios.FIONREAD, count)
    return count[0]


def test_input_from_a_descriptor_that_does_not_wait_is_whole(cluster: FakeCluster) -> None:
    """Another program that has the same terminal or pipe may have set O_NONBLOCK."""
    reader, writer = os.pipe()
    os.set_blocking(reader, False)
    with subprocess.Popen([*RAFTCTL, "kv", "put", "k", "--file", "-"], stdin=reader, stdout=subprocess.DEVNULL) as put:
        os.write(writer, VALUE[:1000])
        while unread(reader) and put.poll() is None:
            time.sleep(0.005)
        with open(writer, "wb") as rest:
            rest.write(VALUE[1000:])
    os.close(reader)
    assert put.returncode == 0
    found = kv.decode_result(cluster.machine.query(kv.encode(kv.Get(b"k"))))
    assert isinstance(found, kv.GetResult)
    assert found.item is not None
    assert found.item.value == VALUE


def test_output_to_a_descriptor_that_does_not_wait_is_whole(cluster: FakeCluster) -> None:
    """Also where Python is told not to buffer."""
    cluster.machine.apply(1, kv.encode(kv.Put(b"k", VALUE)))
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    environment = os.environ | {"PYTHONUNBUFFERED": "1"}
    with subprocess.Popen([*RAFTCTL, "kv", "get", "k", "--raw"], stdout=writer, env=environment) as get:
        os.close(writer)
        with open(reader, "rb") as output:
            assert output.read() == VALUE
    assert get.returncode == 0


def test_output_that_does_not_fit_is_an_error(cluster: FakeCluster, tmp_path: Path) -> None:
    """The system takes the part that fits; without a buffer, Python leaves it at that."""
    cluster.machine.apply(1, kv.encode(kv.Put(b"k", VALUE)))
    got = shell(f"ulimit -f 10; raftctl kv get k --raw >{tmp_path}/out", PYTHONUNBUFFERED="1")
    assert (got.returncode, got.stderr.splitlines()[1]) == (1, "  File too large")


@pytest.mark.parametrize(
    ("script", "code", "error"),
    [
        ("raftctl kv put k --file - <&-", 2, "cannot read standard input"),
        ("raftctl status -e 127.0.0.1:1 2>/dev/full", 4, ""),
        ("raftctl version --color always >/dev/full", 1, "cannot write to standard output"),
        ("raftnode --version >/dev/full", 1, "cannot write to standard output"),
        ("raftnode --version >&-", 1, "standard output is closed"),
    ],
)
def test_a_stream_that_fails_is_no_bug(script: str, code: int, error: str) -> None:
    """A message that cannot be written does not change the outcome."""
    got = shell(script)
    assert got.returncode == code
    assert error in got.stderr
    assert "bug" not in got.stderr


@pytest.mark.parametrize(
    "command",
    [
        "kv get k",
        "kv get k --raw",
        "kv list",
        "kv list -o json",
        "kv list -o jsonl",
        "kv list --color always",
        "log range 1 9999 -o yaml",
        "log export 1 9999",
        "log tail -n 9999",
        "log tail -f --from 1",
        "kv watch k --after 0",
        "status --watch=10ms",
        "completion bash",
        "--help",
    ],
)
def test_a_reader_that_leaves_early_is_no_error(cluster: FakeCluster, command: str) -> None:
    """`raftctl kv list | head -1` ends with 0 in a script with pipefail, and prints no message."""
    cluster.machine.apply(1, kv.encode(kv.Put(b"k", VALUE.hex().encode())))
    for _ in range(2000):
        cluster.append(b"data", "put " + "k" * 100)
    got = shell(f"{{ raftctl {command}; echo $? >&2; }} | head -c 1")
    assert (len(got.stdout), got.stderr) == (1, "0\n")


def test_a_report_that_nobody_reads_keeps_its_exit_code(cluster: FakeCluster) -> None:
    """`raftctl member can-stop n2 | true` is still refused."""
    cluster.stop(3)
    reader, writer = os.pipe()
    os.close(reader)
    got = subprocess.run([*RAFTCTL, "member", "can-stop", "n2"], stdout=writer, stderr=subprocess.PIPE, check=False)
    os.close(writer)
    assert got.returncode == 6
    assert b"E_QUORUM" in got.stderr
