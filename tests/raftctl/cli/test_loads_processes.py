"""The heavy libraries that each command of both programs may load, because imports take most of a command's time."""

import os
import re
import shlex
import subprocess
import sys
import time
from pathlib import Path

import pytest

from raftctl.cli import registry
from raftctl.cli.command import TIMEOUT_PARAM
from raftctl.main import run
from raftctl.recovery.dated_id import dated_id
from raftnode import commands
from raftnode.command_line.parser import find_command
from raftnode.config.cluster_file import ClusterNode, render
from tests.support.processes import free_ports, neighboring_ports

HEAVY = {
    "asyncio": "asyncio",
    "cluster-file": "raftnode.config.cluster_file",
    "cryptography": "cryptography",
    "daemon": "raftnode.daemon.server",
    "h11": "h11",
    "http": "http.client",
    "logging": "logging",
    "machine": "raftnode.machine.kv",
    "multiprocessing": "multiprocessing",
    "prometheus": "prometheus_client",
    "pydantic": "pydantic",
    "rich": "rich",
    "ssl": "ssl",
    "storage": "raftnode.storage.wal",
    "subprocess": "subprocess",
    "tomlkit": "tomlkit",
    "typer": "typer",
    "zipfile": "zipfile",
}
"""The libraries, and the parts of a node, that take longest to load."""

TABLE = """
raftctl cluster init demo --base-port PORT TLS | cluster-file machine storage tomlkit tls:cryptography
raftctl cluster up demo | cluster-file ssl storage tomlkit
raftctl cluster list demo | cluster-file ssl storage
raftctl wait --leader --voters 3 |
raftctl kv put k v |
raftctl kv get k |
raftctl kv list |
raftctl kv cas k v w |
raftctl kv incr n |
raftctl kv txn put t 1 |
raftctl kv history k |
raftctl kv watch --after 0 --once |
raftctl kv usage |
raftctl kv export >keys.jsonl | machine
raftctl kv delete k |
raftctl kv restore k --yes | machine storage
raftctl kv import keys.jsonl --from k --to copy | machine
raftctl lease list |
raftctl lease show 7 !3 |
raftctl lease revoke --empty --yes |
raftctl lock job !3 |
raftctl lock job -- true |
raftctl elect job --ttl 1ms -- true !125 |
raftctl status |
raftctl top --count 1 --every 10ms |
raftctl clients |
raftctl whoami |
raftctl version |
raftctl metrics | http prometheus ssl
raftctl doctor | cluster-file storage
raftctl config effective |
raftctl config explain |
raftctl cluster health |
raftctl cluster verify |
raftctl cluster plan demo | cluster-file
raftctl cluster apply demo | cluster-file
raftctl cluster bench --connections 1 --seconds 0.01 | multiprocessing subprocess
raftctl log range 1 5 |
raftctl log tail |
raftctl log info |
raftctl log stats |
raftctl log export 1 5 |
raftctl log diff n1 n2 |
raftctl log bisect n1 n2 |
raftctl log verify --data-dir demo/data/n1 | storage
raftctl events list |
raftctl events tail |
raftctl events explain |
raftctl snapshot trigger |
raftctl snapshot list |
raftctl snapshot save backup.snap |
raftctl snapshot verify backup.snap | storage
raftctl snapshot inspect backup.snap | storage
raftctl snapshot rehearse backup.snap | cluster-file cryptography ssl storage tomlkit
raftctl snapshot restore backup.snap -f new/cluster.toml --name n1 | cluster-file machine ssl storage
raftctl bundle create bundle.zip | zipfile
raftctl member list |
raftctl member can-stop n2 |
raftctl member drain n2 |
raftctl member undrain n2 |
raftctl member transfer n1 |
raftctl member forget-gateway n2 |
raftctl member update n3 --address 127.0.0.1:FREE --dry-run |
raftctl member demote n3 |
raftctl member promote n3 |
raftctl member add n9 --address 127.0.0.1:FREE --dry-run |
raftctl member replace n3 n9 --address 127.0.0.1:FREE --dry-run | tls:cluster-file tls:cryptography
raftctl cluster add demo | cluster-file cryptography ssl storage tomlkit
raftctl member remove n4 --yes --dry-run | tls:cluster-file tls:cryptography
raftctl cluster remove demo n4 --yes | cluster-file ssl storage tomlkit tls:cryptography
raftctl cluster restart demo --node n2 | asyncio cluster-file logging ssl storage subprocess tomlkit
raftctl context set saved -e 127.0.0.1:PORT | tomlkit
raftctl context use saved | tls:tomlkit
raftctl context list |
raftctl context show saved |
raftctl context delete saved | tomlkit
raftctl completion bash |
raftctl tls init -f demo | cluster-file cryptography ssl subprocess
raftctl tls node n5 -f demo | cluster-file cryptography ssl storage subprocess
raftctl tls gateway n1 -f demo | cluster-file cryptography ssl storage subprocess
raftctl tls client app --role reader -f demo | cluster-file cryptography ssl subprocess
raftctl tls token ci --role reader -f demo | cluster-file cryptography ssl storage subprocess
raftctl tls renew app -f demo | cluster-file cryptography ssl subprocess
raftctl tls revoke app --offline -f demo | cluster-file cryptography ssl subprocess
raftctl tls status | tls:cluster-file
raftctl deploy prod/cluster.toml --dry-run !4 | cluster-file cryptography logging ssl storage subprocess tomlkit
raftnode --version |
raftnode format --cluster-file demo/cluster.toml --name n1 | asyncio cluster-file logging ssl storage subprocess
raftnode config check --data-dir demo/data/n1 | asyncio cluster-file logging ssl storage subprocess
raftnode config reload --data-dir demo/data/n1 | asyncio logging ssl storage subprocess
raftnode join --cluster 127.0.0.1:PORT --name n5 --address 127.0.0.1:FREE --data-dir n5 OWN | cluster-file storage
raftnode run --data-dir demo/data/n1 !8 | asyncio cluster-file daemon logging machine ssl storage subprocess
raftnode gateway --node 127.0.0.1:PORT --listen 127.0.0.1:PORT !8
    | asyncio h11 http logging prometheus ssl storage subprocess
raftctl cluster down demo | cluster-file ssl storage
raftctl recover demo/data/n1 demo/data/n2 | cluster-file ssl storage
"""
"""In an order in which all run on one cluster. After ! comes an exit code other than 0, and after | what may be loaded.

With TLS, every command may also load ssl, and what follows `tls:`.
"""

