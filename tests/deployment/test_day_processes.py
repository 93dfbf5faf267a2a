"""An operator's day on fresh machines, with the commands of the documents. It runs on request: see tests/README.md."""

import contextlib
import json
import os
import re
import shlex
import shutil
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftnode import __version__
from tests.compatibility.releases import COMMITS, LAST
from tests.deployment.machines import UNPACK_PYTHON, Machine, host, make_image, network, pack_python, wait_until
from tests.support.documents import OPERATIONS, blocks
from tests.support.paths import ROOT

CACHE = os.environ.get("RAFT_TEST_MACHINES", "")
"""The directory that keeps the machines' image between runs."""

pytestmark = [pytest.mark.skipif(not CACHE, reason="RAFT_TEST_MACHINES is not set"), pytest.mark.timeout(3600)]

Boot = Callable[[int], Machine]

DEPLOY = "raftctl deploy ~/prod/cluster.toml"
TOKEN = "raftctl lock job --ttl 8s -- printenv RAFT_LOCK_TOKEN"
SCRAPE = """
import json, urllib.request
for target in json.load(open("prod/targets.json"))[0]["targets"]:
    print(target, b"# HELP raft" in urllib.request.urlopen(f"http://{target}/metrics").read())
"""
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
import glob, socket, ssl, sys
sys.path += glob.glob("/srv/wheels/h*.whl")
import h2.connection, h2.events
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
DUE_CERTIFICATES = """
from raftctl.pki import open_pki
pki = open_pki("prod/pki")
for name in ("n1", "n2", "n2-gateway"):
    # They are backdated by an hour, so 20 minutes are less than a third of their life.
    pki.issue(pki.current[name].identity, 20 / 60 / 24, pki.signer, *pki.hosts_of(name))
"""
REISSUE = """
import sys
from raftctl.pki import open_pki
pki = open_pki("prod/pki")
for name in sys.argv[1:]:
    pki.issue(pki.current[name].identity, 1, pki.signer)
"""
ADMITTED = """
import ssl, sys, time, urllib.request
from raftnode.client import Client, NotAllowed

tls = ssl.create_default_context(cafile="ca.crt")
tls.load_cert_chain("client.crt", "client.key")
for host in sys.argv[1:]:
    try:
        with Client(f"{host}:7001", credentials=".", timeout=30) as client:
            client.get("greeting", consistency="local")
        print(f"{host}:7001")
    except NotAllowed as error:
        assert "revoked" in str(error), error
    deadline = time.monotonic() + 60
    while True:
        try:
            urllib.request.urlopen(f"https://{host}:2379/v3/kv/range", b'{"key": "Z3JlZXRpbmc="}', 30, context=tls)
            print(f"{host}:2379")
            break
        except OSError as error:
            # A gateway closes the connection of a revoked client. With any other error, it may still be starting.
            if isinstance(getattr(error, "reason", error), (ConnectionResetError, BrokenPipeError, ssl.SSLEOFError)):
                break
            assert time.monotonic() < deadline, error
            time.sleep(0.2)
"""
BACKUPS = "/var/lib/raftnode-backups"
REMOVE_PYTHON = "sudo rm -rf /usr/local/bin/python3.15 /opt/python3.15-*"
WIPE = "sudo systemctl stop raftnode{,-gateway}; sudo find /var/lib/raftnode{,-backups} -mindepth 1 -delete"
WRITER = """
import time
from pathlib import Path
from raftnode.client import Client

with Client("10.0.0.11:7001,10.0.0.12:7001,10.0.0.13:7001", credentials="prod/pki/admin", timeout=60) as client:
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
    """Return the first command of a page that begins with these words, without a prompt."""
    found = re.search(rf"(?:^ *(?:\$ )?|`)({re.escape(start)}[^`\n]*)", OPERATIONS[page], re.MULTILINE)
    assert found, f"{page}.md has no command {start}"
    return found[1]


def step(title: str, machine: Machine, lines: str, code: int = 0) -> str:
    """Run a step of the day, and print how long it took."""
    begun = time.monotonic()
    said = machine.type(lines, code)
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


def interrupt(ops: Machine, command: str, at: str) -> None:
    """Kill a deployment and its ssh connections, shortly after it has begun the step with these words."""
    ops.type(
        f"set -m; : >log; ({command}) >log 2>&1 &\n"
        f"until grep -q '^\\[.*{at}' log; do kill -0 $! || {{ cat log; exit 1; }}; sleep 0.1; done\n"
        "sleep 0.3; kill -KILL -- -$!"
    )


def row(title: str, ops: Machine, options: str, at: str, directory: str = ".") -> str:
    """Run a row of the table in deploy.md: interrupted at a step, then to its end, then without a change."""
    command = f"cd {directory}; {DEPLOY} {options}"
    begun = time.monotonic()
    interrupt(ops, command, at)
    said = ops.type(command)
    print(f"{time.monotonic() - begun:4.0f} s  {title}: {options}", flush=True)
    assert "changed: true" in said
    again = json.loads(ops.type(f"{command} -o json"))
    assert (again["changed"], again["steps"]) == (False, [])
    return said


@contextlib.contextmanager
def writing(ops: Machine) -> Iterator[None]:
    """Write during the block. No write may fail, be lost, or be applied twice."""
    ops.write("writer.py", WRITER)
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(ops.type, "/usr/lib/raftctl/current/bin/python writer.py", timeout=None)
        try:
            yield
        finally:
            ops.type("touch stop")
        written = writer.result()
    print(f"{int(written)} writes")
    assert ops.type("raftctl kv get count") == written


def edit_nodes(ops: Machine, *, delete: tuple[int, ...] = (), add: tuple[int, ...] = ()) -> None:
    """Delete and add the nodes with these numbers in their names."""
    head, *tables = ops.type("cat prod/cluster.toml").split("\n[[node]]")
    kept = [table for table in tables if not any(f'"n{number}"' in table for number in delete)]
    ops.write("prod/cluster.toml", "\n[[node]]".join([head, *kept]) + "".join(map(NODE.format, add)))


def install(ops: Machine) -> None:
    assert documented("install", "raftctl deploy") == DEPLOY
    step("build and install", ops, "cd checkout\n" + documented("install", "packaging/build.sh &&"))


def assert_gateways_serve(ops: Machine, nodes: dict[str, Machine], value: str) -> None:
    for machine in nodes.values():
        assert ops.type(f"cd prod/pki/admin; python3 -c {shlex.quote(JSON_READER)} {machine.address}") == f"{value}\n"


def test_the_days_on_which_the_cluster_stays_up(boot: Boot, ops: Machine) -> None:
    """Only the operator's machine has PyPI, and only the first deployment has the checkout."""
    nodes = {f"n{number}": bare(boot(10 + number)) for number in (1, 2, 3)}
    nodes["n1"].type("sudo chsh -s /usr/bin/fish admin; sudo mkdir /usr/local/lib/raftctl")
    nodes["n2"].type("sudo chsh -s /usr/bin/tcsh admin; echo 'echo -n welcome' >.tcshrc")
    install(ops)
    row("form a cluster", ops, "", "create an empty", "checkout")
    assert_healthy(ops, *nodes)
    ops.type("raftctl kv put greeting hello")
    assert "HEALTHY" in nodes["n1"].type("dpkg --status raftctl; man -w raftctl; sudo raftctl status")
    assert nodes["n1"].type("sudo find /home /root /run /tmp /var/tmp -name '*.key'") == ""
    before = [machine.type(STATE) for machine in nodes.values()]
    assert "changed: false" in ops.type(DEPLOY)
    assert [machine.type(STATE) for machine in nodes.values()] == before

    with writing(ops):
        before = [machine.type(PROCESS) for machine in nodes.values()]
        row("start gateways", ops, "--gateway", "start the gateway")
        nodes["n1"].type("sudo -u raft-gateway cat /var/lib/raftnode/tls/node.key", code=1)
        renew_certificates(ops, nodes["n2"])
        ops.write("prod/gateway.toml", "max_txn_ops = 512\n")
        assert "restart the gateway" in ops.type(f"{DEPLOY} 2>&1")
        assert "changed: false" in ops.type(DEPLOY)
        assert [machine.type(PROCESS) for machine in nodes.values()] == before
        ops.write("prod/node.toml", '[http]\nlisten = "{host}:9701"\n[raft]\nelection_timeout_max = "3s"\n')
        row("settings, metrics", ops, "", "restart the node")
        assert {machine.type(PROCESS) for machine in nodes.values()}.isdisjoint(before)
        change_members(boot, ops, nodes)
    assert all("--max-txn-ops=512" in machine.type(f"cat /proc/$({GATEWAY})/cmdline") for machine in nodes.values())
    assert_gateways_serve(ops, nodes, "hello")
    assert ops.type(f"python3 -c {shlex.quote(SCRAPE)}") == "".join(f"{m.address}:9701 True\n" for m in nodes.values())

    assert "HEALTHY" in ops.type("raftctl status")
    row("stop gateways", ops, "--no-gateway", "stop and disable")
    assert "gateway" not in ops.type("raftctl status")

    nodes["n5"].destroy()
    nodes["n2"].type("sudo systemctl stop raftnode")
    assert "n5 (10.0.0.15)" in ops.type(DEPLOY, code=7).partition("error: ")[2]
    ops.type("raftctl kv put greeting again")


