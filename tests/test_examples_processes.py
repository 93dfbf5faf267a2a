"""examples/clusters: the scripts do what they promise, under paths with spaces, and once more when run again."""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
import tomllib
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import tomli_w

from raftctl import main as raftctl_main
from raftctl.recovery.dated_id import dated_id, index_of
from raftnode.client import Client
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.config.access_file import render_revocations
from raftnode.daemon.tls.files import TlsFiles
from raftnode.wire.client import GetStatus
from tests.support.paths import ROOT
from tests.support.processes import READY_SECONDS, free_ports, neighboring_ports, python_module

CLUSTERS = ROOT / "examples" / "clusters"
WHOLE_SCRIPT_SECONDS = 200.0
"""How long a script may take on a busy machine. It has timeouts for its steps."""


TOURS = ("quickstart.sh", "move-to-tls.sh")


class Running:
    """A script that runs, and what it has said so far."""

    def __init__(self, log: Path, script: str, *arguments: str, **environment: str) -> None:
        self.log = log
        with log.open("wb") as file:
            self.process = subprocess.Popen(
                [str(CLUSTERS / script), *arguments],
                env=os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"} | environment,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
            )

    def finish(self, code: int = 0) -> str:
        """Wait until it ends, which must be with this exit code. Return all that it said."""
        found = self.process.wait(WHOLE_SCRIPT_SECONDS)
        text = self.log.read_text()
        assert found == code, text
        return text


class Machines:
    """Directories that stand for machines: each has a node of a cluster, a cluster file, and certificates."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.cluster_file = path / "cluster.toml"
        self.document = tomllib.loads((CLUSTERS / "five-node-two-sites" / "cluster.toml").read_text())
        for node, port in zip(self.document["node"], free_ports(5), strict=True):
            node |= {"address": f"127.0.0.1:{port}", "data_dir": f"data/{node['name']}"}
        self.write()
        self.tls("init")
        self.tls("client", "admin", "--role", "admin")
        self.tls("node", *self.names)
        self.environment = {
            "RAFTCTL_CREDENTIALS": str(path / "pki" / "admin"),
            "RAFTCTL_ENDPOINTS": ",".join(node["address"] for node in self.document["node"]),
        }

    @property
    def names(self) -> list[str]:
        return [node["name"] for node in self.document["node"]]

    def write(self) -> None:
        self.cluster_file.write_text(tomli_w.dumps(self.document))

    def tls(self, *arguments: str) -> None:
        assert raftctl_main.run(["tls", *arguments, "-f", str(self.cluster_file)]) == 0

    def prefix(self, name: str) -> Path:
        return self.path / f"machine of {name}"

    def start(self, script: str, *arguments: str, options: Sequence[str] = ()) -> Running:
        """Start a script on the machine that its last argument names."""
        options = [*options, "--cluster-file", str(self.cluster_file), "--prefix", str(self.prefix(arguments[-1]))]
        return Running(
            self.path / f"{script} {arguments[-1]}.log",
            script,
            *arguments,
            *options,
            *("--background", "--python", sys.executable, "--timeout", "60"),
        )

    def operate(self, script: str, *arguments: str) -> Running:
        """Start a script that talks to the cluster from elsewhere."""
        return Running(self.path / f"{script}.log", script, *arguments, **self.environment)

    def stop(self, names: Sequence[str]) -> None:
        for name in names:
            if (file := self.prefix(name) / "cluster.toml").exists():
                assert raftctl_main.run(["cluster", "down", "-f", str(file), "--node", name, "--kill"]) == 0


RESTART = """
raftctl cluster down -f "machine of $NAME/cluster.toml" --node "$NAME" &&
  raftctl cluster up -f "machine of $NAME/cluster.toml" --node "$NAME" --no-wait
