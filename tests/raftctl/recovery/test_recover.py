"""raftctl snapshot save --data-dir, and raftctl recover: what a lost majority left is saved, and nothing is changed."""

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftctl.local.cluster_files import load_cluster_file
from raftctl.offline.data_dir import rebuild
from raftctl.recovery.rescue import read_protection
from raftctl.recovery.survivors import Survivor, rank, read_survivor
from raftnode.core.membership import make_configuration
from raftnode.core.types import EntryKind, LogEntry
from raftnode.machine.sessions.machine import encode_write
from raftnode.storage.data_dir import DataDir, read_identity
from raftnode.storage.filesystem import MissingFileError, RealFilesystem
from raftnode.storage.replay import find_extent
from raftnode.storage.snapshot_file import read_chunks, read_head
from raftnode.storage.wal import Wal
from raftnode.wire.kv import Put, encode
from raftnode.wire.peer import encode_member_context
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import OLD_CLUSTER, configuration, flip, log_entries, make_data_dir, make_snapshot, tree
from tests.support.permissions import LOOK_UP, OPEN, deny
from tests.support.processes import free_ports

SEGMENT = "wal/segment-000000000001.wal"


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """60 entries, of which 45 are known to be committed and 30 are in a snapshot; its path needs quotes."""
    return make_data_dir(tmp_path / "it's n1", entries=60, snapshot=30, commit=45)


@pytest.fixture
def addresses(monkeypatch: pytest.MonkeyPatch) -> dict[int, str]:
    """Give the members reserved ports. The script of `recover` kills any program that listens on a survivor's port."""
    found = {node: f"127.0.0.1:{port}" for node, port in enumerate(free_ports(3), 1)}
    monkeypatch.setattr("tests.raftctl.data_dirs.ADDRESSES", found)
    return found


def save(cli: Cli, file: Path, data_dir: Path, *options: str) -> Any:
    got = cli("snapshot save", str(file), "--data-dir", str(data_dir), "-o", "json", *options)
    assert got.code == 0, got.err
    return got.json


# snapshot save --data-dir


@pytest.mark.parametrize(("options", "index"), [([], 60), (["--entries", "committed"], 45), (["--entries", "all"], 60)])
def test_a_snapshot_from_a_directory_is_the_one_that_the_node_would_take(
    data_dir: Path, tmp_path: Path, cli: Cli, options: list[str], index: int
) -> None:
    """snapshot save --data-dir: the same bytes but for the time; what is left out is counted; nothing changes."""
    before = tree(data_dir)
    record = save(cli, tmp_path / "a.snap", data_dir, *options)
    expected = make_snapshot(tmp_path / "store", log_entries(60)[:index])
    stored = read_head(str(tmp_path / "a.snap"), RealFilesystem())
    assert (stored.checksum, stored.cluster_id) == (expected.checksum, OLD_CLUSTER)
    assert stored.configuration == configuration()
    assert list(record) == [
        "schema",
        "changed",
        "file",
        "node",
        "data_dir",
        "index",
        "term",
        "entries",
        "committed_index",
        "last_log_index",
        "entries_missing",
        "damage",
        "revocations",
        "size_bytes",
        "sha256",
        "created_at",
        "warnings",
    ]
    assert (record["index"], record["committed_index"], record["entries_missing"]) == (index, 45, 60 - index)
    assert cli("snapshot verify", str(tmp_path / "a.snap")).code == 0
    assert tree(data_dir) == before
    assert sorted(os.listdir(tmp_path)) == ["a.snap", "it's n1", "store"]


def test_what_is_left_out_and_what_all_would_mean_is_said(data_dir: Path, tmp_path: Path, cli: Cli) -> None:
    """snapshot save --data-dir: for people."""
    got = cli("snapshot save", str(tmp_path / "a"), "--data-dir", str(data_dir), "--entries=committed")
    assert "the copy ends at entry 45, and the log at entry 60: --entries committed leaves out 15 entries" in got.err
    got = cli("snapshot save", str(tmp_path / "b"), "--data-dir", str(data_dir), "--dry-run")
    assert got.out.startswith("changed: false  would save")
    assert "the copy ends with 15 entries not known to be committed" in got.err
    assert not (tmp_path / "b").exists()