def renew_certificates(ops: Machine, n2: Machine) -> None:
    ops.type(f"/usr/lib/raftctl/current/bin/python -c {shlex.quote(DUE_CERTIFICATES)}")
    ops.type("cd prod; raftctl tls node n1 n2 --install; raftctl tls gateway n2 --install")
    certificates = "sudo sha256sum /var/lib/raftnode/tls/node.crt /etc/raftnode-gateway/tls/client.crt"
    old = set(n2.type(certificates).splitlines())
    row("renew certificates", ops, "", "TLS files")
    assert old.isdisjoint(n2.type(certificates).splitlines())

    billing = "cd prod; raftctl kv get greeting --credentials pki/billing"
    gateway = f"cd prod/pki/billing; python3 -c {shlex.quote(JSON_READER)} {n2.address}"
    ops.type(f"(cd prod; raftctl tls client billing --role reader); ({billing}); {gateway}")
    ops.type(f"cd prod; {documented('tls', 'raftctl tls revoke billing')}")
    assert "revoked" in ops.type(f"! ({billing})")
    ops.type(gateway, code=1)


def change_members(boot: Boot, ops: Machine, nodes: dict[str, Machine]) -> None:
    edit_nodes(ops, add=(4,))
    assert "n4 (10.0.0.14)" in ops.type(f"{DEPLOY} --dry-run", code=6), "its machine does not exist yet"
    nodes["n4"] = bare(boot(14))
    row("add a node", ops, "", "join the cluster")
    assert_healthy(ops, *nodes)

    edit_nodes(ops, delete=(4,))
    ops.type(f"{DEPLOY} --remove n4", code=2)
    row("remove a node", ops, "--remove n4 --yes", "stop and disable")
    assert nodes["n4"].type("systemctl is-active raftnode{,-gateway}", code=3).split() == ["inactive"] * 2
    nodes.pop("n4").destroy()

    nodes.pop("n3").destroy()
    nodes["n5"] = bare(boot(15))
    edit_nodes(ops, delete=(3,), add=(5,))
    row("replace a dead machine", ops, "--remove n3 --yes", "give it the vote")
    for name in ("n3", "n3-gateway"):
        assert "revoked" in ops.type(f"raftctl kv get greeting --credentials prod/pki/{name}", code=9)
    assert "10.0.0.15" in ops.type("raftctl context show prod")

    nodes["n5"].type("sudo systemctl stop raftnode; sudo rm -r /var/lib/raftnode")
    ops.type(DEPLOY, code=6)
    row("a dead disk", ops, "--remove n5 --yes", "start the node")
    assert "id = 6\n" in ops.type("cat prod/cluster.toml")
    assert_healthy(ops, *nodes)