"""


@pytest.fixture(scope="module")
def tours(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Running]]:
    """Start the tours, which mostly wait: they run while the other tests do."""
    path = tmp_path_factory.mktemp("the tours")
    environment = {"TMPDIR": str(path), "QUICKSTART_PYTHON": sys.executable}
    started = {
        script: Running(path / f"{script}.log", script, QUICKSTART_BASE_PORT=str(neighboring_ports(4)), **environment)
        for script in TOURS
    }
    yield started
    for running in started.values():
        if running.process.poll() is None:
            # It stops its nodes.
            os.killpg(running.process.pid, signal.SIGTERM)
            running.process.wait(READY_SECONDS)


@pytest.fixture
def machines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Machines]:
    monkeypatch.chdir(tmp_path)
    made = Machines(tmp_path)
    names = [*made.names, "n6"]
    yield made
    made.stop(names)


@contextlib.contextmanager
def writing(machines: Machines) -> Iterator[list[int]]:
    """Write 1, 2, 3 and so on all the time; any error fails the test. Gives the numbers that were acknowledged."""
    acknowledged, stop = [0], threading.Event()

    def write() -> None:
        admin = machines.path / "pki" / "admin"
        with Client(machines.environment["RAFTCTL_ENDPOINTS"], credentials=admin, timeout=60.0) as client:
            while not stop.wait(0.02):
                client.put("number", str(acknowledged[-1] + 1))
                acknowledged.append(acknowledged[-1] + 1)

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield acknowledged
        finally:
            stop.set()
            writer.result()


@pytest.mark.parametrize("arguments", [("backup-cron.sh", "."), ("rolling-restart.sh",)])
def test_a_script_finds_raftctl_with_the_short_path_of_cron(tmp_path: Path, arguments: tuple[str, ...]) -> None:
    """Beside itself, or it says which line the crontab needs. It said "command not found"."""
    for name in (arguments[0], "common.bash"):
        shutil.copy(CLUSTERS / name, tmp_path)

    def run() -> subprocess.CompletedProcess[str]:
        words = [tmp_path / arguments[0], *arguments[1:]]
        return subprocess.run(words, cwd=tmp_path, env={"PATH": "/usr/bin:/bin"}, capture_output=True, text=True)

    missing = run()
    assert (missing.returncode, missing.stdout, len(missing.stderr.splitlines())) == (2, "", 2)
    assert "raftctl is not found: the PATH is /usr/bin:/bin\n" in missing.stderr
    assert "begin the crontab with: PATH=/opt/raft/venv/bin:/usr/bin:/bin\n" in missing.stderr
    program = tmp_path / "venv" / "bin" / "raftctl"
    program.parent.mkdir(parents=True)
    program.write_text('#!/bin/sh\necho "found: $*" >&2; exit 4\n')
    program.chmod(0o755)
    found = run()
    assert (found.returncode, "found: wait --leader" in found.stderr) == (4, True)


def test_a_refused_rolling_restart_does_not_blame_the_node_whose_turn_it_was(tmp_path: Path) -> None:
    """Another member is down. The command that continues has all the options of the first one."""
    member = '{"name": "n2", "kind": "voter", "address": "m2:7001", "uptime_ms": null, "drained": false}'
    program = tmp_path / "raftctl"
    program.write_text(
        f"""#!/bin/sh\ncase $1 in status) echo '{{"leader": null, "members": [{member}]}}';; member) exit 6;; esac\n"""
    )
    program.chmod(0o755)
    refused = subprocess.run(
        [CLUSTERS / "rolling-restart.sh", "--restart", "false", "--timeout", "900"],
        env={"PATH": f"{tmp_path}:{os.environ['PATH']}"},
        capture_output=True,
        text=True,
        timeout=60,
    )
    said, command = refused.stderr.splitlines()
    assert refused.returncode == 6
    assert "n2 was not restarted" in said
    assert command.endswith(" --restart false --timeout 900")


def test_a_restart_command_that_failed_is_not_offered_again(tmp_path: Path) -> None:
    """The command that continues also names the cluster as the first one did."""
    member = '{"name": "n2", "kind": "voter", "address": "m2:7001", "uptime_ms": null, "drained": false}'
    program = tmp_path / "raftctl"
    program.write_text(f"""#!/bin/sh\necho '{{"leader": null, "members": [{member}]}}'\n""")
    program.chmod(0o755)
    path = f"{tmp_path}:{os.environ['PATH']}"
    failed = Running(tmp_path / "log", "rolling-restart.sh", "--restart", "exit 5", PATH=path, RAFTCTL_CONTEXT="a b")
    command = failed.finish(5).splitlines()[-1]
    assert command.startswith("  RAFTCTL_CONTEXT='a b' ")
    assert " --restart COMMAND " in command


