"""The scripts that talk to a running cluster, and the guides' commands of that kind."""

import gzip
import json
import re
from pathlib import Path

from raftnode.client import Client
from tests.scripts.cases import Run, case
from tests.scripts.machine import CLUSTERS, RECORD, Machine, write
from tests.support.documents import snippets_of
from tests.support.processes import neighboring_ports


def start_cluster(machine: Machine, name: str = "prod", *options: str, nodes: int = 1) -> Client:
    """Start a healthy cluster with a context of its name, which becomes the current one."""
    port = neighboring_ports(nodes)
    machine.raftctl("cluster", "init", name, "--name", name, "--nodes", str(nodes), "--base-port", str(port), *options)
    machine.raftctl("cluster", "up", name, "--timeout", "2m")
    endpoints = ",".join(f"127.0.0.1:{port + number}" for number in range(nodes))
    credentials = machine.home / name / "pki/admin" if options else None
    machine.raftctl("context", "set", name, "--use", "-e", endpoints, "--credentials", credentials or "")
    if nodes > 1:
        machine.raftctl("wait", "--health", "healthy", "--timeout", "2m")
    return machine.enter_context(Client(endpoints, credentials=credentials, timeout=60))


def members(machine: Machine) -> dict[str, dict]:
    return {member["name"]: member for member in json.loads(machine.raftctl("status", "-o", "json"))["members"]}


def keys_in(export: Path) -> int:
    return json.loads(gzip.decompress(export.read_bytes()).splitlines()[-1])["keys"]


@case("users/", "usres/", live=True)
def export(machine: Machine, prefix: str) -> Run:
    """One export with keys is left. An empty one may stay, if the script cannot read it."""
    start_cluster(machine).put("users/17", "x")
    words = [CLUSTERS / "export-cron.sh", machine.home, "--keep", "1", "--prefix"]
    for earlier in ("users/", prefix):
        machine.must_run(*words, earlier)

    def sizes() -> list[int]:
        return [keys_in(file) for file in sorted(machine.home.glob("keys-*"))]

    return Run(
        [*words, prefix],
        lambda done: (sizes().count(1), keys_in(Path(done.stdout.strip())), "warning" in done.stderr),
        lambda: 1 in sizes(),
        (1, 1, False) if prefix == "users/" else (1, 0, True),
    )


@case(live=True)
def backup(machine: Machine) -> Run:
    start_cluster(machine).put("a", "1")
    backups, remote = machine.home / "backups", machine.home / "remote"
    backups.mkdir()
    remote.mkdir()
    old = machine.home / machine.raftctl("snapshot", "save", "--to", "backups", "-o", "name")
    # As for rclone, an empty path is the working directory, and a source without files is no error.
    machine.stand_in("rclone", 'cd "${@: -2:1}" && find . -maxdepth 1 -name "*.snap" -exec cp -t "${!#}" {} +')

    def result(done) -> tuple[int, bool, bool]:
        new = machine.home / done.stdout.strip()
        return len(list(backups.glob("*.snap"))), new != old and new.exists(), (remote / new.name).exists()

    words = [CLUSTERS / "backup-cron.sh", "backups", "--keep", "1", "--copy-to", remote]
    return Run(words, result, lambda: list(backups.glob("*.snap")), (1, True, True))


@case(live=True)
def config_from_keys(machine: Machine) -> Run:
    start_cluster(machine).put("web/port", "80")
    file, template = write(machine.home / "etc/site", "old"), write(machine.home / "site.in", "listen {{port}}")
    file.chmod(0o600)
    machine.environment["RAFT_REVISION"] = "1"
    return Run(
        [CLUSTERS / "config-from-keys.sh", "--update", "web/", template, file, "systemctl", "reload", "web"],
        lambda _: (file.read_text(), machine.effects, list(file.parent.iterdir())),
        lambda: file.read_text() in ("old", "listen 80") and file.stat().st_mode == 0o100600,
        ("listen 80", ["systemctl reload web"], [file]),
    )