def admitting(ops: Machine, client: str, machines: Iterable[Machine]) -> list[str]:
    """Return the nodes and gateways that give a client data."""
    ops.write("admitted.py", ADMITTED)
    addresses = " ".join(machine.address for machine in machines)
    return ops.type(f"cd prod/pki/{client}; /usr/lib/raftctl/current/bin/python ~/admitted.py {addresses}").split()


def test_a_revocation_holds(boot: Boot, ops: Machine) -> None:
    """No machine gets an access.toml before the restore, so only the shared list can refuse a client."""
    nodes = n1, n2, n3 = [boot(10 + number) for number in (1, 2, 3)]
    install(ops)
    step("form a cluster", ops, f"cd checkout; {DEPLOY} --gateway; raftctl kv put greeting hello")
    clients = ("plain", "down", "split", "late")
    ops.type("cd prod; " + "; ".join(f"raftctl tls client {name} --role reader" for name in (*clients, "stays")))
    ops.type("cp -a prod stale")
    revoke = "cd prod; raftctl tls revoke"

    def assert_refused(*names: str) -> None:
        ops.type("raftctl wait --health healthy --timeout 60s")
        assert len(admitting(ops, "stays", nodes)) == 6
        assert {name: admitting(ops, name, nodes) for name in names} == {name: [] for name in names}

    with writing(ops):
        assert len(admitting(ops, "plain", nodes)) == 6
        step("revoke", ops, f"{revoke} plain")
        assert admitting(ops, "plain", nodes) == []

        n3.destroy()
        assert "n3" in step("revoke with a member down", ops, f"{revoke} down --timeout 5s", 7)
        assert admitting(ops, "down", [n1, n2]) == []
        n3.boot()
        assert_refused("plain", "down")
        step("repeat it", ops, f"{revoke} down")

        with n1.cut_off_from(n2, n3, ops):
            assert "n1" in step("revoke in a partition", ops, f"{revoke} split --timeout 5s", 7)
            assert admitting(ops, "split", [n2, n3]) == []
        assert_refused("split")
        with n1.cut_off_from(n2, n3):
            step("revoke on both sides of a partition", ops, f"{revoke} late")
            assert admitting(ops, "late", nodes) == []

        for machine in nodes:
            machine.destroy()
        for machine in nodes:
            machine.boot()
        assert_refused(*clients)

    n2.type("sudo test ! -e /var/lib/raftnode/tls/access.toml; sudo systemctl start raftnode-backup")
    newest = max(n2.path("/var/lib/raftnode-backups").glob("*.snap")).name
    ops.type(f"ssh {n2.address} sudo cat /var/lib/raftnode-backups/{newest} >backup.snap")
    ops.type("mv prod former; mv stale prod")
    for machine in nodes:
        machine.type(WIPE)
    step("restore the timer's backup from a stale directory", ops, f"{DEPLOY} --restore backup.snap --yes")
    assert_refused(*clients)
    assert "changed: false" in ops.type(DEPLOY)

    ops.type("cd prod; raftctl tls client thief --role writer; raftctl snapshot save ~/earlier.snap")
    assert len(admitting(ops, "thief", nodes)) == 6
    step("revoke on a machine, without pki/", n1, "sudo raftctl tls revoke thief")
    ops.type("! grep thief prod/pki/access.toml")
    step("restore an earlier backup", ops, f"{DEPLOY} --restore earlier.snap --yes")
    assert_refused(*clients, "thief")

    # The revoked clients keep their certificates, and learn of the new CA.
    for number, line in enumerate(blocks(OPERATIONS["tls"].partition("## Rotate the CA")[2], "sh")[0].splitlines()):
        step(line.partition("  #")[0].strip(), ops, f"cd prod; {line}")
        if number < 3:
            ops.type(f"cd prod/pki; for name in {' '.join(clients)}; do cp ca.crt $name; done")
            assert_refused(*clients)
    reissue = shlex.quote(REISSUE)
    ops.type(f"/usr/lib/raftctl/current/bin/python -c {reissue} {' '.join(clients)}")
    assert_refused(*clients)