def test_a_backup_that_was_not_copied_fails_and_is_copied_by_the_next_run(tmp_path: Path) -> None:
    if shutil.which("rclone") is None:
        pytest.skip("rclone is not installed")
    backups, remote = tmp_path / "back:ups", tmp_path / "re mote"
    backups.mkdir()
    program = tmp_path / "raftctl"
    program.write_text('#!/bin/sh\nif [ "$2" = save ]; then mktemp -p "$4" XXXXXX.snap; fi\n')
    program.chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "RCLONE_CONFIG": str(tmp_path / "rclone.conf")}
    for target, code in (("missing:", 2), (str(remote), 0)):
        Running(tmp_path / "log", "backup-cron.sh", str(backups), "--copy-to", target, **environment).finish(code)
    assert [file.suffix for file in remote.iterdir()] == [".snap", ".snap"]


def test_the_certificate_of_another_node_formats_nothing(machines: Machines) -> None:
    """The retry with the right name found the directory taken."""
    shutil.copytree(machines.path / "pki" / "n1", machines.path / "pki" / "n2", dirs_exist_ok=True)
    assert "that of n1, not of n2" in machines.start("scripted-bootstrap.sh", "n2").finish(2)
    assert not (machines.prefix("n2") / "data").exists()


@pytest.mark.usefixtures("tours")
def test_the_operators_scripts_run_a_cluster_from_its_first_day_to_its_restoration(machines: Machines) -> None:
    """Five machines, restarted one by one, backed up, one of them replaced, and all restored: each script twice."""
    for names, started in ((machines.names, True), (["n1", "n4"], False)):
        for running in [machines.start("scripted-bootstrap.sh", name) for name in reversed(names)]:
            assert ("changed: true  started: " in running.finish()) == started

    with writing(machines) as acknowledged:
        restart = machines.operate("rolling-restart.sh", "--restart", RESTART, "n1", "n2", "n3")
        backups = machines.path / "back ups"
        backups.mkdir()
        for _ in range(2):
            machines.operate("backup-cron.sh", str(backups), "--keep", "1").finish()
        assert [path.suffix for path in sorted(backups.iterdir()) if path.name != ".lock"] == [".snap"]
        assert restart.finish().count("restarting n") == 3
        restart = machines.operate("rolling-restart.sh", "--restart", "false", "--since", "1 hour ago")
        assert restart.finish().count("was restarted already") == 5
        assert len(acknowledged) > 10

    dead = machines.document["node"][2]
    os.kill(int((machines.prefix("n3") / "data" / "n3" / "LOCK").read_text()), signal.SIGKILL)
    dead |= {"id": 6, "name": "n6", "address": f"127.0.0.1:{free_ports(1)[0]}", "data_dir": "data/n6"}
    machines.write()
    machines.tls("node", "n6")
    for changed in ("true", "false"):
        said = machines.start("replace-dead-node.sh", "n3", "n6").finish()
        assert f"changed: {changed}  n6 at {dead['address']} is a voter" in said

    backup = max(backups.glob("*.snap"))
    machines.document["cluster"]["id"] = dated_id(time.time())
    machines.document["node"] = [node for node in machines.document["node"] if node["name"] in ("n1", "n4")]
    machines.write()
    said = machines.start("restore.sh", str(backup), "n1").finish(2)
    assert "the old n1 still runs" in said
    assert ': kill "$(cat ' in said, "it is no service of systemd"
    machines.stop(["n1", "n2", "n4", "n5", "n6"])
    for again in (False, True):
        for running in [machines.start("restore.sh", str(backup), name) for name in machines.names]:
            assert ("moving the old data" in running.finish()) != again
    with Client(machines.document["node"][0]["address"], credentials=machines.path / "pki" / "admin") as client:
        found = client.get("number")
        assert found is not None
        assert 0 < int(found.value) <= acknowledged[-1]


