"""The last release, installed from the history of this repository, works together with this version.

The other tests of this folder compare with what was recorded of it. These run its programs.
"""

import itertools
import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftnode.testing.cluster import running_node
from tests.compatibility.fields import fields
from tests.compatibility.gateway import call, contents, running_gateway, tls_of
from tests.compatibility.installed import MixedCluster, environment, program
from tests.compatibility.releases import BREAKS, HERE
from tests.support.load import load
from tests.support.processes import free_ports
from tests.support.scale import DEEP

SETTINGS = {
    "raft": {"election_timeout_min": "1s", "election_timeout_max": 2},
    "storage": {"segment_bytes": "64KiB", "log_cache_bytes": 1 << 20},
    "snapshot": {"entries": 100, "trailing_entries": 10},
}
"""Both versions read them, in each form that a value can have. A node that was away for a moment needs a snapshot."""
AWAY_OPERATIONS = 80
"""What each of four clients does in that moment: more entries than are kept, and a snapshot."""

pytestmark = [
    pytest.mark.skipif(not DEEP, reason="the deep run does this: it installs packages"),
]

COMMANDS = """
status
status -o name
wait --leader --voters 3 --members 3 --health healthy
wait --members 9 --timeout 300ms
cluster health
doctor --check --nope
cluster verify
cluster list -f {file}
cluster list -f missing.toml
cluster init {own} --nodes 1 --base-port {port}
cluster init {own} --nodes 1 --base-port {port}
member list
member promote nope
member promote n2
member demote n2 --dry-run
member remove n2
member remove nope --yes --if-exists
member transfer nope
member transfer --dry-run
kv put {own} 1
kv put {own} 2 --expected-revision 1
kv get {own}
kv get {own} --consistency local
kv get missing
kv list {own} --keys-only
kv list --limit 1
kv cas {own} 1 2
kv cas {own} 1 2
kv cas {own}/new --absent v
kv cas {own}/new --absent v
kv incr {own}/number --by 5
kv incr {own}/new
kv delete {own}
kv delete {own}
kv delete {own} --if-exists
kv put
nope
status --nope
status -o nope
status -e nonsense
status -e 127.0.0.1:{port} --timeout 500ms
kv put a 1 -e 127.0.0.1:{port} --timeout 500ms
kv get a --cluster-id 00000000000000000000000000000000
log info
log range 1 3
log range 5 1
log range 0 3
log range 100000 100001
log tail -n 3
log stats
log export 1 5 --file {own}.jsonl
log export 1 5 --file {own}.jsonl
log info --data-dir {data}
log range 1 5 --data-dir {data}
log verify --data-dir missing
snapshot trigger
snapshot list
snapshot save {own}.snap
snapshot save {own}.snap
snapshot verify {own}.snap
snapshot verify missing
snapshot inspect {own}.snap
snapshot inspect old.snap
snapshot restore old.snap -f old/cluster.toml --name n1 --data-dir {own}/restored
snapshot restore old.snap -f old/cluster.toml --name n1 --data-dir {own}/skipped --skip-indexes 7
events list -n 2
events list --type member.* --since 1h
events list --since nope
context set {own} -e {endpoints} --use
context list
context show {own}
context show old
context show nope
status --context {own}
context delete {own}
context delete {own}
config explain
version
completion bash
"""
"""What scripts run. `own` is "old" for the release and "new" for this version; nothing listens at `port`."""


@pytest.fixture
def cluster(release: Path, tmp_path: Path) -> Iterator[MixedCluster]:
    nodes = MixedCluster(tmp_path, release, SETTINGS)
    try:
        yield nodes
    finally:
        nodes.kill()


def test_nodes_change_their_version_one_by_one(release: Path, cluster: MixedCluster, tmp_path: Path) -> None:
    """To this version and back, under a load whose history must be linearizable.

    With either version, each node gets a snapshot from the others, and then leads them. Both versions of raftctl work.
    """
    for name in cluster.names:
        cluster.run(name, release)
    cluster.wait_leader()
    with load(cluster.endpoints, tmp_path) as clients:
        for version in (None, release):
            for name in cluster.names:
                assert cluster.stop(name) == 0
                clients.progress(AWAY_OPERATIONS)
                cluster.run(name, version)
                cluster.must(version, "wait --health healthy --timeout 30s")
                cluster.must(version, f"member transfer {name}")
                for line in ("kv delete nothing --if-exists", "kv list --limit 1", "snapshot trigger", "member list"):
                    cluster.must(release, line)
                    cluster.must(None, line)
    cluster.wait_caught_up()
    cluster.must(release, "cluster verify")
    for name in cluster.names:
        assert cluster.log_text(name).count("event=snapshot.installed") >= 2


LOCK = "lock job --wait 0 -o json -- true"


def test_locks_work_whichever_version_leads(release: Path, cluster: MixedCluster) -> None:
    """With both versions of raftctl, and a node can still return to the release afterwards."""
    for name in cluster.names:
        cluster.run(name, None if name == "n1" else release)
    for leader in ("n1", "n2"):
        cluster.lead(leader)
        cluster.must(None, LOCK)
        cluster.must(release, LOCK)
    cluster.must(None, "snapshot trigger --node n1")
    cluster.replace("n1", release)
    cluster.lead("n1")
    cluster.must(None, LOCK)


def test_the_release_reads_a_snapshot_with_a_held_lock(release: Path, cluster: MixedCluster) -> None:
    cluster.start()
    cluster.lead("n1")
    cluster.must(release, "lock job --slots 2 --hold 9m -- true")
    cluster.must(None, "snapshot trigger --node n2")
    cluster.replace("n2", release)
    cluster.lead("n2")
    cluster.must(release, "kv get job/1")
    cluster.must(None, "cluster verify")


