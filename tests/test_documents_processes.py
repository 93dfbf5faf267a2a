"""What README.md, the tutorial and the operator's manual tell people to do works with real nodes."""

import contextlib
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import time
import tomllib
from pathlib import Path

import tomli_w

from raftctl import main as raftctl_main
from tests.support.documents import (
    OPERATIONS,
    README,
    blocks,
    shell_environment,
    snippets_of,
    steps_of,
    with_ports,
    with_ports_of_copy,
)
from tests.support.paths import ROOT
from tests.support.processes import (
    ProcessCluster,
    free_ports,
    neighboring_ports,
    python_module,
    running_cluster,
)
from tests.support.reference import reference
from tests.support.scale import DEEP
from tests.support.screenshot import picture_lines
from tests.support.terminal import Terminal

INSTALL = """\
venv=$(packaging/venv.sh) && . "$venv/bin/activate"   # makes .venv with Python 3.15
pip install '.[speed]'
"""
SESSION = """
set -euo pipefail
cd "$checkout"
{start}
raftctl status
echo
kill -9 "$(cat demo/data/n1/LOCK)"
raftctl wait --leader --health degraded --timeout 60s >&2
mkdir "$machines/own" && cd "$machines/own" && cp "$checkout/examples/clusters/three-node/cluster.toml" .
{certificates}
# Directories stand for machines, and a background process for the service that root would start.
scp() {{ cp -r "${{@:1:$#-1}}" "$machines/${{!#%:}}"; }}
sudo() {{ "$@" --prefix "$HOME/opt" --background --timeout 60 --python "$(command -v python)"; }}
{copies}
cd "$checkout"
{bootstraps}
for job in $(jobs -p); do wait "$job"; done
cd "$machines/own"
unset RAFTCTL_ENDPOINTS
{context}
{wait}
raftctl status
"""


def test_the_readme_and_the_steps_that_form_a_cluster_can_be_typed(tmp_path: Path) -> None:
    """Their snippets work in one shell. Three directories play the machines, and loopback ports their addresses.

    The installation is typed in the deep run. Else, the programs are those of this environment. The package and
    `raftctl deploy` need machines: see tests/deployment.
    """
    base, ports = neighboring_ports(3), free_ports(3)
    checkout, homes = tmp_path / "checkout", [tmp_path / f"10.0.0.1{number}" for number in (1, 2, 3)]
    left_out = shutil.ignore_patterns(".*", "build", "demo", "tests", "*.egg-info", "__pycache__")
    shutil.copytree(ROOT, checkout, ignore=left_out)
    cluster_file = checkout / "examples" / "clusters" / "three-node" / "cluster.toml"
    text = with_ports(cluster_file.read_text(), base, ports)
    cluster_file.write_text(re.sub(r'(?s)(name = "(n\d)".*?)/var/lib/raftnode', r"\1data/\2", text))
    for home in homes:
        home.mkdir()
    environment = shell_environment(tmp_path) | {
        "RAFTCTL_ENDPOINTS": f"127.0.0.1:{base}",  # plays the default, 127.0.0.1:7001
        "checkout": str(checkout),
        "machines": str(tmp_path),
    }
    session = with_ports(readme_session(), base, ports)
    try:
        done = subprocess.run(["bash", "-c", session], env=environment, capture_output=True, text=True)
    finally:
        for file in (checkout / "demo" / "cluster.toml", *(home / "opt" / "cluster.toml" for home in homes)):
            if file.exists():
                assert raftctl_main.run(["cluster", "down", "-f", str(file), "--kill"]) == 0
    assert done.returncode == 0, done.stderr
    first, second = done.stdout.split("\n\n", 1)
    picture = picture_lines()
    table = picture[picture.index("$ raftctl status") + 1 :][:5]
    assert shape(first.splitlines()[-len(table) :]) == shape(table)
    assert "\ncluster prod  HEALTHY  3/3 voters up" in second