ROWS = [row.partition("|")[::2] for row in TABLE.replace("\n    |", " |").strip().splitlines()]


def write_cluster_file(path, cluster_id, port):
    Path(path).parent.mkdir(exist_ok=True)
    Path(path).write_text(render("demo", cluster_id, [ClusterNode(1, "n1", f"127.0.0.1:{port}", Path("n1"))]))


def loaded_by(line):
    """Run a row's command, and return the heavy libraries that it has loaded."""
    line, _, code = line.partition("!")
    line, _, output = line.partition(">")
    program, *rest = shlex.split(line)
    if program == "raftctl" and TIMEOUT_PARAM in registry.load(registry.find(rest)[0]).params:
        rest[:0] = ["--timeout", "60s"]
    words = [sys.executable, "-X", "importtime", "-m", program, *rest]
    with open(output.strip() or os.devnull, "w") as out:
        done = subprocess.run(words, stdin=subprocess.DEVNULL, stdout=out, stderr=subprocess.PIPE, text=True)
    # The doctor may find that this machine is busy, or its disk nearly full.
    assert done.returncode == int(code or 0) or "doctor" in rest, line + re.sub("import time.*\n", "", done.stderr)
    modules = set(re.findall(r"^import time:.*\| +(\S+)$", done.stderr, re.MULTILINE))
    assert "raftnode" in modules
    return {name for name, module in HEAVY.items() if module in modules}


def test_the_table_has_every_command():
    for program, paths in (("raftctl", registry.COMMANDS), ("raftnode", commands.COMMANDS)):
        lines = [line.split()[1:] for line, _ in ROWS if line.startswith(program)]
        assert {found[0] for line in lines if (found := find_command(line, paths))} == set(paths)


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
def test_each_command_loads_only_what_the_table_allows(has_tls, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    port, (free,) = neighboring_ports(4), free_ports(1)
    write_cluster_file("prod/cluster.toml", "prod", free)
    Path("bin").mkdir()
    Path("bin/ssh").symlink_to("/bin/false")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=os.pathsep)
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", ",".join(f"127.0.0.1:{port + number}" for number in range(3)))
    meant = {"PORT": str(port), "FREE": str(free), "TLS": "--no-tls", "OWN": ""}
    if has_tls:
        monkeypatch.setenv("RAFTCTL_CREDENTIALS", str(tmp_path / "demo/pki/admin"))
        meant |= {"TLS": "--tls", "OWN": "--credentials demo/pki/n5"}
    too_many = {}
    try:
        for line, libraries in ROWS:
            write_cluster_file("new/cluster.toml", dated_id(time.time()), free)
            allowed = {"ssl", *libraries.replace("tls:", "").split()} if has_tls else set(libraries.split())
            if more := loaded_by(re.sub("|".join(meant), lambda word: meant[word[0]], line)) - allowed:
                too_many[line] = more
    finally:
        run(["cluster", "down", "demo", "--kill"])
    assert too_many == {}
