"""The commands in compose.yaml's comments and in the guide to containers, typed as they stand."""

import json
import re
import time

import pytest
import yaml

from raftctl.recovery.dated_id import dated_id
from tests.containers.compose import read_project
from tests.containers.host import running_host
from tests.support.checkout import copy_checkout
from tests.support.documents import ENDPOINTS, blocks, promised_lines, write_programs
from tests.support.paths import ROOT

GUIDE = (ROOT / "docs/how-to/containers.md").read_text()
ONE_NODE, *COMPOSE_BLOCKS = blocks(GUIDE, "sh")
EXAMPLE = "examples/clusters/docker"
COMMENTS = "".join(re.findall(r"^#   (.*\n)", (ROOT / EXAMPLE / "compose.yaml").read_text(), re.MULTILINE))
UP = "docker compose up --build --detach --wait"
RAFTCTL = "docker compose run --rm raftctl"
PKI = "--pki /cluster/pki"


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    """It has a checkout in ~/source, and the guide's image raft-dev."""
    with running_host(tmp_path_factory.mktemp("home"), "bwrap", "docker-compose", "setpriv") as host:
        host.run(ONE_NODE.splitlines()[0], copy_checkout(host.home / "source"))
        yield host


@pytest.fixture
def compose(host):
    """Runs a script in the example's directory. Afterwards, the project and its files are gone."""
    directory = host.home / "source" / EXAMPLE
    yield lambda script: host.run(script, directory)
    host.run("docker compose down --volumes; rm -rf ~/billing ~/raft-files", directory)


@pytest.fixture
def start_dev(host):
    """Starts the image with a published port."""
    names = []

    def start(port):
        names.append(f"dev{port}")
        host.run(f"docker run --rm --detach --name dev{port} -p 127.0.0.1:{port}:7001 raft-dev")
        host.run(f"raftctl wait --leader -e 127.0.0.1:{port} && docker health dev{port}")

    yield start
    for name in names:
        assert host.run(f"docker stop {name} && docker exit-code {name}") == "0\n"


# One node.


def test_the_guides_node_serves_and_stops_as_pid_1(host):
    assert "changed: true" in host.run(ONE_NODE, host.home / "source")
    assert host.run("docker exit-code raft") == "0\n"
    assert "anyone who can reach 0.0.0.0:7001" in (host.home / "docker/logs/raft").read_text()


def test_the_health_check_fails_without_a_node(host):
    host.run("docker run --detach --name idle --entrypoint sh raft-dev -c 'trap exit TERM; sleep 1000 & wait'")
    assert host.run("docker health idle || echo unhealthy; docker stop idle") == "unhealthy\n"


def test_a_ci_job_reaches_the_service_by_its_alias(host):
    github, gitlab = (yaml.safe_load(block)["services"] for block in blocks(GUIDE, "yaml"))
    host.run(f"docker run --detach --name {gitlab[0]['alias']} -p {github['raft']['ports'][0]} raft-dev")
    job = "docker run --rm --entrypoint raftctl raft-dev -e raft:7001"
    script = f"trap 'docker stop raft' EXIT; {job} wait --leader; {job} kv put a 1; {job} doctor; raftctl kv get a"
    assert host.run(script).endswith("\n1\n")


def check_client_guide(host, path, endpoints):
    programs = write_programs("how-to/python-client.md", path, ENDPOINTS, endpoints)
    assert len(programs) >= 8
    for program in programs:
        assert host.run(f"python {program.name}", path).splitlines() == promised_lines(program)


def test_the_clients_guide_runs_against_the_default_port_which_is_only_on_loopback(host, tmp_path):
    pid = host.run("raftnode run --dev &>dev.log & echo $!; raftctl wait --leader >&2").strip()
    try:
        assert host.run("ss -Hltn").split()[3::5] == ["127.0.0.1:7001"]
        check_client_guide(host, tmp_path, ENDPOINTS)
    finally:
        host.run(f"kill {pid}; while ss -Hltn | grep .; do sleep 0.02; done")


