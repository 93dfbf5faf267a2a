"""HAProxy with the example's file, on a host that has the file's addresses on its loopback."""

import json
import re
import textwrap

from tests.containers.container import SUBNET, connection
from tests.containers.host import ADDRESS, running_host
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

FILE = ROOT / "examples/clusters/haproxy.cfg"
TEXT = FILE.read_text()
NODES = dict(re.findall(r" server (n\d) (\S+)", TEXT))
BALANCER = f"{ADDRESS}:{re.search(r'bind :([0-9]+)', TEXT)[1]}"
RAFTCTL = f"ip netns exec client raftctl -e {BALANCER} --credentials pki/admin"
"""It has no route to the members' addresses."""

WHO_ANSWERS = f"""
from raftnode.client.connections.guard import load_tls_config
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.wire.client import GetStatus

for _ in range(6):
    found = ask_all(["{BALANCER}"], GetStatus(0), Deadline(30), trust=load_tls_config("pki/admin"))
    print(*(answer.status.node_name for answer in found.answers.values()), sep="", end=",")
"""


def start_nodes(host):
    """Start the nodes with TLS, and with the settings of the file's comment."""
    settings = textwrap.dedent("".join(re.findall(r"^#(   .*\n)", TEXT, re.MULTILINE)))
    tables = (f'[[node]]\nid = {name[1]}\nname = "{name}"\naddress = "{NODES[name]}"\n' for name in NODES)
    (host.home / "cluster.toml").write_text('[cluster]\nname = "prod"\n' + "".join(tables))
    host.run("raftctl tls init; raftctl tls node n1 n2 n3; raftctl tls client admin --role admin")
    for name, address in NODES.items():
        ip = address.partition(":")[0]
        host.run(f"ip address add {ip}/32 dev lo; install -D -t {name}/tls -m 600 pki/{name}/*")
        (host.home / name / "node.toml").write_text(settings.replace("10.0.0.11", ip))
        host.run(f"raftnode format --cluster-file cluster.toml --name {name} --data-dir {name}")
    for name in NODES:
        host.run(f"raftnode run --data-dir {name} &>{name}.log & echo $! >{name}.pid")


def leader_of(host):
    return json.loads(host.run(f"{RAFTCTL} wait --leader -o json"))["leader"]


def test_clients_reach_the_leader_and_without_one_any_node(tmp_path):
    with running_host(tmp_path, "haproxy") as host:
        start_nodes(host)
        host.run(f"{connection('client', SUBNET[2])}\nhaproxy -db -f '{FILE}' &>haproxy.log &")

        def leader_gets_all():
            answering = set(host.run(f"python -c '{WHO_ANSWERS}'").split(",")[:-1])
            return answering == {leader_of(host)}

        for count in ("1", "2"):
            wait_until(leader_gets_all)
            assert json.loads(host.run(f"{RAFTCTL} kv incr count --timeout 30s -o json"))["value"] == int(count)
            leader = leader_of(host)
            host.run(f"kill -KILL $(cat {leader}.pid); rm {leader}.pid")

        (survivor,) = (file.stem for file in tmp_path.glob("*.pid"))
        wait_until(lambda: host.run(f"python -c '{WHO_ANSWERS}'") == f"{survivor}," * 6)
        doctor = host.attempt(f"{RAFTCTL} doctor -o json")
        assert "critical" in {finding["severity"] for finding in json.loads(doctor.stdout)["findings"]}
