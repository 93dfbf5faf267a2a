"""A real cluster with TLS in the working directory, and commands that ask it."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.raftctl.conftest import Cli
from tests.support.processes import neighboring_ports


@contextmanager
def running(cli: Cli, directory: str, nodes: int, *, gateways: bool = False) -> Iterator[str]:
    """Run a cluster named demo, whose context is current. Yield its endpoints."""
    base = neighboring_ports(2 * nodes)
    Path("contexts.toml").unlink(missing_ok=True)
    assert cli(f"cluster init --tls --name demo --nodes {nodes} --base-port {base}", directory).code == 0
    try:
        done = cli(f"cluster up {directory}" + f" --gateway --gateway-port {base + nodes}" * gateways)
        assert done.code == 0, done.err
        assert cli(f"tls client billing --role reader -f {directory}").code == 0
        yield ",".join(f"127.0.0.1:{base + n}" for n in range(nodes))
    finally:
        assert cli(f"cluster down {directory} --kill").code == 0


def admits(cli: Cli, credentials: str, endpoints: str = "") -> bool:
    done = cli(f"whoami --credentials {credentials}" + f" -e {endpoints}" * bool(endpoints))
    assert done.error in ("", "E_DENIED"), done.err
    return done.code == 0


def follow(cli: Cli, *lines: str) -> None:
    for line in lines:
        done = cli(line)
        assert done.code == 0, (line, done.err)