def test_the_clients_guide_runs_through_another_published_port(host, start_dev, tmp_path):
    start_dev(7003)
    check_client_guide(host, tmp_path, ENDPOINTS)


COMMANDS = """
    status; status dev; top --count 1; wait --health healthy; cluster health; cluster verify; doctor; version; whoami
    member list; clients; metrics; config effective dev; tls status; bundle create bundle.zip
    kv put a 1; kv cas a 1 2; kv incr b; kv txn if c absent then put c 3; kv list; kv usage; kv history a; kv export
    kv watch a --after 1 --once; kv delete a; kv restore a --yes; lease list; lock key -- true
    log info; log range 1 2; log tail -n 1; log stats; events list; events tail -n 1; events explain
    snapshot trigger; snapshot list; snapshot save a.snap; snapshot rehearse a.snap --compare
    cluster bench --seconds 0.2 --connections 2 --keys 10
"""


def test_clients_stay_with_their_node_while_a_second_one_answers_at_its_own_address(host, start_dev, tmp_path):
    """Both call their address 127.0.0.1:7001."""
    start_dev(7001)
    start_dev(17001)
    check_client_guide(host, tmp_path, "localhost:17001")
    other = json.loads(host.run("raftctl status -o json"))
    for command in re.split(r"; |\n +", COMMANDS.strip()):
        said = host.run(f"raftctl -e localhost:17001 {command} 2>&1", tmp_path)
        assert other["cluster"]["name"] not in said, command
    assert host.run("raftctl kv list -o name; raftctl snapshot list -o name") == ""


# Compose.


def test_the_comments_of_the_compose_file_work(host, compose):
    said = compose(COMMENTS)
    assert said.count("\nhello\n") == 1
    *_, result, ended = said.splitlines()
    assert said.endswith(f"hello\nhello\n{result}\n{ended}\n")
    assert (result, "(writer) of billing" in ended) == ("changed: true  billing is revoked", True)
    assert json.loads(host.run("raftctl snapshot inspect raft-files/backup.snap -o json"))["keys"] == 1


def test_the_guides_commands_are_those_of_the_comments():
    lines = "".join(COMPOSE_BLOCKS).splitlines()
    assert [line for line in lines if line not in COMMENTS.splitlines()] == [f"cd {EXAMPLE}"]
    assert len(GUIDE.split()) <= 400


def test_the_project_keeps_its_volumes_and_publishes_only_on_loopback(host):
    """Since 0.2.0, the volumes have these names."""
    project = read_project(host.home / "source" / EXAMPLE)
    assert {volume["name"] for volume in project["volumes"].values()} == {"raft_pki", "raft_n1", "raft_n2", "raft_n3"}
    ports = [port for service in project["services"].values() for port in service.get("ports", ())]
    assert [port["host_ip"] for port in ports] == ["127.0.0.1"] * 3


LONG_AGO = """
import datetime, types
from raftctl.__main__ import main
from raftctl.pki import certificates

class Past(datetime.datetime):
    now = classmethod(lambda cls, zone: datetime.datetime.now(zone) - datetime.timedelta(days=400))

certificates.datetime = types.SimpleNamespace(**vars(datetime) | {"datetime": Past})
main()
"""


def test_the_data_outlasts_a_restart_of_docker_and_a_year_without_use(compose):
    long_ago = f"docker compose run --rm --entrypoint python raftctl -c '{LONG_AGO}'"
    compose(f"docker build -t raft -f Dockerfile ../../..; {long_ago} tls init --name compose {PKI}")
    compose(f"{UP}; {RAFTCTL} kv put a 1; docker restart-daemon; {RAFTCTL} wait --health healthy; {RAFTCTL} kv incr a")
    compose(f"docker compose down; {long_ago} tls renew admin n1 n2 n3 {PKI}")
    assert compose(f"{UP} >&2; {RAFTCTL} kv get a") == "2\n"


