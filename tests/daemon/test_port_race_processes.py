"""Another program begins to listen at a node's port while the node loads its data."""

import subprocess
import sys

from raftnode.cli_common.errors import EXIT_CONFLICT
from tests.support.processes import READY_SECONDS, neighboring_ports, python_module

WITH_A_RIVAL = """
import runpy, socket
from raftnode.daemon.network.listener import Listener

serve = Listener.serve

async def serve_second(listener):
    with socket.create_server(("127.0.0.1", listener.port)):
        await serve(listener)

Listener.serve = serve_second
runpy.run_module("raftnode", run_name="__main__")
"""


def test_a_node_that_loses_its_port_after_binding_it_reports_no_bug(tmp_path):
    init = ["cluster", "init", f"{tmp_path}/demo", "--nodes", "1", "--base-port", str(neighboring_ports(1))]
    subprocess.run(python_module("raftctl", *init), check=True, capture_output=True)
    command = [sys.executable, "-c", WITH_A_RIVAL, "run", "--data-dir", f"{tmp_path}/demo/data/n1"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=READY_SECONDS, check=False)
    assert (done.returncode, "cause=listen" in done.stderr) == (EXIT_CONFLICT, True), done.stderr
