"""An operator's day on fresh machines, with the commands of the documents. It runs on request: see CONTRIBUTING.md."""

import json
import os
import re
import shlex
import shutil
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from tests.compatibility.releases import RELEASES
from tests.deployment.machines import Machine, host, make_image, network, wait_until
from tests.support.documents import OPERATIONS, README, blocks
from tests.support.paths import ROOT

CACHE = os.environ.get("RAFT_TEST_MACHINES", "")
"""The directory that keeps the machines' image between runs."""

pytestmark = [pytest.mark.skipif(not CACHE, reason="RAFT_TEST_MACHINES is not set"), pytest.mark.timeout(3600)]

Boot = Callable[[int], Machine]

DEPLOY = "cd checkout; examples/clusters/deploy.sh ~/prod/cluster.toml"
NODE = '\n[[node]]\nid = {0}\nname = "n{0}"\naddress = "10.0.0.1{0}:7001"\ndata_dir = "/var/lib/raftnode"\n'
PROCESS = "systemctl show --property MainPID --property NRestarts raftnode"
STATE = f"{PROCESS}; sudo find /etc/raftnode /etc/systemd /usr/lib/raftctl/current /var/lib/raftnode/tls -printf %p%T@"
GATEWAY = "systemctl show --property MainPID --value raftnode-gateway"
JSON_READER = """
import base64, json, ssl, sys, urllib.request
tls = ssl.create_default_context(cafile="ca.crt")
tls.load_cert_chain("client.crt", "client.key")
answer = urllib.request.urlopen(f"https://{sys.argv[1]}:2379/v3/kv/range", b'{"key": "Z3JlZXRpbmc="}', context=tls)
print(base64.b64decode(json.load(answer)["kvs"][0]["value"]).decode())
"""
GRPC_READER = r"""
import socket, ssl, h2.connection, h2.events
tls = ssl.create_default_context(cafile="ca.crt")
tls.load_cert_chain("client.crt", "client.key")
tls.set_alpn_protocols(["h2"])
stream = tls.wrap_socket(socket.create_connection(("10.0.0.11", 2379)), server_hostname="10.0.0.11")
http = h2.connection.H2Connection()
http.initiate_connection()
target = {":method": "POST", ":scheme": "https", ":authority": "etcd", ":path": "/etcdserverpb.KV/Range"}
http.send_headers(1, [*target.items(), ("content-type", "application/grpc")])
http.send_data(1, b"\0\0\0\0\x0a\x0a\x08greeting", end_stream=True)
stream.sendall(http.data_to_send())
events = []
while not any(isinstance(event, h2.events.StreamEnded) for event in events) and (data := stream.recv(65536)):
    events += http.receive_data(data)
print([getattr(event, "data", event) for event in events])
"""
WRITER = """
import time
from pathlib import Path
from raftnode.client import Client

with Client("10.0.0.11:7001,10.0.0.12:7001,10.0.0.13:7001", credentials="prod/pki/admin") as client:
    count = 0
    while not Path("stop").exists():
        count += 1
        assert client.incr("count") == count
        time.sleep(0.02)
print(count)
"""


@pytest.fixture(scope="module")
def image() -> Path:
    return make_image(Path(CACHE))


@pytest.fixture
def boot(image: Path, tmp_path: Path) -> Iterator[Boot]:
    with network(image, tmp_path) as boot_machine:
        yield boot_machine


@pytest.fixture
def ops(boot: Boot, tmp_path: Path) -> Machine:
    """Return the operator's machine, with this checkout, a strict umask, and a cluster file."""
    machine, archive = boot(10), tmp_path / "checkout.tar"
    files = host("git", "-C", ROOT, "ls-files", "--cached", "--others", "--exclude-standard", ":!tests").splitlines()
    host("tar", "-C", ROOT, "-cf", archive, *files)
    machine.unpack(archive, "checkout")
    machine.give_pypi()
    machine.type("echo 'APT::Get::Assume-Yes true;' | sudo tee /etc/apt/apt.conf.d/yes; echo umask 027 >>.profile")
    machine.type(f"cd checkout; {documented('install', 'mkdir ~/prod')}")
    return machine