@pytest.mark.long
def test_a_program_without_root_has_only_its_own_rights_until_it_is_revoked(host, compose):
    compose(f"{COMMENTS.partition('raftctl kv get')[0]}chown -R 1000 ~/billing")
    program = re.search(r"docker run (.*\\\n).*", COMMENTS)[0].replace('"$(id -u)"', "1000")
    assert compose(program) == "hello\n"
    assert host.attempt(program.replace("kv get greeting", "member drain n1")).returncode == 9
    compose(f"{RAFTCTL} tls revoke billing")
    assert host.attempt(program).returncode == 9
    for name in ("n1", "n2", "n3"):
        compose(f"docker stop raft-{name}-1; {UP}")
    assert host.attempt(program).returncode == 9


@pytest.mark.long
def test_the_nodes_and_the_service_work_after_an_admin_is_revoked(host, compose):
    """The setup once stopped at a revoked admin, and left the nodes' keys to root."""
    compose(f"{UP}; {RAFTCTL} tls revoke admin; {RAFTCTL} kv put a 1")
    leaked = f"{RAFTCTL} kv put a 2 --credentials /cluster/pki/admin || echo $?"
    assert compose(leaked) == "9\n"
    compose(f"docker compose down; {UP}; {RAFTCTL} kv incr a")
    assert compose(leaked) == "9\n"
    compose(f"{RAFTCTL} tls client other --role admin {PKI}; {RAFTCTL} tls revoke compose; {UP}")
    assert compose(f"{RAFTCTL} kv get a") == "2\n"


@pytest.mark.long
def test_a_revoked_program_stays_out_after_the_restore_of_an_earlier_backup(host, compose):
    thief = f"{RAFTCTL} kv put a garbage --credentials /cluster/pki/billing"
    compose(f"{UP}; {RAFTCTL} tls client billing --role writer {PKI}; {RAFTCTL} kv put a 1")
    compose(f"{RAFTCTL} snapshot save backup.snap; {thief}; {RAFTCTL} tls revoke billing")
    (restore,) = [block for block in blocks((ROOT / "docs/reference/restore.md").read_text(), "sh") if UP in block]
    file = host.home / "source" / EXAMPLE / "cluster.toml"
    before = file.read_text()
    file.write_text(before.replace("[cluster]", f'[cluster]\nid = "{dated_id(time.time())}"'))
    try:
        compose(restore)
        assert compose(f"{thief} || echo $?; {RAFTCTL} kv get a") == "9\n1\n"
    finally:
        file.write_text(before)


@pytest.mark.long
def test_a_file_that_the_command_line_saves_is_on_the_host_or_refused(host, compose):
    compose(f"{UP}; {RAFTCTL} kv put a 1")
    for path in ("/tmp/a.snap", "/root/a.snap", "/a.snap", "/cluster/a.snap"):
        assert compose(f"{RAFTCTL} snapshot save {path} || echo refused") == "refused\n"
    compose(f"{RAFTCTL} snapshot save a.snap; {RAFTCTL} snapshot rehearse a.snap; {RAFTCTL} bundle create /data/b.zip")
    streaming = RAFTCTL.replace("--rm", "--rm -T")
    compose(f"{streaming} kv export a | {streaming} kv import - --from a --to b")
    assert compose(f"{RAFTCTL} kv get b") == "1\n"
    assert host.run("ls -A raft-files; stat -c %a raft-files/a.snap").split() == ["a.snap", "b.zip", "600"]
    assert "backup.none" not in compose(f"{RAFTCTL} doctor -o json")


def test_a_node_without_a_quorum_is_unhealthy(compose):
    compose(f"{UP}; docker stop raft-n2-1; docker stop raft-n3-1; {RAFTCTL} wait --health no-quorum")
    assert compose("docker health raft-n1-1 || echo unhealthy") == "unhealthy\n"


def test_the_default_image_needs_a_data_directory(host, compose):
    """The chart builds without --target, and must never get the node that deletes its data."""
    compose("docker build -t plain -f Dockerfile ../../..")
    done = host.attempt("docker run --rm plain")
    assert done.returncode == 3
    assert "/data is empty" in done.stderr