def test_a_rebuilt_machine_keeps_its_certificate_and_a_replaced_one_loses_it(machines: Machines) -> None:
    del machines.document["node"][3:]
    machines.write()
    for running in [machines.start("scripted-bootstrap.sh", name) for name in machines.names]:
        running.finish()

    def exit_code(*words: str) -> int:
        return subprocess.call([sys.executable, "-m", "raftctl", *words], env=os.environ | machines.environment)

    machines.stop(["n3"])
    shutil.rmtree(machines.prefix("n3"))
    usage = machines.operate("scripted-bootstrap.sh", "--help").finish()
    (removal,) = re.findall(r"`raftctl (member remove .*?)`", usage)
    assert exit_code(*removal.replace("NAME", "n3").split(), "--yes") == 0
    assert "n3 works" in machines.start("scripted-bootstrap.sh", "--join", "n3").finish()

    machines.stop(["n3"])
    machines.document["node"][2] = {"id": 5, "name": "n4", "address": f"127.0.0.1:{free_ports(1)[0]}"}
    machines.write()
    machines.tls("node", "n4")
    machines.start("replace-dead-node.sh", "n3", "n4").finish()
    assert exit_code("whoami", "--credentials", str(machines.path / "pki" / "n3")) == 9


@pytest.mark.long
def test_the_scripts_find_members_as_raftctl_does(machines: Machines) -> None:
    """n3 is alone at its IP address, until its successor starts there."""
    del machines.document["node"][3:]
    old, ip = machines.document["node"][2], "127.0.0.3"
    old["address"] = old["address"].replace("127.0.0.1", ip)
    machines.write()
    for running in [machines.start("scripted-bootstrap.sh", name) for name in machines.names]:
        running.finish()

    def voters() -> list[str]:
        words = [sys.executable, "-m", "raftctl", "member", "list", "-o", "json"]
        members = json.loads(subprocess.check_output(words, env=os.environ | machines.environment))["members"]
        return [member["name"] for member in members if member["kind"] == "voter"]

    for which in ("node3", "", "localhost", "127.0.0.1", "n3 voter"):
        said = machines.operate("rolling-restart.sh", "--restart", "false", which).finish(2)
        assert (f"n3 at {old['address']}" in said or which == "127.0.0.1", "restarting" in said) == (True, False)
    assert "restarting n3" in machines.operate("rolling-restart.sh", "--restart", RESTART, ip).finish()

    for taken, ended in ((ip, "n3"), ("n3", ip), ("n1", "n1")):
        machines.operate("reboot-in-turn.sh", "--reboot", "true", taken).finish()
        machines.operate("reboot-in-turn.sh", "--done", ended).finish()
        with Client(old["address"], credentials=machines.path / "pki" / "admin") as client:
            assert client.get("ops/reboot") is None

    new = {"id": 4, "name": "n4", "address": f"{ip}:{free_ports(1)[0]}", "data_dir": "data/n4"}
    machines.document["node"][2] = new
    machines.write()
    machines.tls("node", "n4")
    for which, code in (("", 2), ("node3", 3), ("localhost", 3), ("n3", 2), (ip, 2)):
        said = machines.start("replace-dead-node.sh", which, "n4").finish(code)
        assert ("works, and was not replaced" in said) == (which in ("n3", ip))
        assert voters() == ["n1", "n2", "n3"]
    machines.stop(["n3"])
    assert "in place of n3" in machines.start("replace-dead-node.sh", ip, "n4").finish()
    for which in (ip, "n3"):
        assert "n3 (id 3) was already removed" in machines.start("replace-dead-node.sh", which, "n4").finish()
    for option in ("--no-wait", "--no-start"):
        said = machines.start("scripted-bootstrap.sh", option, "--join", "--replace", "n3", "n4").finish()
        assert (f"raftctl member replace n3 n4 --address {new['address']}" in said, "member add" in said) == (
            True,
            False,
        )
    assert voters() == ["n1", "n2", "n4"]