def assert_runs(ops: Machine, nodes: dict[str, Machine], release: str, python: str) -> None:
    """The nodes and gateways serve with this release and a Python under this path, and the timer saves backups."""
    assert_healthy(ops, *nodes)
    assert_gateways_serve(ops, nodes, "hello")
    for machine in nodes.values():
        assert machine.type("dpkg-query -W -f '${Version}' raftctl").startswith(f"{release}+")
        for process in (GATEWAY, GATEWAY.removesuffix("-gateway")):
            assert machine.type(f"sudo readlink /proc/$({process})/exe").startswith(python)
    before = {folder: set(folder.glob("*.snap.json")) for folder in (m.path(BACKUPS) for m in nodes.values())}
    wait_until(lambda: all(set(folder.glob("*.snap.json")) - old for folder, old in before.items()), "new backups")


def reboot_in_turn(ops: Machine, nodes: dict[str, Machine]) -> None:
    for machine in nodes.values():
        machine.destroy()
        machine.boot()
        ops.type("raftctl wait --health healthy --timeout 2m")
        wait_until(
            lambda m=machine: m.type("systemctl is-active raftnode-gateway || true") == "active\n", "its gateway"
        )


def test_the_last_release_goes_from_debians_python_to_this_version_and_back(
    boot: Boot, ops: Machine, tmp_path: Path
) -> None:
    """All machines begin without Python 3.15, and get it as the guide says."""
    nodes = {f"n{number}": bare(boot(10 + number)) for number in (1, 2, 3)}
    for machine in (ops, *nodes.values()):
        machine.type(REMOVE_PYTHON)
    host("git", "-C", ROOT, "archive", "--output", tmp_path / "old.tar", COMMITS[LAST])
    ops.unpack(tmp_path / "old.tar", "old")
    ops.write("prod/backup.toml", 'schedule = "*:*:0/30"\n')
    step(f"deploy {LAST}", ops, f"cd old; sudo apt install $(packaging/build.sh); {DEPLOY} --gateway")
    ops.type("raftctl kv put greeting hello")
    assert "uv python install 3.15" in ops.type("checkout/packaging/build.sh", code=2)
    ops.path("/home/admin/python.tar.gz").write_bytes(Path(CACHE, "python.tar.gz").read_bytes())
    ops.type(UNPACK_PYTHON.splitlines()[0])
    install(ops)
    upgrade = f"cd checkout; {documented('upgrade', 'raftctl deploy ~/prod/cluster.toml --upgrade')}"

    with writing(ops):
        step("deploy with the new raftctl", ops, DEPLOY)
        before = [machine.type(STATE) for machine in nodes.values()]
        assert "Python 3.15 on n1 (10.0.0.11), n2 (10.0.0.12), n3 (10.0.0.13)" in ops.type(upgrade, code=6)
        ops.type("scp checkout/dist/raftctl_*.deb 10.0.0.11:new.deb")
        assert "PYTHON ON THE MACHINES" in nodes["n1"].type("sudo dpkg --install new.deb", code=1)
        assert [machine.type(STATE) for machine in nodes.values()] == before
        assert_runs(ops, nodes, LAST, "/usr/bin/python3.")

        ops.type(UNPACK_PYTHON)
        step("upgrade", ops, upgrade)
        assert_runs(ops, nodes, __version__, "/opt/python3.15-")
        reboot_in_turn(ops, nodes)
        assert_runs(ops, nodes, __version__, "/opt/python3.15-")
        assert "changed: false" in ops.type(upgrade)

        former = nodes["n1"].type("dirname $(dirname $(realpath /usr/local/bin/python3.15))").strip()
        pack_python(tmp_path / "python.tar.gz")
        ops.path("/home/admin/python.tar.gz").write_bytes((tmp_path / "python.tar.gz").read_bytes())
        ops.type(UNPACK_PYTHON)
        step("update Python", ops, f"{DEPLOY} --restart")
        side_by_side(nodes, f"sudo rm -r {former}")
        assert_runs(ops, nodes, __version__, nodes["n1"].type("realpath /usr/local/bin/python3.15").strip())

        nodes["n3"].type("sudo rm /usr/local/bin/python3.15")
        step("go back", ops, documented("upgrade", "raftctl deploy ~/prod/cluster.toml --upgrade --package"))
        side_by_side(nodes, REMOVE_PYTHON)
        assert_runs(ops, nodes, LAST, "/usr/bin/python3.")
        reboot_in_turn(ops, nodes)
        assert_runs(ops, nodes, LAST, "/usr/bin/python3.")
    ops.type("raftctl cluster verify")


