"""A gateway stays within the memory that it may use."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftnode.client import Client
from raftnode.testing.cluster import running_node
from tests.gateway.processes import running_gateway
from tests.gateway.small_memory import LIMIT
from tests.support.paths import ROOT

VALUE_BYTES = 8_000_000


def test_ten_readers_of_two_large_values_fit_into_256_mib(tmp_path: Path, monkeypatch) -> None:
    def read(_: int) -> int:
        with gateway.connect() as connection:
            connection.timeout = 600
            connection.request("POST", "/v3/kv/range", json.dumps({"key": "YQ==", "range_end": "Yg=="}))
            return len(connection.getresponse().read())

    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    with running_node(tmp_path) as node, Client(node, timeout=60) as client:
        for key in ("a1", "a2"):
            client.put(key, bytes(VALUE_BYTES))
        with running_gateway(tmp_path, node, program=["tests.gateway.small_memory"]) as gateway:
            with ThreadPoolExecutor(10) as readers:
                assert min(readers.map(read, range(10))) > 2 * VALUE_BYTES
            peak_kib = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{gateway.process.pid}/status").read_text())[1]
    assert int(peak_kib) << 10 < LIMIT * 3 // 4