def readme_session() -> str:
    """Return the snippets as one script, with the lines for the first machine repeated for the others."""
    _tour_and_tests, start = blocks(README, "sh")
    assert start.startswith(INSTALL)
    certificates, _start, check, _id = snippets_of("Use cloud-init or Ansible")
    copy, bootstrap = snippets_of("Use the bootstrap script")
    bootstrap = bootstrap.replace("/usr/share/doc/raftctl/", "")
    context, wait = check.splitlines()

    def on_each(line: str) -> list[str]:
        return [line.replace("n1", f"n{number}").replace("10.0.0.11", f"10.0.0.1{number}") for number in (1, 2, 3)]

    return SESSION.format(
        start=start if DEEP else start.removeprefix(INSTALL),
        certificates=certificates,
        copies="\n".join(on_each(copy)),
        bootstraps="\n".join(on_each(f'(HOME="$machines/10.0.0.11"; {bootstrap.strip()}) >&2 &')),
        context=context,
        wait=wait,
    )


def test_a_terminal_shows_the_transcript_of_the_readme(tmp_path: Path) -> None:
    """The tour and the installation have their own tests."""
    _tour_and_tests, *steps = steps_of(README.replace(INSTALL, ""))
    follow(steps, tmp_path, nodes=4)


def test_a_terminal_shows_the_transcript_of_the_membership_guide(tmp_path: Path) -> None:
    """The later sections need machines: see tests/deployment."""
    local, _deployed = OPERATIONS["membership"].split("\n## Add a member on another machine")
    follow(steps_of(local), tmp_path, nodes=5)


def test_a_terminal_shows_the_transcripts_of_tokens_certificates_and_authors(tmp_path: Path) -> None:
    """They need a cluster with TLS. Lines with a date, a serial number or a path differ in each run."""
    keys = (ROOT / "docs" / "how-to" / "keys.md").read_text()
    issue_certificate, _whoami = steps_of(section_of(OPERATIONS["tls"], "Give a client a certificate"))
    writes = (
        "raftctl kv put billing/plan monthly && raftctl kv put billing/plan yearly --credentials pki/billing &&"
        " raftctl kv delete billing/plan\n"
    )
    ((list_certificates, listed),) = steps_of(section_of(OPERATIONS["tls"], "List the certificates and tokens"))
    shown = [
        *steps_of(section_of(OPERATIONS["tls"], "Issue a token")),
        (f"COLUMNS=80 {list_certificates}", listed),
        *steps_of(section_of(keys, "See who changed a key")),
    ]
    steps = [
        ("raftctl cluster init demo --tls && raftctl cluster up demo && cd demo\n", ""),
        (issue_certificate[0], ""),
        (writes, ""),
        *((typed, re.sub(r"(?m)^(changed:|  SERIAL:|  export) .*$", "...", output)) for typed, output in shown),
        ("cd .. && raftctl cluster down demo && rm -r demo\n", ""),
    ]
    follow(steps, tmp_path, nodes=3)


def test_a_terminal_shows_the_transcript_of_a_local_restore(tmp_path: Path) -> None:
    """The old cluster runs beside the new one."""
    base = neighboring_ports(3)
    shown = steps_of(with_ports_of_copy(section_of(OPERATIONS["backup"], "Restore on this machine"), base))
    old = "-e 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"
    steps = [
        (f"raftctl cluster init demo && raftctl cluster up demo && raftctl kv put greeting hello {old}\n", ""),
        (f"raftctl snapshot save backup.snap {old}\n", ""),
        *shown,
        (f"{shown[-1][1].splitlines()[-1]} && raftctl kv get greeting\n", "hello\n"),
        ("raftctl cluster down copy && raftctl cluster down demo && rm -r demo\n", ""),
    ]
    follow(steps, tmp_path, nodes=3)


def section_of(page: str, heading: str) -> str:
    return page.partition(f"# {heading}\n")[2].partition("\n##")[0]