def test_a_voter_is_restored_while_a_restored_one_runs(machines: Machines) -> None:
    """The running node refuses a caller without a certificate, so the script's checks must not be such callers."""
    del machines.document["node"][2:]
    machines.write()
    for running in [machines.start("scripted-bootstrap.sh", name) for name in machines.names]:
        running.finish()
    backup, address = str(machines.path / "one.snap"), machines.document["node"][0]["address"]
    admin = machines.environment["RAFTCTL_CREDENTIALS"]
    assert raftctl_main.run(["snapshot", "save", backup, "-e", address, "--credentials", admin]) == 0
    machines.stop(machines.names)
    machines.document["cluster"]["id"] = dated_id(time.time())
    machines.write()
    first = machines.start("restore.sh", backup, "n1")
    while not ask_all([address], GetStatus(0), Deadline(1.0)).denied:
        assert first.process.poll() is None, first.log.read_text()
        time.sleep(0.2)
    assert "moving the old data" in machines.start("restore.sh", backup, "n2").finish()
    first.finish()
    assert "its data stays" in machines.start("restore.sh", backup, "n2").finish()


def test_the_scripts_keep_the_data_where_the_cluster_file_says(machines: Machines) -> None:
    """They formatted PREFIX/data/NAME, and started the directory in the file. A backup is restored there, too."""
    data = machines.path / "var lib" / "raftnode"
    machines.document["node"] = [machines.document["node"][0] | {"data_dir": str(data)}]
    machines.write()
    assert "changed: true  started: n1" in machines.start("scripted-bootstrap.sh", "n1").finish()
    assert (data / "identity.json").exists()
    unit = machines.path / "unit"
    Running(unit, "scripted-bootstrap.sh", "n1", "--prefix", str(machines.prefix("n1")), "--print-unit").finish()
    assert f'run --data-dir "{data}"\n' in unit.read_text()

    backup = str(machines.path / "one.snap")
    options = [
        "-e",
        machines.document["node"][0]["address"],
        "--credentials",
        machines.environment["RAFTCTL_CREDENTIALS"],
    ]
    assert raftctl_main.run(["snapshot", "save", backup, *options]) == 0
    machines.stop(["n1"])
    machines.document["cluster"]["id"] = json.loads((data / "identity.json").read_text())["content"]["cluster_id"]
    machines.write()
    assert "E_SAME_CLUSTER" in machines.start("restore.sh", backup, "n1").finish(6)
    machines.document["cluster"]["id"] = dated_id(time.time())
    machines.write()
    said = machines.start("restore.sh", backup, "n1").finish()
    assert "moving the old data" in said
    assert f" {index_of(machines.document['cluster']['id']) // 100}" in said, "the log begins at the time in the id"
    assert len(list(data.parent.glob("raftnode.old-*"))) == 1
    assert not (machines.prefix("n1") / "data").exists()


@pytest.mark.parametrize("place", ["same", "another"])
def test_a_revoked_client_stays_out_after_the_restore_of_an_earlier_backup(machines: Machines, place: str) -> None:
    """Each client is revoked in one file only. `place` is the directory of the new node."""
    del machines.document["node"][1:]
    machines.write()
    clients = [machines.path / name for name in ("listed", "own", "given", "stays")]
    for client in clients:
        machines.tls("client", client.name, "--role", "admin")
        (machines.path / "pki" / client.name).rename(client)
    machines.start("scripted-bootstrap.sh", "n1").finish()
    backup, address = str(machines.path / "one.snap"), machines.document["node"][0]["address"]

    def run(client: Path, *words: str) -> int:
        return raftctl_main.run([*words, "-e", address, "--credentials", str(client)])

    assert run(clients[0], "snapshot", "save", backup) == 0
    assert run(clients[-1], "tls", "revoke", "listed") == 0
    machines.stop(["n1"])
    data, given = machines.prefix("n1") / "data" / "n1", (machines.path / "pki/n1").rename(machines.path / "of n1")
    shutil.rmtree(machines.path / "pki")
    (data / "tls" / "access.toml").write_text(render_revocations(["name:own"]))
    (given / "access.toml").write_text(render_revocations(["name:given"]))
    machines.document["cluster"]["id"] = dated_id(time.time())
    if place == "another":
        (machines.path / place).mkdir()
        machines.document["node"][0]["data_dir"] = str(machines.path / place)
    machines.write()

    options = ["--credentials", str(given)]
    intact = (data / "revoked.json").read_bytes()
    (data / "revoked.json").write_text("damaged")
    assert f"{data}/revoked.json" in machines.start("restore.sh", backup, "n1", options=options).finish(6)
    assert (list(data.parent.iterdir()), (data / "identity.json").exists()) == ([data], True)
    (data / "revoked.json").write_bytes(intact)
    machines.start("restore.sh", backup, "n1", options=options).finish()
    assert [run(client, "kv", "put", "key", "value") for client in clients] == [9, 9, 9, 0]