def bare(machine: Machine) -> Machine:
    """Return the machine without Python's venv, and with a strict umask for root."""
    machine.type("sudo dpkg --purge $(dpkg-query -W -f '${Package} ' 'python3*-venv')")
    machine.type("echo 'Defaults umask=0027' | sudo tee /etc/sudoers.d/umask")
    return machine


def documented(page: str, start: str) -> str:
    """Return the first command of a page that begins with these words."""
    found = re.search(rf"(?:^ *|`)({re.escape(start)}[^`\n]*)", OPERATIONS[page], re.MULTILINE)
    assert found, f"{page}.md has no command {start}"
    return found[1]


def step(title: str, machine: Machine, lines: str) -> str:
    """Run a step of the day, and print how long it took."""
    begun = time.monotonic()
    said = machine.type(lines)
    print(f"{time.monotonic() - begun:4.0f} s  {title}")
    return said


def side_by_side(machines: dict[str, Machine], line: str) -> None:
    """Run a command for n1 on each machine, with that machine's name."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda name: machines[name].type(line.replace("n1", name)), machines))


def assert_healthy(ops: Machine, *names: str) -> None:
    ops.type("raftctl wait --health healthy")
    members = json.loads(ops.type("raftctl member list -o json"))["members"]
    assert [(member["name"], member["kind"]) for member in members] == [(name, "voter") for name in names]


def test_a_cluster_from_bare_machines_to_its_restoration(boot: Boot, ops: Machine) -> None:
    """Only the operator's machine has PyPI."""
    nodes = {f"n{number}": bare(boot(10 + number)) for number in (1, 2, 3)}
    step("three commands", ops, f"cd checkout\n{blocks(README)[2]}")
    assert_healthy(ops, "n1", "n2", "n3")
    ops.type("raftctl kv put greeting hello")
    assert "HEALTHY" in nodes["n1"].type("man -w raftctl; sudo raftctl status")
    assert nodes["n1"].type("sudo find /home /root /run /tmp -name '*.key'") == ""

    before = {name: machine.type(STATE) for name, machine in nodes.items()}
    assert "changed: true" not in step("deploy again", ops, DEPLOY)
    ops.type(f"printf %s '{NODE.format(4)}' >>prod/cluster.toml")
    assert "failed on n4" in ops.type(DEPLOY, code=2), "its machine does not exist yet"
    assert {name: machine.type(STATE) for name, machine in nodes.items()} == before

    nodes["n4"] = bare(boot(14))
    step("add a node", ops, f"cd checkout; {documented('membership', 'examples/clusters/deploy.sh')}")
    assert_healthy(ops, *nodes)

    certificate = "sudo cat /var/lib/raftnode/tls/node.crt"
    old = nodes["n4"].type(certificate)
    step("renew all certificates", ops, f"cd prod; {documented('tls', 'raftctl tls renew --all --install')}")
    assert nodes["n4"].type(certificate) != old

    billing = "cd prod; raftctl kv get greeting --credentials pki/billing"
    ops.type(f"(cd prod; raftctl tls client billing --role reader); {billing}")
    step("revoke a client", ops, f"cd prod; {documented('tls', 'raftctl tls revoke billing --install')}")
    assert "revoked" in ops.type(f"! ({billing})")

    nodes.pop("n3").destroy()
    nodes["n5"] = bare(boot(15))
    replace_n3(ops, nodes)
    assert_healthy(ops, *nodes)

    restore(ops, nodes)
    assert_healthy(ops, *nodes)
    assert ops.type("raftctl kv get greeting") == "hello\n"
    assert "formatted" not in ops.type(DEPLOY)


