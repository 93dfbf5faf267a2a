"""Several copies of a directory, on the machines of loopback.py."""

import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.deploy import machines
from raftctl.deploy.machines import LockedOut, Machines, operator
from raftctl.deploy.state import Placement
from raftctl.pki.certificates import make_authority
from tests.deployment.loopback import FIRST, Loopback

N1 = Placement("n1", "127.0.0.1:1")
HOLDER = f"""
from raftctl.deploy.machines import Machines, Placement
machines = Machines("", 600)
with machines.locking():
    print(machines.reports([{N1!r}])[1], flush=True)
    input()
"""
SETTINGS = '# ours\r\n[log]\r\nlevel = "warn"\r\n'


def files(directory: str | Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in Path(directory).rglob("*") if path.is_file()}


def test_a_second_run_is_refused_until_the_first_is_killed(site: Loopback) -> None:
    site.write_file(1)
    with subprocess.Popen([sys.executable, "-c", HOLDER], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as first:
        assert first.stdout.readline() == b"{}\n"
        assert operator() in site.deploy(f"--package {FIRST}", 8)["why"]
        assert os.listdir("prod") == ["cluster.toml"]
        site.deploy(f"--package {FIRST} --dry-run")
        first.kill()
    site.await_unlocked(1)


def test_a_silent_run_loses_its_lock_and_its_steps(site: Loopback, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its connection stays open, as when a laptop is closed."""
    monkeypatch.setattr(machines, "SILENCE_S", 0.1)
    silent = Machines("", 600)
    with silent.locking():
        assert silent.reports([N1])[1] == {}
        site.await_unlocked(1)
        with pytest.raises(LockedOut):
            silent.each([N1], lambda place: silent.run(place, {}, "stop"))


def test_a_stale_copy_is_refused_until_it_catches_up(site: Loopback) -> None:
    site.form(1)
    shutil.copytree("prod", "copy")
    Path("prod/node.toml").write_text(SETTINGS, encoding="utf-8-sig")
    site.raftctl("tls renew n1 -f prod/cluster.toml")
    site.deploy()
    Path("copy/node.n1.toml").write_text("# an edit")

    before = files("copy"), files(site.data(1) / "tls")
    for line in ("deploy", "tls token ci --role reader --install -f", "tls init --rotate trust --install -f"):
        error = site.raftctl(f"{line} copy/cluster.toml", 8)
        assert (error["code"], operator() in error["why"]) == ("E_STALE", True)
    assert site.deploy("--adopt 127.0.0.1 --dry-run", directory="copy")["would_change"]
    shutil.copytree("copy/pki", "only-pki")
    site.raftctl("tls node n1 --install --pki only-pki", 7)
    assert (files("copy"), files(site.data(1) / "tls")) == before

    site.follow(error["next"])
    assert files(site.data(1) / "tls") == before[1]
    for name in ("node.toml", "pki/n1/node.key"):
        assert Path("copy", name).read_bytes() == Path("prod", name).read_bytes()
    assert [path.read_text() for path in Path("copy").rglob("node.n1.toml") if "deployed" in path.parts] == [
        "# an edit"
    ]
    assert not Path("copy/node.n1.toml").exists()


@pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")
def test_a_clone_needs_only_the_key_of_the_ca(site: Loopback) -> None:
    """It fetches the certificates and the package, and revokes a dead node whose directory it has never had."""
    site.form(1, learner=2)
    subprocess.run(
        "git init -q && git add . && git checkout-index -a --prefix ../clone/", shell=True, cwd="prod", check=True
    )
    assert not any(b"PRIVATE KEY" in data or "packages" in path.parts for path, data in files("clone").items())
    shutil.copy("prod/pki/ca.key", "clone/pki")
    site.power_off(2)
    site.write_file(1, learner=3, directory="clone")
    site.deploy(f"--remove n2 --yes --package {site.package('0.14.0+2')}", directory="clone")
    assert site.installed(3) == [FIRST]
    assert (site.data(1) / "tls/node.crt").read_text() == Path("prod/pki/n1/node.crt").read_text()
    site.raftctl("status --credentials prod/pki/n2", 9)


@pytest.mark.long
def test_a_lost_directory_is_adopted_while_its_clients_keep_working(site: Loopback) -> None:
    site.form(1)
    site.raftctl("tls client billing --role writer --prefix b/ -f prod/cluster.toml")
    site.deploy()
    process, text = site.process(1), Path("prod/cluster.toml").read_text()
    shutil.move("prod/pki/billing", "billing")
    shutil.rmtree("prod")

    site.deploy("--adopt 127.0.0.1", 2, "new")
    assert files("new") == {}
    foreign = make_authority("another").key
    Path("new/pki").mkdir(parents=True)
    Path("new/pki/ca.key").write_bytes(foreign)
    notes = site.deploy("--adopt 127.0.0.1 --yes", directory="new")["notes"]
    assert foreign in files("new/deployed").values(), "this may be the only copy of another CA's key"
    assert Path("new/cluster.toml").read_text() == text
    assert not site.deploy(directory="new")["changed"]
    site.raftctl("kv put b/ old --credentials billing")
    site.raftctl("kv put b/ context")
    key = Path("new/pki/ca.key").read_bytes().splitlines()[1]
    assert not any(key in data for data in files(site.data(1) / "tls").values())

    client, renew, forget = (note for note in notes if "raftctl tls" in note)
    site.follow(renew)
    assert "billing" in site.follow(forget, 6)["why"]
    site.follow(client)
    site.follow(forget)
    site.raftctl("kv put b/ new --credentials new/pki/billing")
    site.raftctl("kv put outside/ new --credentials new/pki/billing", 9)
    assert (site.deploy(directory="new")["notes"], site.process(1)) == ([], process)


def test_machines_without_a_record_are_taken_over_or_adopted(site: Loopback) -> None:
    """The state and the machine are as version 0.4.0 left them."""
    site.write_file(1)
    Path("prod/node.toml").write_text(SETTINGS)
    site.form(1)
    site.raftctl("tls revoke 0123456789 --unknown --offline -f prod/cluster.toml")
    site.deploy()
    process, state = site.process(1), Path("prod/deployed/state.json")
    state.write_text(json.dumps({key: json.loads(state.read_text())[key] for key in ("cluster_id", "members")}))
    for record in site.root(1).glob("var/lib/**/deployment.json"):
        record.unlink()

    shutil.copytree("prod", "staging", ignore=shutil.ignore_patterns("pki"))
    site.write_file(2, directory="staging", name="staging")
    site.raftctl("snapshot save backup.snap")
    assert site.deploy("--restore backup.snap --yes", 8, "staging")["code"] == "E_WRONG_CLUSTER"
    site.deploy("--adopt 127.0.0.1 --yes", 8, "staging")

    shutil.copytree("prod", "copy", ignore=shutil.ignore_patterns("access.toml", "node.toml"))
    site.follow(site.deploy(code=8, directory="copy")["next"])
    assert "warn" in Path("copy/node.toml").read_text()
    for options, directory in (("--dry-run", "copy"), ("", "prod")):
        assert [step["action"] for step in site.deploy(options, directory=directory)["steps"]] == ["record"]
    assert site.process(1) == process


def test_the_options_of_the_gateways_reach_the_machines_and_the_colleagues(site: Loopback) -> None:
    variables = site.root(1) / "etc/default/raftnode-gateway"
    variables.parent.mkdir(parents=True)
    variables.write_text("OPTIONS=--no-tls")
    site.write_file(1)
    for limit in (200, 512):
        Path("prod/gateway.toml").write_text(f"max_txn_ops = {limit}\n", "utf-8-sig", newline="\r\n")
        site.deploy(f"--package {FIRST} --gateway")
    assert shlex.split(variables.read_text()) == [
        "OPTIONS=--no-tls",
        f"NODE=127.0.0.1:{site.port}",
        "DEPLOYED_OPTIONS=--etcd-version=3.5.30 --max-txn-ops=512 --max-request-bytes=3145728",
    ]
    shutil.copytree("prod/pki", "colleague/pki")
    site.deploy("--adopt 127.0.0.1 --yes", directory="colleague")
    assert Path("colleague/gateway.toml").read_bytes() == Path("prod/gateway.toml").read_bytes()