@pytest.mark.parametrize("place", ["recorded", "given"])
def test_a_node_with_credentials_outside_its_data_directory_is_restored(machines: Machines, place: str) -> None:
    """The directory of its last start is used again. If that is gone, the script needs the option."""
    del machines.document["node"][1:]
    machines.write()
    machines.start("scripted-bootstrap.sh", "n1").finish()
    backup, address = str(machines.path / "one.snap"), machines.document["node"][0]["address"]
    admin = machines.environment["RAFTCTL_CREDENTIALS"]
    assert raftctl_main.run(["snapshot", "save", backup, "-e", address, "--credentials", admin]) == 0
    machines.stop(["n1"])
    # The state that `raftnode run --credentials DIR --config FILE` leaves.
    data, secrets = machines.prefix("n1") / "data" / "n1", machines.path / "the secrets"
    (data / "tls").rename(secrets)
    (data / "node.toml").unlink()
    TlsFiles(data, "", "n1", directory=secrets).record_directory(in_use=True)
    shutil.rmtree(machines.path / "pki" / "n1")
    machines.document["cluster"]["id"] = dated_id(time.time())
    machines.write()
    options = []
    if place == "given":
        options = ["--credentials", str(secrets.rename(machines.path / "moved"))]
        assert "--credentials" in machines.start("restore.sh", backup, "n1").finish(2)
        assert (data / "identity.json").exists()
    options += ["--cluster-file", str(machines.cluster_file), "--prefix", str(machines.prefix("n1"))]
    options += ["--background", "--python", sys.executable]
    assert "n1 works" in Running(machines.path / "log", "restore.sh", backup, "n1", *options).finish()
    assert (data / "tls").resolve() == (secrets if place == "recorded" else data / "tls")


@pytest.mark.parametrize("case", ["system prefix", "no venv", "new data_dir"])
def test_a_restore_finds_the_old_data_in_a_relative_directory(machines: Machines, case: str) -> None:
    """It took the machine for a new one. The running node shows that the script has found its directory."""
    machines.document["node"] = [machines.document["node"][0] | {"data_dir": "state"}]
    machines.write()
    machines.start("scripted-bootstrap.sh", "n1").finish()
    machines.document["cluster"]["id"] = dated_id(time.time())
    machines.document["node"][0]["data_dir"] = "other" if case == "new data_dir" else "state"
    machines.write()
    prefix = str(machines.prefix("n1"))
    scripts = shutil.copytree(CLUSTERS, machines.path / "examples" / "clusters")
    if case == "system prefix":
        common = scripts / "common.bash"
        common.write_text(common.read_text().replace("$sysroot/etc/raftnode", f"'{prefix}'"))
    (machines.path / "a.snap").touch()
    options = ["--prefix", prefix, "--cluster-file", str(machines.cluster_file), "--background"]
    options += [] if case == "no venv" else ["--python", sys.executable]
    said = Running(machines.path / "log", str(scripts / "restore.sh"), "a.snap", "n1", *options).finish(2)
    assert f"{prefix}/state/LOCK" in said


@pytest.mark.parametrize("script", TOURS)
def test_a_tour_ends_well(tours: dict[str, Running], script: str) -> None:
    """Each step of it has succeeded, or it would have stopped there."""
    text = tours[script].finish()
    assert text.rstrip().splitlines()[-1].startswith("changed: true  stopped: n1, n2, n3")