def test_the_members_change_whichever_version_leads(release: Path, cluster: MixedCluster) -> None:
    """The release follows a change, reads it again at a start, takes a snapshot of it, and leads after it."""
    for name in cluster.names:
        cluster.run(name, None if name == "n1" else release)
    cluster.lead("n1")
    cluster.must(release, "member demote n3 --yes")
    cluster.must(None, "member promote n3")
    cluster.replace("n2", release)
    cluster.must(None, "snapshot trigger --node n2")
    cluster.lead("n2")
    cluster.must(None, "member demote n3 --yes")
    cluster.must(None, "cluster verify")
    for version in (None, release):
        shown = cluster.must(version, "log tail --from 1 --node n1")
        assert shown.count('"configuration"') == 3


def test_gateways_of_both_versions_keep_their_leases_while_the_nodes_change(
    release: Path, cluster: MixedCluster
) -> None:
    for name in cluster.names:
        cluster.run(name, release)
    cluster.lead("n1")
    old, new = (f"127.0.0.1:{port}" for port in free_ports(2))
    with (
        running_gateway(cluster.endpoints[0], old, program(release, "raftnode"), env=environment(release)),
        running_gateway(cluster.endpoints[1], new),
    ):
        leases = itertools.count(1)
        for version in (None, release):
            for name in cluster.names:
                cluster.replace(name, version)
                for gateway in (old, new):
                    call(gateway, "lease/grant", ID=(lease := next(leases)), TTL=600)
                    call(gateway, "kv/put", key=str(lease).encode(), lease=lease)
        found = contents(old)
        assert contents(new) == found
    assert len(found["kvs"]) == len(found["leases"]) == 12
    cluster.must(None, "cluster verify")


def test_scripts_get_what_they_got(release: Path, cluster: MixedCluster) -> None:
    """With a cluster of this version, each command has the exit code and the fields that the release's has."""
    cluster.start()
    cluster.wait_leader()
    names = {
        "file": cluster.cluster_file,
        "data": cluster.data_dir("n1"),
        "endpoints": ",".join(cluster.endpoints),
        "port": free_ports(1)[0],
    }
    found = []
    for line in COMMANDS.strip().splitlines():
        old = cluster.raftctl_of(release, line.format(own="old", **names))
        new = cluster.raftctl_of(None, line.format(own="new", **names))
        if old.returncode != new.returncode:
            found.append(f"{line} ended with {old.returncode}")
        else:
            found += [f"{line} printed {field}" for field in printed(old) - printed(new)]
    assert sorted(found) == sorted(BREAKS["commands"])


def test_both_versions_grant_the_same_rights_and_keep_a_revocation(release: Path, tmp_path: Path) -> None:
    """Each version's raftctl asks each version's node and gateway, with a certificate and with a token."""
    node, gateway = (f"127.0.0.1:{port}" for port in free_ports(2))
    pki, data = tmp_path / "c" / "pki", tmp_path / "c" / "data" / "n1"

    def raftctl(version: Path | None, line: str) -> subprocess.CompletedProcess[str]:
        variables = environment(version) | {"RAFTCTL_CONFIG": str(tmp_path / "contexts.toml")}
        command = [*program(version, "raftctl"), *line.split()]
        return subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)

    def is_allowed(path: str, key: bytes) -> bool:
        try:
            call(gateway, path, tls_of(str(pki / "app")), key=key)
        except ConnectionError as error:
            assert "permission denied" in str(error)  # noqa: PT017
            return False
        return True

    assert raftctl(release, f"cluster init c --tls --nodes 1 --base-port {node.partition(':')[2]}").returncode == 0
    rights = "--read config/ --write svc/"
    for kind in (f"client app {rights}", f"token ci {rights}", "client intern --role reader", "gateway n1"):
        assert raftctl(None, f"tls {kind} -f c").returncode == 0
    shutil.copy(pki / "access.toml", data / "tls")
    for version in (release, None):
        try:
            started = raftctl(version, "cluster up c")
            assert started.returncode == 0, started.stderr
            for client, name in itertools.product((release, None), ("app", "ci")):
                lines = ("put svc/a 1", "list config/", "put config/a 1", "list other/")
                done = [raftctl(client, f"kv {line} --credentials {pki / name}") for line in lines]
                assert [each.returncode for each in done] == [0, 0, 9, 9]
            if version:
                assert raftctl(None, "tls revoke intern -f c").returncode == 0
            assert raftctl(version, f"kv list --credentials {pki / 'intern'}").returncode == 9
            own = str(pki / "n1-gateway")
            with running_gateway(node, gateway, program(version, "raftnode"), own, env=environment(version)):
                asked = (("kv/put", b"svc/a"), ("kv/range", b"config/a"), ("kv/put", b"config/a"), ("kv/range", b"x"))
                assert [is_allowed(*each) for each in asked] == [True, True, False, False]
        finally:
            assert raftctl(version, "cluster down c").returncode == 0


def printed(done: subprocess.CompletedProcess[str]) -> set[str]:
    """Return the names of the fields in what a command printed as JSON."""
    return {
        name
        for line in (done.stdout + done.stderr).splitlines()
        if line.startswith('{"schema":')
        for name, _ in fields(json.loads(line))
    }


def test_a_program_works_with_the_client_library_that_it_was_written_for(release: Path, tmp_path: Path) -> None:
    """It uses a node of this version."""
    with running_node(tmp_path) as address:
        command = [release / "python", HERE / release.parent.name / "programs.py", address]
        done = subprocess.run(command, cwd=tmp_path, env=environment(release), stderr=subprocess.PIPE, text=True)
    assert done.returncode == 0, done.stderr