def upgrade_with_a_stop(ops: Machine, nodes: dict[str, Machine]) -> None:
    """Install this version beside nodes that are too old for a rolling upgrade, and follow the guide."""
    install(ops)
    before = [machine.type(PROCESS) for machine in nodes.values()]
    assert "E_VERSION" in ops.type(f"cd checkout; {DEPLOY} --upgrade", code=2)
    assert [machine.type(PROCESS) for machine in nodes.values()] == before
    step("stop the old nodes", ops, f"{DEPLOY} --retire --yes")
    step("start the new ones", ops, f"cd checkout; {DEPLOY} --restart --upgrade")
    assert_healthy(ops, *nodes)
    assert ops.type("raftctl kv get greeting") == "hello\n"


def test_a_cluster_of_deploy_sh_is_upgraded_restored_and_recovered(boot: Boot, ops: Machine, tmp_path: Path) -> None:
    """Version 0.3.0 deploys it. The data directory of n1 is a mount point."""
    nodes = {f"n{number}": boot(10 + number) for number in (1, 2, 3)}
    nodes["n1"].type("sudo mkdir /srv/disk /var/lib/raftnode; sudo mount --bind /srv/disk /var/lib/raftnode")
    host("git", "-C", ROOT, "archive", "--output", tmp_path / "old.tar", COMMITS["0.3.0"])
    ops.unpack(tmp_path / "old.tar", "old")
    deploy = "examples/clusters/deploy.sh ~/prod/cluster.toml --gateway"
    ops.type(f"cd old; sudo apt install $(packaging/build.sh); {deploy}; raftctl kv put greeting hello")
    upgrade_with_a_stop(ops, nodes)
    for machine in nodes.values():
        for process in (GATEWAY, GATEWAY.removesuffix("-gateway")):
            machine.type(f"grep -F $(realpath /usr/lib/raftctl/current) /proc/$({process})/cmdline")

    ops.type(f"{documented('backup', 'raftctl snapshot save backup.snap')}; raftctl kv put greeting wrong")
    tokens = [int(ops.type(TOKEN))]
    assert "waiting 8 s" in row("restore a backup", ops, "--restore backup.snap --yes", "move the old data")
    assert_healthy(ops, *nodes)
    assert_gateways_serve(ops, nodes, "hello")
    nodes["n1"].type("sudo sh -c 'raftctl log verify --data-dir /var/lib/raftnode/lost+found/raftnode.old-*'")
    nodes["n2"].type("sudo raftctl log verify --data-dir /var/lib/raftnode.old-*")
    tokens.append(int(ops.type(TOKEN)))

    recover(boot, ops, nodes)
    tokens.append(int(ops.type(TOKEN)))

    side_by_side(nodes, "sudo systemctl stop raftnode; sudo find /var/lib/raftnode -mindepth 1 -delete")
    assert "E_LOST_DATA" in ops.type(DEPLOY, code=6)
    step("restore on empty machines", ops, f"{DEPLOY} --restore backup.snap --yes")
    assert ops.type("raftctl kv get greeting") == "hello\n"
    tokens.append(int(ops.type(TOKEN)))
    assert tokens == sorted(set(tokens))