def test_the_setup_of_the_containers_makes_what_their_nodes_need(tmp_path: Path) -> None:
    """The second run changes nothing, so that `docker compose up` may be repeated."""
    path = tmp_path / "clu ster"
    path.mkdir()
    (path / "cluster.toml").write_text(
        '[cluster]\nname = "a"\n[[node]]\nid = 1\nname = "n1"\n'
        f'address = "127.0.0.1:{free_ports(1)[0]}"\ndata_dir = "data/n1"\n'
    )
    for changed in ("true", "false"):
        said = Running(tmp_path / "log", "docker/setup.sh", str(path)).finish()
        assert said.count(f"changed: {changed}") == 5
    assert {"identity.json", "node.toml", "tls"} <= {file.name for file in (path / "data" / "n1").iterdir()}
    assert (path / "pki" / "admin" / "client.key").exists()


def test_the_setup_of_the_containers_goes_on_after_the_admins_are_revoked(tmp_path: Path) -> None:
    (tmp_path / "cluster.toml").write_text(
        '[cluster]\nname = "a"\n[[node]]\nid = 1\nname = "n1"\n'
        f'address = "127.0.0.1:{free_ports(1)[0]}"\ndata_dir = "data/n1"\n'
    )
    Running(tmp_path / "log", "docker/setup.sh", str(tmp_path)).finish()
    (tmp_path / "pki" / "access.toml").write_text('[[revoked]]\nname = "admin"\n[[revoked]]\nname = "compose"\n')
    Running(tmp_path / "log", "docker/setup.sh", str(tmp_path)).finish()
    assert (tmp_path / "pki" / ".service").resolve() == tmp_path / "pki" / "compose2"


def test_the_setup_of_the_containers_lets_the_old_nodes_start_after_the_file_has_grown(tmp_path: Path) -> None:
    """The new node gets its certificate, and must join: formatted, it would belong to another cluster."""
    ports = free_ports(2)
    nodes = [
        f'[[node]]\nid = {n}\nname = "n{n}"\naddress = "127.0.0.1:{port}"\ndata_dir = "data/n{n}"\n'
        for n, port in enumerate(ports, 1)
    ]
    file = tmp_path / "cluster.toml"
    file.write_text('[cluster]\nname = "a"\n' + nodes[0])
    Running(tmp_path / "log", "docker/setup.sh", str(tmp_path)).finish()
    try:
        subprocess.run(python_module("raftctl", "cluster", "up", "-f", str(file)), check=True, timeout=60)
    finally:
        subprocess.run(python_module("raftctl", "cluster", "down", "-f", str(file)), check=True, timeout=60)
    file.write_text(file.read_text() + nodes[1])
    said = Running(tmp_path / "log", "docker/setup.sh", str(tmp_path)).finish()
    assert f"raftnode join --cluster 127.0.0.1:{ports[0]} --name n2" in said
    assert [path.name for path in (tmp_path / "data" / "n2").iterdir()] == ["tls"]


def test_a_virtual_address_disappears_with_its_script() -> None:
    """Also if the script is killed and cannot clean up: two hosts must not have the address."""
    if shutil.which("unshare") is None or shutil.which("ip") is None:
        pytest.skip("unshare and ip are not installed")
    inside = ["unshare", "--net", "--map-root-user", "sh", "-c"]
    if subprocess.run([*inside, "ip link set lo up"], capture_output=True, timeout=60).returncode != 0:
        pytest.skip("no network namespace can be made here")
    script = """
        ip link set lo up
        has() { ip -4 address show dev lo | grep -q 127.0.0.100; }
        for signal in TERM KILL; do
            "$0" 127.0.0.100/32 lo &
            until has; do sleep 0.05; done
            kill -$signal $!
            while has; do sleep 0.05; done
            wait $! || echo "exit code $?"
        done
    """
    done = subprocess.run(
        [*inside, script, str(CLUSTERS / "virtual-address.sh")], capture_output=True, text=True, timeout=60
    )
    assert (done.stdout, done.returncode) == ("exit code 137\n", 0), done.stderr