def follow(steps: list[tuple[str, str]], folder: Path, nodes: int) -> None:
    """Run the steps in one shell on a terminal. Each must succeed and print its output, and no node may remain."""
    base = neighboring_ports(nodes)
    ports = range(base, base + nodes)
    # A Terminal inherits this process's variables, which may name the user's cluster.
    script = 'unset "${!RAFTCTL_@}"; export RAFTCTL_CONFIG="$TMPDIR/contexts.toml"; cd "$TMPDIR"\n'
    for number, (typed, _) in enumerate(steps):
        # -e alone would miss a failure before &&.
        script += f'{with_ports(typed, base, ports)}echo "STEP {number} ENDED WITH $?"\n'
    environment = shell_environment(folder) | {"TMPDIR": str(folder), "COLUMNS": "120"}
    with Terminal(script, program=["bash", "-euc"], columns=120, lines=200, environment=environment) as terminal:
        try:
            for number in range(len(steps)):
                terminal.wait_for(f"STEP {number} ENDED WITH 0")
            assert terminal.end() == 0, terminal.text
            for port in ports:
                with socket.socket() as probe:
                    assert probe.connect_ex(("127.0.0.1", port)) != 0, f"{port} is still open:\n{terminal.text}"
            assert list(folder.glob("**/demo")) == []
        finally:
            stop_session(terminal.process, folder)
    *outputs, _ = re.split(r"STEP \d+ ENDED WITH 0\n?", terminal.text)
    for (typed, shown), printed in zip(steps, outputs, strict=True):
        # Other lines may come between: for example, `member add` gives advice if the node starts slowly.
        expected = [line for line in stable_lines(shown) if line != "..."]
        assert [line for line in stable_lines(printed) if line in expected] == expected, f"{typed}{printed}"
        for result in re.findall(r"^(?:changed:|cluster) .*", with_ports(shown, base, ports), re.MULTILINE):
            assert result.partition(" in term ")[0] in printed, f"{typed}{printed}"


def stop_session(shell: subprocess.Popen[bytes], folder: Path) -> None:
    """Kill a shell with its background jobs, and stop the nodes that its `cluster up` started under `folder`."""
    with contextlib.suppress(ProcessLookupError):  # no background job is left
        os.killpg(shell.pid, signal.SIGKILL)
    shell.wait()
    for file in (*folder.glob("**/demo/cluster.toml"), *folder.glob("**/copy/cluster.toml")):
        assert raftctl_main.run(["cluster", "down", "-f", str(file), "--kill"]) == 0


def test_the_tutorial_can_be_typed_and_prints_what_it_shows(tmp_path: Path) -> None:
    """Its commands run in one shell, and print the lines below them. The installation is that of the README."""
    tutorial = (ROOT / "docs" / "tutorial.md").read_text()
    (install, _), *steps = re.findall(
        r"^```sh\n(.*?)^```\n(?:\n```text\n(.*?)^```$)?", tutorial, re.MULTILINE | re.DOTALL
    )
    assert install == INSTALL
    base = neighboring_ports(4)
    session = with_ports("echo NEXT STEP\n".join(typed for typed, _ in steps), base, range(base, base + 4))
    session = with_ports_of_copy(session, neighboring_ports(1))
    environment = shell_environment(tmp_path) | {"TMPDIR": str(tmp_path)}
    log = tmp_path / "output"
    with log.open("w") as output:
        shell = subprocess.Popen(
            ["bash", "-euc", session], env=environment, stdout=output, stderr=output, start_new_session=True
        )
    try:
        assert shell.wait() == 0, log.read_text()
    finally:
        stop_session(shell, tmp_path)
    for (typed, shown), printed in zip(steps, log.read_text().split("NEXT STEP\n"), strict=True):
        expected = stable_lines(shown)
        assert [line for line in stable_lines(printed) if line in expected] == expected, f"{typed}{printed}"


def stable_lines(output: str) -> list[str]:
    """Return the lines without what differs between runs: numbers, column widths, and which member has which role."""
    lines, members = [], []
    for line in output.splitlines():
        words = re.sub(r"\d+", "0", line).split()
        if words[:2] in (["n0", "0"], ["n0", "voter"], ["n0", "leader"]):
            members.append(" ".join(words[:4]))
        else:
            lines.append(" ".join(words))
    return lines + sorted(members)


def shape(table: list[str]) -> tuple[list[str], list[list[str]]]:
    """Return what two tables of the same status share: the lines above the members, and their roles and states."""
    return table[:2], sorted(line.split()[2:4] for line in table[2:])


