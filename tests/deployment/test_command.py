"""`raftctl deploy` with machines that only report, and the files in its directory."""

import dataclasses
import json
import shutil
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftctl.cli.context import CommandContext
from raftctl.deploy import certificates, forwards
from raftctl.deploy.locks import only_run
from raftctl.deploy.machines import Machines
from raftctl.deploy.ports import Port
from raftctl.deploy.records import update_records
from raftctl.deploy.session import DeploySession
from raftctl.deploy.settings import changed_keys, wanted_settings
from raftctl.deploy.site import run_quietly
from raftctl.deploy.ssh import MachineError
from raftctl.deploy.state import Founding, Placement, State, save_state
from raftctl.local.contexts import EndpointSource, changing_contexts, config_path, load_contexts
from raftctl.main import run
from raftctl.pki import open_pki
from raftctl.pki.rules import DAY_S, is_due, lifetime_days
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import RefusedError
from raftnode.config.cluster_file import ClusterFile
from raftnode.wire.gateway import gateway_identity
from tests.deployment.world import EMPTY, World, node

FILE = Path("cluster.toml")
NODE = '[[node]]\nid = {0}  # rack {0}\nname = "n{0}"\naddress = "m{0}:7001"\n'
TEXT = '[cluster]\nname = "prod"\n' + "".join(map(NODE.format, (1, 2, 3)))


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def answer(_self: Machines, _place: Placement, _files: object, step: str, *_words: str) -> bytes:
        if step != "report":
            raise MachineError("the disk is full")
        return msgspec.json.encode(EMPTY)

    monkeypatch.setattr(Machines, "run", answer)
    monkeypatch.setattr(Machines, "_run_and_lock", answer)
    monkeypatch.setattr(forwards, "probe_from_here", lambda _address: Port.OPEN)
    monkeypatch.setenv("RAFTCTL_CONFIG", str(tmp_path / "contexts.toml"))
    monkeypatch.chdir(tmp_path)
    FILE.write_text(TEXT, encoding="utf-8-sig", newline="\r\n")
    Path("wheels").mkdir()
    Path("wheels/VERSION").write_text("1 3.11 x86_64\n")


def deploy(capsys: pytest.CaptureFixture[str], options: str, code: int) -> Any:
    capsys.readouterr()
    assert run(["deploy", str(FILE), "--package", "wheels", "-o", "json", *options.split()]) == code
    out, err = capsys.readouterr()
    return json.loads(err if code else out)


def test_a_dry_run_shows_the_steps_and_writes_nothing(capsys: pytest.CaptureFixture[str]) -> None:
    before = set(Path().iterdir())
    result = deploy(capsys, "--dry-run", 0)
    assert (result["changed"], result["would_change"]) == (False, True)
    assert (result["steps"][0]["action"], result["steps"][0]["nodes"]) == ("install", ["n1", "n2", "n3"])
    assert set(Path().iterdir()) == before


def test_a_failed_step_does_not_claim_that_nothing_was_changed(capsys: pytest.CaptureFixture[str]) -> None:
    assert deploy(capsys, "", 7)["code"] == "E_MACHINE_FAILED"


def test_the_context_of_an_earlier_deployment_prevents_an_empty_twin(capsys: pytest.CaptureFixture[str]) -> None:
    Path("pki/admin").mkdir(parents=True)
    with changing_contexts(config_path(), dry_run=False) as contexts:
        contexts.saved["prod"] = EndpointSource(("m1:7001",), "first", str(Path("pki/admin").absolute()))
    assert deploy(capsys, "", 6)["code"] == "E_LOST_DATA"


def test_a_recovery_does_not_take_over_an_interrupted_restore(capsys: pytest.CaptureFixture[str]) -> None:
    """The restore may have set the best directory aside already."""
    save_state(FILE, State(founding=Founding("new", "the SHA-256 of a backup", "voters")))
    assert deploy(capsys, "--recover --dry-run", 6)["code"] == "E_RESTORING"