def test_gateways_are_added_and_then_operated_like_nodes(boot: Boot, ops: Machine) -> None:
    nodes = {f"n{number}": boot(10 + number) for number in (1, 2, 3)}
    ops.type(f"cd checkout\n{blocks(README)[2]}")
    before = [machine.type(PROCESS) for machine in nodes.values()]
    step("add gateways", ops, f"{DEPLOY} --gateway")
    assert [machine.type(PROCESS) for machine in nodes.values()] == before
    nodes["n1"].type("sudo -u raft-gateway cat /var/lib/raftnode/tls/node.key", code=1)

    ops.type("cd prod; raftctl tls client app --role writer; raftctl kv put greeting hello")
    ask = f"cd prod/pki/app; python3 -c {shlex.quote(JSON_READER)}"
    assert ops.type(f"{ask} 10.0.0.11") == "hello\n"

    running = nodes["n1"].type(GATEWAY)
    nodes["n3"].type("sudo systemctl stop raftnode-gateway")
    step("restart", ops, f"cd checkout; {documented('maintenance', 'examples/clusters/rolling-restart.sh')}")
    assert nodes["n1"].type(GATEWAY) not in (running, "0\n")
    assert nodes["n3"].type(GATEWAY) == "0\n"

    nodes.pop("n3").destroy()
    nodes["n5"] = boot(15)
    replace_n3(ops, nodes)
    lines = "; ".join(map(for_n5, ("raftctl tls revoke n3-gateway", "CHECKOUT/examples", "raftctl tls revoke n3 ")))
    step("replace its gateway", ops, f"cd prod; {lines}")

    before = [machine.type(GATEWAY) for machine in nodes.values()]
    restore(ops, nodes)
    for machine in nodes.values():
        wait_until(partial(ops.type, f"{ask} {machine.address} 2>/dev/null || true"), "a gateway's answer")
        assert ops.type(f"{ask} {machine.address}") == "hello\n"
    for machine, process in zip(nodes.values(), before, strict=True):
        assert machine.type(GATEWAY) == process, machine.type("sudo journalctl --unit raftnode-gateway")

    ops.type("cd prod; raftctl tls renew n1-gateway --install; raftctl tls revoke app --install")
    ops.type(f"{ask} 10.0.0.11", code=1)


def for_n5(start: str) -> str:
    """Return a command of the page on membership, for n5 in place of n4."""
    line = documented("membership", start)
    return line.replace("n4", "n5").replace("10.0.0.14", "10.0.0.15").replace("CHECKOUT", "~/checkout")


def replace_n3(ops: Machine, nodes: dict[str, Machine]) -> None:
    text = ops.type("cat prod/cluster.toml")
    ops.write("prod/cluster.toml", re.sub(r"\n\[\[node]]\nid = 3\n[^[]*", "\n", text) + NODE.format(5))
    step("copy to a new machine", ops, f"cd prod; {for_n5('raftctl tls node n4')}; {for_n5('scp -r cluster.toml')}")
    script = "sudo /usr/share/doc/raftctl/examples/clusters/replace-dead-node.sh"
    lines = f"{for_n5('sudo apt install')} --yes; {for_n5(script)}; {for_n5('rm -r n4')}"
    step("replace a dead node", nodes["n5"], lines)
    ops.type("raftctl context set prod -e " + ",".join(f"{machine.address}:7001" for machine in nodes.values()))


def restore(ops: Machine, nodes: dict[str, Machine]) -> None:
    ops.type(f"cd prod; {documented('backup', 'raftctl snapshot save backup.snap')}; raftctl kv put greeting wrong")
    side_by_side(nodes, documented("backup", "sudo systemctl disable"))
    ops.type(f"""sed -i '/^name = "prod"/a id = "'$({documented("backup", "date -u")})'"' prod/cluster.toml""")
    for machine in nodes.values():
        ops.type(f"scp prod/backup.snap prod/cluster.toml {machine.address}:")
    begun = time.monotonic()
    side_by_side(nodes, documented("backup", "sudo /usr/share/doc/raftctl/examples/clusters/restore.sh"))
    print(f"{time.monotonic() - begun:4.0f} s  restore a backup")
    ops.type(documented("backup", "raftctl context set prod --cluster-id"))


