"""Runs a gateway and calls it. The recorder uses this with a release's Python, so it imports nothing from tests."""

import json
import ssl
import subprocess
import sys
import time
from base64 import b64encode
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPSConnection
from typing import Any

ALL_KEYS = {"key": b"\0", "range_end": b"\0"}


def call(address: str, path: str, tls: ssl.SSLContext | None = None, **request: object) -> Any:
    """Return the answer to a call of etcd's JSON API. Raises ConnectionError if it fails."""
    connection = HTTPSConnection(address, timeout=60, context=tls) if tls else HTTPConnection(address, timeout=60)
    with closing(connection):
        connection.request("POST", f"/v3/{path}", json.dumps(request, default=lambda data: b64encode(data).decode()))
        response = connection.getresponse()
        if response.status != 200:
            raise ConnectionError(response.read().decode())
        return json.load(response)


def tls_of(credentials: str) -> ssl.SSLContext:
    """Return the TLS context of the client whose files are in this directory."""
    context = ssl.create_default_context(cafile=f"{credentials}/ca.crt")
    context.load_cert_chain(f"{credentials}/client.crt", f"{credentials}/client.key")
    return context


def contents(address: str) -> dict[str, Any]:
    """Return all keys, and each lease with its granted TTL and its keys."""
    ids = [lease["ID"] for lease in call(address, "lease/leases")["leases"]]
    leases = [call(address, "lease/timetolive", ID=lease, keys=True) for lease in ids]
    return {
        "kvs": call(address, "kv/range", **ALL_KEYS)["kvs"],
        "leases": {lease["ID"]: [lease["grantedTTL"], sorted(lease.get("keys", []))] for lease in leases},
    }


@contextmanager
def running_gateway(
    node: str, address: str, program: Sequence[str] = (), credentials: str = "", **options: Any
) -> Iterator[None]:
    """Run a gateway at this address until the end of the block; by default that of this Python."""
    program = program or [sys.executable, "-m", "raftnode"]
    command, tls = [*program, "gateway", "--node", node, "--listen", address], None
    if credentials:
        command += ["--credentials", credentials]
        tls = tls_of(credentials)
    with subprocess.Popen(command, **options) as gateway:
        try:
            while gateway.poll() is None:
                with suppress(ConnectionError):
                    call(address, "lease/leases", tls)
                    break
                time.sleep(0.05)
            yield
        finally:
            gateway.terminate()