def test_the_advice_of_an_inner_command_is_passed_on(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It already has its options. Adding them again made a refusal of `member can-stop` an internal error."""

    def refuse(*_: object) -> None:
        raise RefusedError("no", "because", advise("see why", "status"))

    monkeypatch.setattr(CommandContext, "cluster", refuse)
    monkeypatch.setattr(DeploySession, "run", lambda _: run_quietly("member can-stop", "n1", "-e", "127.0.0.1:7001"))
    assert deploy(capsys, "", 6)["next"].endswith("raftctl -e 127.0.0.1:7001 status")


@pytest.mark.parametrize(
    "line", ["max_txn_ops = 513", "max-txn-ops = 5", 'etcd_version = "3.5.1\'/"', "[gateway]", "="]
)
def test_wrong_options_of_the_gateways_are_refused(capsys: pytest.CaptureFixture[str], line: str) -> None:
    Path("gateway.toml").write_text(line)
    assert deploy(capsys, "", 2)["code"] == "E_SETTINGS"


def test_two_deployments_do_not_run_at_once(capsys: pytest.CaptureFixture[str]) -> None:
    with only_run(FILE):
        assert deploy(capsys, "", 8)["code"] == "E_CONFLICT"


@pytest.mark.parametrize(
    ("name", "text", "options", "code"),
    [
        ("node.toml", "[raft]\nprioriy = 1", "", 2),
        ("node.n2.toml", '[raft]\nheartbeat_interval = "5s"', "", 2),
        ("node.toml", '[tls]\nmode = "off"', "", 2),
        ("cluster.toml", TEXT + "rack = 3", "", 2),
        ("deployed/state.json", "{", "", 2),
        ("a.snap", "no snapshot", "--restore a.snap --yes", 3),
        ("a.snap", "", "--restore a.snap --recover", 2),
        ("a.snap", "", "--again", 2),
        ("a.snap", "", "--restart --no-restart", 2),
        ("a.snap", "", "--retire --upgrade", 2),
        ("a.snap", "", "--retire --yes", 3),
        ("a.snap", "", "--stop m1 --adopt m1", 2),
        ("a.snap", "", "--adopt m1:7001", 2),
        ("a.snap", "", "--adopt=", 2),
        ("a.snap", "", "--adopt m1", 3),
        ("deployed/state.json", '{"name": "staging"}', "", 8),
    ],
)
def test_bad_input_changes_nothing(
    capsys: pytest.CaptureFixture[str], name: str, text: str, options: str, code: int
) -> None:
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_text(text)
    before = set(Path().rglob("*"))
    deploy(capsys, options, code)
    assert set(Path().rglob("*")) == before


def test_a_node_gets_the_common_settings_and_its_own() -> None:
    place = Placement("n1", "[fd00::1]:7001")
    assert wanted_settings(Path(), place) is None
    common = '[http]\nlisten = "{host}:9701"\n[raft]\npriority = 1\npre_vote = true\n'
    Path("node.toml").write_text(common, encoding="utf-8-sig", newline="\r\n")
    Path("node.n1.toml").write_text("[raft]\npriority = 0.5\n")
    wanted = wanted_settings(Path(), place)
    assert wanted.values == {"http.listen": "[fd00::1]:9701", "raft.priority": 0.5, "raft.pre_vote": True}
    assert changed_keys(wanted, wanted.text) == set()
    assert changed_keys(wanted, '[log]\nlevel = "debug"') == {"http.listen", "raft.priority", "log.level"}


@pytest.mark.parametrize(("days", "due_after"), [(365, 335), (14, 9.3)])
def test_a_renewal_keeps_the_hosts_and_the_lifetime(days: int, due_after: float) -> None:
    pki, file = open_pki("pki"), ClusterFile.load(FILE)
    certificates.issue(pki, file, ["admin", "n1"])
    old = pki.issue(gateway_identity("prod", "n1"), days, pki.signer, "etcd.example.org")
    times = [old.not_before + (due_after + offset) * DAY_S for offset in (-0.2, 0.2)]
    assert [is_due(old, pki.authorities, now) for now in times] == [False, True]
    assert not any(found.is_due for found in certificates.issued_files(pki).values())
    certificates.issue(pki, file, ["n1-gateway"])
    assert lifetime_days(pki.current["n1-gateway"]) == days
    assert set(pki.hosts_of("n1-gateway")) == {"m1", "etcd.example.org"}
    assert len(certificates.issued_files(pki)["n1-gateway"].valid_serials) == 2


def test_a_node_can_be_revoked_without_its_directory() -> None:
    certificates.issue(pki := open_pki("pki"), ClusterFile.load(FILE), ["admin", "n1"])
    serial = pki.current["n1"].serial
    shutil.rmtree("pki/n1")
    assert certificates.issued_files(open_pki("pki"))["n1"].valid_serials == (serial,)


def test_the_records_follow_the_members() -> None:
    """n3 has got the id that the file has for n4. A machine that is off stays a target."""
    world = World()
    world.deploy()
    world.members["n3"] = dataclasses.replace(node(3), id=4)
    world.change("m3", settings='[http]\nlisten = "0.0.0.0:9701"')
    FILE.write_text(TEXT + NODE.format(4), encoding="utf-8-sig", newline="\r\n")
    assert len(update_records(dataclasses.replace(world.facts(), file=ClusterFile.load(FILE)), dry_run=False)) == 4
    file = ClusterFile.load(FILE)
    assert (file.given_id, [one.id for one in file.nodes]) == (world.state.cluster_id, [1, 2, 4, 5])
    assert b"id = 4  # rack 3\r\n" in FILE.read_bytes()
    assert load_contexts(config_path()).saved["prod"][:2] == (("m1:7001", "m2:7001", "m3:7001"), file.id)
    assert json.loads(Path("targets.json").read_text())[0]["targets"] == ["m3:9701"]
    world.off.add("m3")
    assert update_records(dataclasses.replace(world.facts(), file=file), dry_run=True) == ()
