"""A real node of the boot line names both addresses if its file has another one than the cluster."""

import socket

from tests.support.processes import free_ports
from tests.support.waiting import wait_until


def test_a_corrected_address_is_logged_while_the_node_runs_after_a_restart_and_if_it_cannot_listen(site):
    site.form()
    old, new = site.addresses["n1"], f"127.0.0.1:{free_ports(1)[0]}"
    site.addresses["n1"] = new
    site.write_file()
    for _ in range(2):
        wait_until(lambda: "the members reach this node" in site.log("n1"))
        assert f"address={old} file_address={new}" in site.log("n1")
        assert "member update" not in site.log("n1")
        site.stop("n1")
        site.start("n1")
    site.stop("n1")
    with socket.create_server(("127.0.0.1", int(old.rpartition(":")[2]))):
        site.start("n1")
        assert site.end("n1") == 8
    assert f"the address {new}, but the cluster has {old}" in site.log("n1")