@pytest.mark.parametrize("moment", ["--revision=47", "--at=2020-01-01T00:00:47Z", "--at=1s"])
def test_an_earlier_state_of_a_killed_node_has_its_last_writes(tmp_path: Path, cli: Cli, moment: str) -> None:
    """Entry N is written at second N. The file has the time of its data, not that of the command."""
    data_dir = make_data_dir(tmp_path / "n1", entries=45, snapshot=0, commit=45)
    with closing(Wal.open(data_dir / "wal")) as wal:
        for index in (46, 47):
            command = encode_write(0, 1, 0, encode(Put(b"last", b"")), "", (1_577_836_800 + index) * 1000)
            wal.append([LogEntry(2, index, command)])
        wal.sync()
    for name, options in (("earlier", [moment]), ("newest", [])):
        record = save(cli, tmp_path / name, data_dir, *options)
        assert (record["index"], record["created_at"]) == (47, "2020-01-01T00:00:47.000Z")
        assert "2 entries not known to be committed" in record["warnings"][0]
    refused = cli(f"snapshot save {tmp_path}/b --data-dir {data_dir} --revision 47 --entries committed")
    assert refused.error == "E_NOT_FOUND"


def test_a_damaged_directory_is_never_saved_as_if_it_were_whole(data_dir: Path, tmp_path: Path, cli: Cli) -> None:
    """snapshot save --data-dir: exit 3, or what is whole of it with --accept-damage."""
    flip(data_dir / SEGMENT, (data_dir / SEGMENT).stat().st_size * 9 // 10)
    got = cli("snapshot save", str(tmp_path / "a"), "--data-dir", str(data_dir))
    assert (got.code, "E_DAMAGED" in got.err, "--accept-damage" in got.err) == (3, True, True)
    assert os.listdir(tmp_path) == ["it's n1"]
    record = save(cli, tmp_path / "a", data_dir, "--accept-damage", "--entries", "all")
    assert 45 <= record["index"] < 60
    assert "does not match its checksum" in record["damage"][0]


def test_what_cannot_be_saved_from_a_directory_leaves_nothing_behind(
    data_dir: Path, tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """snapshot save --data-dir: a file inside of it, options of a node, an empty log, none committed, a full disk."""

    def code(file: str, path: Path, *options: str) -> int:
        return cli("snapshot save", str(tmp_path / file), "--data-dir", str(path), *options).code

    before = tree(tmp_path)
    assert code("it's n1/a", data_dir) == 2
    assert code("it's n1/wal/a", data_dir) == 2
    assert code("a", data_dir, "--from", "n1") == 2
    assert code("a", data_dir, "--existing") == 2
    assert cli(f"snapshot save {tmp_path}/a --entries all").code == 2
    assert code("a", tmp_path / "missing") == 2
    with monkeypatch.context() as full:
        full.setattr("os.fsync", lambda *_: (_ for _ in ()).throw(OSError(28, "No space left on device")))
        assert code("a", data_dir) == 6
    assert tree(tmp_path) == before
    assert code("a", make_data_dir(tmp_path / "new", entries=0, snapshot=0)) == 3
    uncommitted = make_data_dir(tmp_path / "n", snapshot=0)
    got = cli(f"snapshot save {tmp_path}/a --data-dir {uncommitted} --entries committed")
    assert (got.code, "omit --entries committed" in got.err, code("a", uncommitted)) == (3, True, 0)


def test_a_snapshot_that_the_node_removes_meanwhile_is_no_failure(
    data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A running node keeps only its newest snapshots: the reading begins again."""
    (old,) = (data_dir / "snapshots").iterdir()
    reads: list[int] = []

    def read_late(stored: Any, fs: Any) -> Any:
        if not reads:
            make_snapshot(data_dir / "snapshots", log_entries(60)[:50])
            old.unlink()
        reads.append(stored.index)
        return read_chunks(stored, fs)

    monkeypatch.setattr("raftnode.storage.replay.read_chunks", read_late)
    assert rebuild(str(data_dir)).index == 50
    assert reads == [30, 50]


# recover


def recover(cli: Cli, *paths: Path | str, code: int = 0) -> Any:
    got = cli("recover", "-o", "json", *map(str, paths))
    assert got.code == code, got.err
    return got.json


@pytest.mark.parametrize("raises", [True, False])
def test_a_file_that_the_node_removes_meanwhile_makes_no_directory_unusable(
    data_dir: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch, raises: bool
) -> None:
    """recover: the reading begins again, whether the file was missed, or nothing was left to begin with."""
    looks: list[object] = []

    def find_late(reader: Any, found: Any) -> Any:
        looks.append(found)
        if len(looks) > 1:
            return find_extent(reader, found)
        if raises:
            raise MissingFileError("cannot open a segment: No such file or directory")
        return None

    monkeypatch.setattr("raftctl.recovery.survivors.find_extent", find_late)
    (found,) = recover(cli, data_dir)["directories"]
    assert (found["state"], len(looks)) == ("whole", 2)


def test_the_longest_log_of_the_highest_term_is_the_best(tmp_path: Path, cli: Cli) -> None:
    """recover: as in an election; each directory with what is certain, uncertain and missing; nothing changes."""
    short = make_data_dir(tmp_path / "n1", entries=50, commit=45)
    best = make_data_dir(tmp_path / "n2", entries=60, commit=40, node=2)
    before = tree(tmp_path)
    record = recover(cli, short, best, tmp_path / "n3")
    assert tree(tmp_path) == before
    assert list(record) == [
        "schema",
        "cluster",
        "best",
        "voters_here",
        "voters_missing",
        "quorum_here",
        "longest_ttl_ms",
        "directories",
        "commands",
    ]
    assert record["schema"] == "raftctl.recover/1"
    assert record["cluster"] == {"id": OLD_CLUSTER, "name": "demo"}
    assert (record["best"], record["voters_missing"], record["quorum_here"]) == (str(best), ["n3"], True)
    assert record["directories"][0] == {
        "data_dir": str(best),
        "rank": 1,
        "node": "n2",
        "id": 2,
        "state": "whole",
        "last_term": 2,
        "last_index": 60,
        "committed_index": 40,
        "process": None,
        "remarks": record["directories"][0]["remarks"],
    }
    assert [(d["data_dir"], d["rank"], d["state"]) for d in record["directories"][1:]] == [
        (str(short), 2, "whole"),
        (str(tmp_path / "n3"), None, "unusable"),
    ]
    assert record["directories"][0]["remarks"][-1] == (
        "a quorum is here (n1, n2): no acknowledged write is lost; start its nodes, and do not form a new cluster"
    )
    assert "# These directories form a quorum: n1, n2. Start them." in cli("recover", str(short), str(best)).out
    assert cli("recover", str(short), str(best), "-o", "name").out == f"{best}\n{short}\n"
    alone = recover(cli, best)["directories"][0]["remarks"]
    assert alone == [
        "entries 1 to 40 are committed",
        "the entries after 40, up to 60, may or may not be committed: they may contain both acknowledged and "
        "unacknowledged writes",
        "acknowledged writes after entry 60 may be missing, if they had reached only n1, n3",
    ]


def test_a_higher_last_term_outranks_a_longer_log() -> None:
    """§5.4.1: a log with entries of a later leader has everything that was committed before it."""
    older, newer = (Survivor(name, "whole", last_term=t, last_index=i) for name, t, i in (("a", 2, 60), ("b", 3, 50)))
    assert rank([older, newer]) == [newer, older]


def test_different_clusters_are_not_ranked_together(tmp_path: Path, cli: Cli) -> None:
    """recover: exit 2, and which is which; also an empty one counts."""
    ours, theirs = make_data_dir(tmp_path / "ours"), make_data_dir(tmp_path / "theirs", cluster_id="an0ther")
    got = cli("recover", str(ours), str(theirs))
    assert (got.code, got.out) == (2, "")
    assert f"demo ({OLD_CLUSTER}): {ours}; demo (an0ther): {theirs}" in got.err
    nameless = make_data_dir(tmp_path / "nameless", entries=20)
    (nameless / "identity.json").unlink()
    assert recover(cli, ours, nameless)["best"] == str(nameless)
    other = make_data_dir(tmp_path / "other", origin="6-1-0badcafe")
    got = cli("recover", str(ours), str(other))
    assert (got.code, f"from none: {ours}; from 6-1-0badcafe: {other}" in got.err) == (2, True)


def test_every_kind_of_directory_is_coped_with(tmp_path: Path, cli: Cli) -> None:
    """recover: wiped, damaged, empty, a file, and one whose identity is lost; only a whole one counts as a voter."""
    whole = make_data_dir(tmp_path / "whole", entries=20)
    damaged = make_data_dir(tmp_path / "damaged", entries=60, node=2)
    flip(damaged / SEGMENT, (damaged / SEGMENT).stat().st_size * 9 // 10)
    nameless = make_data_dir(tmp_path / "nameless", entries=60, snapshot=0, node=3)
    (nameless / "identity.json").unlink()
    wiped = make_data_dir(tmp_path / "wiped", entries=0, snapshot=0, node=3)
    (tmp_path / "empty").mkdir()
    (tmp_path / "file").write_text("x")
    record = recover(cli, whole, damaged, nameless, wiped, tmp_path / "empty", tmp_path / "file")
    assert [(Path(d["data_dir"]).name, d["rank"], d["state"]) for d in record["directories"]] == [
        ("damaged", 1, "damaged"),
        ("whole", 2, "whole"),
        ("nameless", None, "damaged"),
        ("wiped", None, "empty"),
        ("empty", None, "unusable"),
        ("file", None, "unusable"),
    ]
    assert (record["voters_here"], record["quorum_here"]) == (["n1"], False)
    assert record["commands"][1].endswith("damaged --accept-damage")
    assert recover(cli, nameless)["best"] == str(nameless)
    nothing = recover(cli, wiped, tmp_path / "file", code=3)
    assert (nothing["best"], nothing["commands"]) == (None, [])


@pytest.mark.parametrize("calls", [OPEN, (*LOOK_UP, *OPEN)], ids=["open", "look up"])
@pytest.mark.parametrize("denied", ["", "identity.json", "wal", SEGMENT])
def test_a_directory_that_may_not_be_read_ends_the_comparison(
    data_dir: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch, denied: str, calls: Sequence[str]
) -> None:
    """recover: that directory may hold the most, so no other one is called the best."""
    other = make_data_dir(data_dir.with_name("n2"), node=2)
    deny(monkeypatch, data_dir / denied, calls)
    got = cli("recover", str(other), str(data_dir))
    assert (got.code, got.out) == (9, "")
    assert "Permission denied" in got.err


def test_a_running_node_is_seen_without_touching_its_lock(data_dir: Path, cli: Cli) -> None:
    """recover: the process is named, and stopped before the new cluster takes its address, unless a quorum is here."""
    other = make_data_dir(data_dir.with_name("n2"), node=2)
    held = DataDir.open(data_dir)
    lock = data_dir / "LOCK"
    os.utime(lock, ns=(1, 2))
    try:
        record = recover(cli, data_dir)
        assert "kill" not in " ".join(recover(cli, data_dir, other)["commands"])
    finally:
        held.close()
    assert (lock.stat().st_atime_ns, lock.stat().st_mtime_ns) == (1, 2)
    assert record["directories"][0]["process"] == os.getpid()
    assert f"&& kill {os.getpid()} &&" in record["commands"][2]


@pytest.mark.parametrize("broken", ["", "raftctl", "ssh", "fuser"])
def test_the_script_ends_unless_the_old_nodes_are_stopped(
    tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch, broken: str
) -> None:
    """recover: `sh -e` went on to the new cluster. The programs are stubs, and no port is in use."""
    contexts = {i: encode_member_context(f"n{i}", f"m{i}.test:7001") for i in (1, 2, 3)}
    members = make_configuration([1, 2, 3], contexts=contexts)
    monkeypatch.setattr("tests.raftctl.data_dirs.configuration", lambda: members)
    stop = next(line for line in recover(cli, make_data_dir(tmp_path / "copy", node=2))["commands"] if "fuser" in line)
    for name, line in {"raftctl": "", "ssh": 'eval "$3"', "fuser": "exit 1"}.items():
        if name != broken:
            (tmp_path / name).write_text(f"#!/bin/sh\n{line}\n")
            (tmp_path / name).chmod(0o755)
    words = ["/bin/sh", "-ec", f"{stop}\necho next"]
    done = subprocess.run(words, env={"PATH": str(tmp_path)}, capture_output=True, text=True)
    assert done.stdout == ("" if broken else "next\n")


def test_the_printed_commands_make_the_new_cluster(
    addresses: dict[int, str], tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """recover: as they are printed below the table, from the same directory, with the path as it was given."""
    data_dir = make_data_dir(tmp_path / "it's n1", entries=60, snapshot=30, commit=45)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "demo-recovered").mkdir()
    got = cli("recover", data_dir.name)
    assert "raftctl context set NAME --cluster-id ''" in got.err
    shown = got.out
    assert "Do not restart the survivors" in shown
    commands = recover(cli, data_dir.name)["commands"]
    assert f"\n{commands[1]}\n" in shown
    for command in commands[:-1]:
        if command.startswith("raftctl "):
            assert cli(command.removeprefix("raftctl ")).code == 0
        else:
            subprocess.run(["sh", "-ec", command], check=True)
    assert shlex.split(commands[-1])[:3] == ["raftctl", "cluster", "up"]
    file = load_cluster_file(shlex.split(commands[-1])[-1])
    assert file.given_id not in ("", OLD_CLUSTER)
    assert [(n.name, n.address) for n in file.nodes] == [(f"n{i}", addresses[i]) for i in (1, 2, 3)]
    for node in file.nodes:
        assert read_identity(node.data_path).cluster_id == file.id
        assert rebuild(node.data_path).index > 2**50
        new, old = rebuild(node.data_path), rebuild(str(data_dir), uncommitted=True)
        # A restore raises the store's revision, and changes nothing else.
        old.machine.inner._revision = new.index
        assert new.machine.digest() == old.machine.digest()


def test_each_machine_gets_what_its_node_needs(tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """recover, with a copy from another machine: nothing there names a path of this one."""
    addresses = {1: "one.test:7001", 2: "two.test:7001", 3: ""}
    contexts = {i: encode_member_context(f"n{i}", address) for i, address in addresses.items()}
    monkeypatch.setattr(
        "tests.raftctl.data_dirs.configuration", lambda: make_configuration([1, 2, 3], contexts=contexts)
    )
    copy = make_data_dir(tmp_path / "copy", node=2)
    commands = recover(cli, copy)["commands"]
    stop = next(number for number, command in enumerate(commands) if "fuser" in command)
    assert commands[stop].startswith("raftctl snapshot verify demo-recovered/rescue.snap && ssh -n two.test ")
    assert "7001/tcp" in commands[stop]
    there = [c for c in commands if c.startswith(("ssh", "scp"))]
    assert there[3:6] == [
        "ssh -n two.test 'mkdir demo-recovered demo-recovered/data'",
        "scp -p demo-recovered/cluster.toml two.test:demo-recovered/",
        "scp -rp demo-recovered/data/n2 two.test:demo-recovered/data/",
    ]
    assert there[-1] == "ssh -n HOST 'raftctl cluster up -f demo-recovered/cluster.toml --node n3'"
    assert not any(str(tmp_path) in command for command in there)
    assert "Replace HOST with the machine" in cli("recover", str(copy)).out


def test_the_new_nodes_admit_whom_the_old_ones_admitted(tmp_path: Path, cli: Cli) -> None:
    """recover: a survivor's files still serve. A lost node gets the authority's, and does not start without them."""
    left = make_data_dir(tmp_path / "data" / "n1")
    assert not any("tls" in command for command in recover(cli, left)["commands"])
    (left / "tls").mkdir()
    (left / "tls" / "access.toml").touch()
    (left / "node.toml").touch()
    new, lost = "demo-recovered/data/n1", "demo-recovered/data/n2"
    found = recover(cli, left)["commands"]
    assert f"cp -Rp {left}/node.toml {left}/tls {new}/" in found
    assert f"""printf '\\n[tls]\\nmode = "required"\\n' >> {lost}/node.toml""" in found
    assert f"cp -Rp PKI/n2 {lost}/tls" in found
    assert f"cp -p {left}/tls/access.toml {lost}/tls/" in found
    assert "Replace PKI with the CA directory" in cli("recover", str(left)).out
    (tmp_path / "pki").mkdir()
    (tmp_path / "pki" / "ca.key").touch()
    assert f"cp -Rp {tmp_path}/pki/n2 {lost}/tls" in recover(cli, left)["commands"]
    (tmp_path / "pki" / "access.toml").touch()
    for directory in (new, lost):
        assert f"cp -p {tmp_path}/pki/access.toml {directory}/tls/" in recover(cli, left)["commands"], "the present one"


def test_a_survivor_that_ran_with_credentials_gets_its_certificate_from_the_ca(tmp_path: Path, cli: Cli) -> None:
    left = make_data_dir(tmp_path / "data" / "n1")
    (left / "tls-path").write_text("/on/another/machine\n")
    (left / "node.toml").touch()
    assert "cp -Rp PKI/n1 demo-recovered/data/n1/tls" in recover(cli, left)["commands"]


@pytest.mark.parametrize(("address", "mode"), [("10.0.0.1:7001", "off"), ("127.0.0.1:7001", "")])
def test_a_cluster_without_tls_stays_so(tmp_path: Path, address: str, mode: str) -> None:
    """recover: beyond loopback, a new node needs a setting for that."""
    found = read_protection([read_survivor(str(make_data_dir(tmp_path / "n1")))], [address])
    assert found.mode == mode
    assert len(found.commands("n2", "new")) == bool(mode)


def test_standard_output_is_a_script(tmp_path: Path, cli: Cli) -> None:
    """recover: the ranking is on standard error. If a quorum is there, nothing of the script runs."""
    first, second = (make_data_dir(tmp_path / f"n{i}", node=i) for i in (1, 2))
    alone = cli("recover", str(first))
    assert "RANK" in alone.err
    assert alone.out.startswith("# ")
    subprocess.run(["sh", "-n"], input=alone.out, text=True, check=True)
    both = cli("recover", str(first), str(second)).out
    assert "# raftctl snapshot save " in both
    assert all(line.startswith("#") for line in both.splitlines() if line)


@pytest.mark.long
@pytest.mark.usefixtures("addresses")
def test_a_path_that_begins_with_a_dash_is_no_option(tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """recover: neither for raftctl nor for cp; the script is read by a shell."""
    monkeypatch.chdir(tmp_path)
    left = make_data_dir(tmp_path / "-r f")
    (left / "node.toml").touch()
    script = cli("recover", "--", left.name).out
    assert "cp -Rp './-r f/node.toml' demo-recovered/data/n1/" in script
    bin_dir = os.path.dirname(sys.executable)
    # The last line starts the nodes.
    *lines, up = script.rstrip().splitlines()
    assert up.startswith("raftctl cluster up")
    subprocess.run(
        ["sh", "-e"],
        input="\n".join(lines),
        env=os.environ | {"PATH": f"{bin_dir}:{os.environ['PATH']}"},
        text=True,
        check=True,
    )
    assert (tmp_path / "demo-recovered" / "data" / "n3" / "identity.json").exists()


@pytest.mark.parametrize("met", [{1: "one"}, {1: "one again"}, None])
def test_a_directory_that_was_formatted_again_is_no_survivor(
    tmp_path: Path, cli: Cli, met: dict[int, str] | None
) -> None:
    """Two of three disks were lost, and the nodes on the new ones formed an empty cluster with a longer log."""
    make_data_dir(tmp_path / "n1", commit=12, instance_id="one", formatted_at=1e9, known={2: "two", 3: "three"})
    for node in (2, 3):
        again = {"instance_id": f"{node} again", "formatted_at": 2e9, "known": met}
        make_data_dir(tmp_path / f"n{node}", node=node, entries=20, commit=20, **again)
    got = cli("recover -o json", *(str(tmp_path / name) for name in ("n1", "n2", "n3")))
    assert got.json["best"] == str(tmp_path / "n1")
    assert (got.json["voters_here"], got.json["quorum_here"]) == (["n1"], False)
    assert [d["state"] for d in got.json["directories"]] == ["whole", "reformatted", "reformatted"]
    remark = got.json["directories"][1]["remarks"][0]
    assert remark.startswith("reformatted: it was formatted again at 2033-05-18T03:33:20.000Z and has no data from")


@pytest.mark.parametrize(
    ("listen", "has_moved"), [("127.0.0.2:7001", True), ("127.0.0.1:7001", False), ("0.0.0.0:7001", False)]
)
def test_a_survivor_that_listens_elsewhere_may_have_moved(
    data_dir: Path, cli: Cli, listen: str, has_moved: bool
) -> None:
    """Its log may end before the change of its address. The commands would then stop a program on another machine."""
    (data_dir / "node.toml").write_text(f'[node]\nlisten = "{listen}"\n')
    done = cli("recover", str(data_dir))
    warning = f"n1 listens at {listen}, but the commands use 127.0.0.1:7001"
    assert (warning in done.err, done.out.startswith(f"# {warning}")) == (has_moved, has_moved)


def test_the_directories_of_embedded_nodes_get_no_plan(data_dir: Path, tmp_path: Path, cli: Cli) -> None:
    """Its commands work only for the daemon. The doctor does not recommend it either."""
    opened = DataDir.open(data_dir)
    opened.keep_machine(("Counter", 1, (7,)))
    opened.close()
    got = cli("recover", str(data_dir))
    assert (got.code, got.error, got.out) == (6, "E_MACHINE", "")
    assert "A LOST DIRECTORY" in got.err
    copy = shutil.copytree(data_dir, tmp_path / "copy")
    said = cli("doctor", "--data-dir", str(data_dir), "--data-dir", str(copy)).out
    assert ("raftctl recover" in said, "man raftnode-embedded" in said) == (False, True)


def test_a_deployed_cluster_is_recovered_with_one_command(data_dir: Path, cli: Cli) -> None:
    """The script would kill the services' processes, and start nodes outside of systemd."""
    (data_dir / "tls").mkdir()
    (data_dir / "tls" / "deployed-from").write_text("/my prod/cluster.toml")
    command = "raftctl deploy '/my prod/cluster.toml' --recover"
    assert cli("recover", str(data_dir), "-o", "json").json["commands"] == [command]
    assert [line for line in cli("recover", str(data_dir)).out.splitlines() if not line.startswith("#")] == [command]


@pytest.mark.parametrize(
    ("changes", "voters"), [((), (1, 2, 3)), ((20,), (1, 2, 3)), ((40,), (1, 2)), ((40, 50), (1,))]
)
def test_a_survivor_has_the_members_at_the_end_of_its_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, changes: tuple[int, ...], voters: tuple[int, ...]
) -> None:
    """The snapshot at entry 30 has three voters."""
    log = log_entries(60)
    for index, members in zip(changes, ([1, 2], [1]), strict=False):
        data = make_configuration(members).encode()
        log[index - 1] = LogEntry(log[index - 1].term, index, data, EntryKind.CONFIGURATION)
    monkeypatch.setattr("tests.raftctl.data_dirs.log_entries", lambda count: log)
    assert read_survivor(str(make_data_dir(tmp_path / "n1", entries=60, snapshot=30))).members.voters == voters