def recover(boot: Boot, ops: Machine, nodes: dict[str, Machine]) -> None:
    """n2 and n3 are lost, and n4 replaces n3. Then both come back, as a majority of the old cluster."""
    ops.type("raftctl kv put greeting last; raftctl wait --lag 0")
    ops.type(f"{DEPLOY} --recover --yes", code=6)
    n2, n3 = nodes.pop("n2"), nodes.pop("n3")
    n2.destroy()
    n3.destroy()
    advice = json.loads(nodes["n1"].type("sudo raftctl recover /var/lib/raftnode -o json"))
    assert advice["commands"] == ["raftctl deploy /home/admin/prod/cluster.toml --recover"]
    nodes["n4"] = boot(14)
    edit_nodes(ops, delete=(3,), add=(4,))
    command, begun = f"{DEPLOY} --recover --yes", time.monotonic()
    interrupt(ops, command, "create the data directory")
    assert "E_RESTORING" in ops.type(DEPLOY, code=6)
    assert "n2 (10.0.0.12)" in ops.type(command, code=7).partition("error: ")[2]
    print(f"{time.monotonic() - begun:4.0f} s  a lost majority: --recover --yes")
    assert ops.type("raftctl kv get greeting") == "last\n"

    n2.boot()
    n3.boot()
    nodes["n2"] = n2
    assert step("the lost machines come back", ops, DEPLOY).count("is back with a replaced cluster") == 2
    n3.type("systemctl is-enabled raftnode || systemctl is-active raftnode", code=3)
    assert "changed: false" in ops.type(command)
    assert_healthy(ops, *nodes)
    assert_gateways_serve(ops, nodes, "last")