def test_a_cluster_of_the_last_release_is_upgraded_under_writes(boot: Boot, ops: Machine, tmp_path: Path) -> None:
    """It is installed as the README of 0.2.0 says. No write fails, and none is lost or applied twice."""
    nodes = {f"n{number}": boot(10 + number) for number in (1, 2, 3)}
    host("git", "-C", ROOT, "archive", "--output", tmp_path / "old.tar", RELEASES["0.2.0"]["commit"])
    for machine in (ops, *nodes.values()):
        machine.unpack(tmp_path / "old.tar", "old")
        machine.give_pypi()
    install, certificates, bootstrap, context = blocks(ops.type("cat old/README.md"), "sh")[:4]
    copies = "scp -r cluster.toml pki/n2 10.0.0.12:; scp -r cluster.toml pki/n3 10.0.0.13:"
    ops.type(
        f"cd old\n{install.partition('raftctl cluster')[0]}cp examples/clusters/three-node/cluster.toml ~/prod\n"
        f"cd ~/prod\n{certificates}{copies}\n{context}"
    )
    side_by_side(nodes, f"cd old; {bootstrap}")

    ops.write("writer.py", WRITER)
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(ops.type, "old/.venv/bin/python writer.py")
        try:
            before = nodes["n1"].type(PROCESS)
            build, apt = documented("install", "packaging/build.sh"), documented("install", "sudo apt install")
            step("build and install", ops, f"cd checkout; {build}; {apt}")
            step("upgrade", ops, f"cd checkout; {documented('maintenance', 'examples/clusters/deploy.sh')}")
            assert nodes["n1"].type(PROCESS) == before
            step("restart", ops, f"cd checkout; {documented('maintenance', 'examples/clusters/rolling-restart.sh')}")
        finally:
            ops.type("touch stop")
        written = writer.result()
    print(f"{int(written)} writes")
    assert ops.type("raftctl kv get count") == written
    assert_healthy(ops, *nodes)
    for name, machine in nodes.items():
        command = machine.type("cat /proc/$(systemctl show --property MainPID --value raftnode)/cmdline")
        assert command.startswith("/usr/lib/raftctl/")
        assert f"/opt/raft/data/{name}" in command
        assert "HEALTHY" in machine.type("sudo systemctl reload raftnode; sudo raftctl status")


@pytest.mark.parametrize("option", ["", "--wheels"], ids=["deb", "wheels"])
def test_a_package_leaves_a_running_node_and_its_data_alone(
    boot: Boot, ops: Machine, tmp_path: Path, option: str
) -> None:
    """The upgrade breaks a module that the node loads only when it first serves metrics."""
    node = bare(boot(11))
    ops.write("prod/cluster.toml", '[cluster]\nname = "prod"\n' + NODE.format(1))
    package = ops.type(f"checkout/packaging/build.sh {option}").split()[-1]
    ops.type(f"sudo {package}/install.sh" if option else f"sudo apt install {package}")
    if not option and shutil.which("lintian"):
        host("lintian", "--allow-root", "--fail-on", "error,warning", shutil.copy(ops.path(package), tmp_path))

    ops.type(f"(set -m; {DEPLOY} --package {package} >../log 2>&1 & echo $! >../pid)")
    wait_until(lambda: "n1: installing" in ops.type("cat log"), "the installation")
    ops.type("kill -- -$(cat pid)")
    ops.type(f"{DEPLOY} --package {package} --gateway; raftctl kv put greeting hello")

    before = node.type(f"{PROCESS}; {GATEWAY}")
    ops.type("sed -i '1i raise SystemExit(99)' checkout/raftnode/metrics.py")
    package = ops.type(f"checkout/packaging/build.sh {option}").split()[-1]
    assert "n1: installing" in ops.type(f"{DEPLOY} --upgrade --package {package}")
    node.type(r"""printf '[http]\nlisten = "127.0.0.1:9100"\n' | sudo tee /var/lib/raftnode/node.toml""")
    scrape = "import urllib.request as r; print(r.urlopen('http://127.0.0.1:9100/metrics').read().decode())"
    assert "# HELP raft" in node.type(f'sudo systemctl reload raftnode; python3 -c "{scrape}"')
    python = f"/usr{'/local' if option else ''}/lib/raftctl/current/bin/python"
    assert "hello" in ops.type(f"cd prod/pki/admin; {python} -c {shlex.quote(GRPC_READER)}")
    assert node.type(f"{PROCESS}; {GATEWAY}") == before

    if not option:
        node.type("sudo dpkg --purge raftctl; test ! -e /usr/lib/raftctl; ! systemctl is-active raftnode{,-gateway}")
        # The node of this package cannot serve metrics.
        node.type("sudo truncate --size 0 /var/lib/raftnode/node.toml")
        ops.type(f"{DEPLOY} --package {package}")
    assert ops.type("raftctl kv get greeting") == "hello\n"