def test_a_backup_restores_into_a_new_cluster_as_the_manual_says(tmp_path: Path) -> None:
    """Backup and restore: the page's own lines, run one after the other, end in a cluster with the old keys."""
    lines = re.findall(r"^ *(?:\$ )?raftctl (snapshot .+)$", OPERATIONS["backup"] + reference("restore"), re.MULTILINE)
    # The last two are those for Compose, which tests/containers runs.
    assert [line.split()[1] for line in lines] == ["save", "rehearse", "inspect", "restore", "verify", "restore"]
    save, rehearse, inspect, restore = lines[:4]
    with running_cluster(tmp_path) as cluster:
        cluster.raftctl("kv", "put", "greeting", "hello")
        run_in(tmp_path, cluster, save)
        run_in(tmp_path, cluster, rehearse)
        run_in(tmp_path, cluster, inspect.partition("#")[0].replace("fetched/FILE.snap", save.split()[2]))
    document = tomllib.loads(cluster.cluster_file.read_text())
    document["cluster"] |= {"name": "restored", "id": time.strftime("restored@%Y%m%dT%H%M%SZ", time.gmtime())}
    cluster.cluster_file.write_text(tomli_w.dumps(document))
    for name in cluster.names:
        shutil.rmtree(cluster.data_dir(name))
        directory = shlex.quote(str(cluster.data_dir(name)))
        line = restore.replace("--name n1", f"--name {name}").replace("/var/lib/raftnode", directory)
        run_in(tmp_path, cluster, line)
        assert (cluster.data_dir(name) / "node.toml").exists()
    try:
        cluster.start()
        cluster.wait_leader()
        assert cluster.raftctl("kv", "get", "greeting").stdout == "hello\n"
        cluster.raftctl("wait", "--health", "healthy")
        assert cluster.raftctl("status").stdout.startswith("cluster restored  HEALTHY  3/3 voters up")
    finally:
        cluster.kill()


LIFE = """
set -euo pipefail
trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
# A directory stands for a machine, and a background process for its service.
boot() {{
  mkdir -p -m 700 "$1" && cp -r "pki/$1" "$1/tls"
  {line} 2>>"$1.log" &
  printf -v "$1" %s $!
}}
{certificates}
for name in n1 n2 n3; do boot $name; done
{check}
id=$({show_id} | sed -n '/^cluster:/{{n;s/  id: //p}}')
sed -i "/^.cluster.$/a id = $id" cluster.toml
raftctl kv put greeting hello
printf '[[node]]\\nid = 4\\nname = "n4"\\naddress = "10.0.0.14:7001"\\n' >>cluster.toml
{add_certificate}
boot n4
{added}
{remove}
wait $n4 || echo "n4 has exited with $?"
kill -9 $n3 && {{ wait $n3 || rm -r n3; }}
boot n3
until grep -q 'mount its volume' n3.log; do kill -0 $n3 && sleep 0.1; done
{replace}
raftctl wait --health healthy --timeout 2m
raftctl kv get greeting
export RAFTCTL_CONFIG=none.toml RAFTCTL_ENDPOINTS=10.0.0.15:7001
{own}
"""


def test_one_line_forms_grows_shrinks_and_heals_a_cluster_as_the_manual_says(tmp_path: Path) -> None:
    """With TLS: the sections' own lines, then the line for people whose own certificates do not work any more."""
    ports = free_ports(5)  # the last one plays the default, where no node listens
    (file,), (drop_in,) = (snippets_of("Use cloud-init or Ansible", language) for language in ("toml", "ini"))
    (tmp_path / "cluster.toml").write_text(with_ports(file, 0, ports))
    line = drop_in.splitlines()[-1].removeprefix("ExecStart=").replace("/etc/raftnode/", "")
    certificates, _start, check, show_id = snippets_of("Use cloud-init or Ansible")
    add_certificate, added = snippets_of("Add a node by hand")
    (own,) = blocks(reference("tls"), "sh")
    session = LIFE.format(
        line=line.replace("NODE_NAME", "$1").replace("/var/lib/raftnode", "$1"),
        certificates=certificates,
        check=check,
        show_id=show_id.strip(),
        add_certificate=add_certificate,
        added=added,
        remove=snippets_of("Remove a node by hand")[0],
        replace=snippets_of("Replace a node by hand")[0],
        own=own.replace("/var/lib/raftnode", "n3"),
    )
    command, environment = ["bash", "-c", with_ports(session, 0, ports)], shell_environment(tmp_path)
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "n4 has exited with 6\n" in done.stdout
    assert "cluster prod  HEALTHY  3/3 voters up" in done.stdout.partition("\nhello\n")[2]


def run_in(folder: Path, cluster: ProcessCluster, line: str) -> None:
    """Run a line for raftctl in a folder, against a cluster. It must succeed."""
    done = subprocess.run(
        python_module("raftctl", *shlex.split(line)),
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=60,
        env=os.environ | {"RAFTCTL_ENDPOINTS": ",".join(cluster.endpoints)},
    )
    assert done.returncode == 0, f"{line}: {done.stderr}"