def test_a_cluster_under_opt_raft_is_upgraded(boot: Boot, ops: Machine, tmp_path: Path) -> None:
    """It is installed as the README of 0.2.0 says."""
    nodes = {f"n{number}": boot(10 + number) for number in (1, 2, 3)}
    host("git", "-C", ROOT, "archive", "--output", tmp_path / "old.tar", COMMITS["0.2.0"])
    for machine in (ops, *nodes.values()):
        machine.unpack(tmp_path / "old.tar", "old")
        machine.give_pypi()
    venv, certificates, bootstrap, context = blocks(ops.type("cat old/README.md"), "sh")[:4]
    copies = "scp -r cluster.toml pki/n2 10.0.0.12:; scp -r cluster.toml pki/n3 10.0.0.13:"
    ops.type(
        f"cd old\n{venv.partition('raftctl cluster')[0]}cp examples/clusters/three-node/cluster.toml ~/prod\n"
        f"cd ~/prod\n{certificates}{copies}\n{context}"
    )
    side_by_side(nodes, f"cd old; {bootstrap}")

    ops.type("old/.venv/bin/raftctl kv put greeting hello --timeout 60s")
    upgrade_with_a_stop(ops, nodes)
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

    interrupt(ops, f"{DEPLOY} --package {package}", "install the package")
    ops.type(f"{DEPLOY} --package {package} --gateway; raftctl kv put greeting hello")

    before = node.type(f"{PROCESS}; {GATEWAY}")
    ops.type("sed -i '1i raise SystemExit(99)' checkout/raftnode/metrics.py")
    package = ops.type(f"checkout/packaging/build.sh {option}").split()[-1]
    assert "n1: installed" in ops.type(f"{DEPLOY} --no-restart --upgrade --package {package} 2>&1")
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