@case("first run", "last run", slow=True, live=True)
def move_prefix(machine: Machine, run: str) -> Run:
    old, new = start_cluster(machine, "old"), start_cluster(machine, "new")
    words = [CLUSTERS / "move-prefix.sh", "old", "new", "users/", "move.d"]
    old.put("other", "stays")
    if run == "last run":
        old.put("users/1", "deleted later")
        machine.must_run(*words)
        old.delete("users/1")
    old.put("users/2", "x")
    return Run(words, lambda _: new.get("users/2") and not new.get("users/1"), lambda: not new.get("other"), True)


@case("healthy", "n3 is down", slow=True, live=True)
def rolling_restart(machine: Machine, state: str) -> Run:
    start_cluster(machine, nodes=3)
    restart = 'raftctl cluster down prod --node "$NAME" && raftctl cluster up prod --node "$NAME"'
    machine.stand_in("ssh", f"{RECORD}; {restart}")
    words = [CLUSTERS / "rolling-restart.sh", "n2"]
    if state != "healthy":
        machine.raftctl("cluster", "down", "prod", "--node", "n3")
        return Run(words, None, lambda: not machine.effects)
    return Run(
        words,
        lambda _: (len(machine.effects), [name for name, member in members(machine).items() if member["drained"]]),
        lambda: len(machine.effects) <= 1,
        (1, []),
    )


@case("reboot", "done", "done in another turn", slow=True, live=True)
def reboot_in_turn(machine: Machine, step: str) -> Run:
    client = start_cluster(machine, nodes=3)

    def holder() -> bytes | None:
        return (found := client.get("ops/reboot")) and found.value

    script = CLUSTERS / "reboot-in-turn.sh"
    if step == "reboot":
        effects = ["systemctl reboot"]
        return Run([script, "n1"], lambda _: machine.effects, lambda: holder() == b"n1" or not machine.effects, effects)
    client.put("ops/reboot", "n1" if step == "done" else "n2")
    if step == "done":
        return Run([script, "--done", "n1"], lambda _: holder() is None, expected=True)
    return Run([script, "--done", "n1"], lambda _: holder(), lambda: holder() == b"n2", b"n2")


@case("dead", "live", slow=True, live=True)
def scaling_group(machine: Machine, state: str) -> Run:
    """The cloud's list lacks n3."""
    start_cluster(machine, "prod", "--tls", nodes=3)
    listed = members(machine)
    machine.stand_in("list-machines", "; ".join(f"echo {name} {listed[name]['address']}" for name in ("n1", "n2")))
    cluster_id = json.loads(machine.raftctl("status", "-o", "json"))["cluster"]["id"]
    machine.environment |= {"NODE_NAME": "n1", "CLUSTER_ID": cluster_id}
    (script,) = snippets_of("Use a scaling group", "bash")
    script = re.sub(r"--dead-after \w+", "--dead-after 0", script.replace("/var/lib/raftnode/tls", "prod/pki/n1"))
    if state == "live":
        return Run(["-c", script], None, lambda: len(members(machine)) == 3)
    machine.raftctl("cluster", "down", "prod", "--node", "n3")
    machine.raftctl("wait", "--leader", "--health", "degraded", "--timeout", "2m")
    return Run(["-c", script], lambda _: set(members(machine)), lambda: len(members(machine)) > 1, {"n1", "n2"})


@case()
def virtual_address(machine: Machine) -> Run:
    """The script is stopped while it sleeps. It must not claim an address that it could not set."""
    machine.stand_in("sleep", "kill $PPID")
    return Run(
        [CLUSTERS / "virtual-address.sh", "127.0.0.100/32", "lo"],
        lambda _: list(dict.fromkeys(line.split()[2] for line in machine.effects if line.startswith("ip "))),
        expected=["replace", "delete"],
    )


@case("quickstart.sh", "move-to-tls.sh", slow=True, live=True, tour=True)
def tour(machine: Machine, script: str) -> Run:
    programs = machine.home / "bin"
    programs.mkdir()
    (programs / "python").symlink_to(machine.stubs / "python")
    machine.environment |= {
        "QUICKSTART_PYTHON": str(programs / "python"),
        "QUICKSTART_BASE_PORT": str(neighboring_ports(4)),
    }
    return Run([CLUSTERS / script], lambda done: "stopped: n1, n2, n3" in done.stdout.splitlines()[-1], expected=True)
