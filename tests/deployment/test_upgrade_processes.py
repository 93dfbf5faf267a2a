"""`raftctl deploy --upgrade`, `--restart` and `--retire` on the machines of loopback.py."""

import os
import shutil
from pathlib import Path

import pytest

from raftctl.deploy import probation
from raftctl.deploy.runner import Runner
from raftctl.deploy.steps import DeployStep, Do
from tests.deployment.loopback import FIRST, Loopback

EXITS_AFTER_ITS_START = """exec "$PYTHON" -c 'import os, socket
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", "\\0" + os.environ["NOTIFY_SOCKET"][1:])'"""


@pytest.fixture(autouse=True)
def _no_probation(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(probation, "STEADY_MS", 0)


def test_a_faulty_package_reaches_one_machine_and_is_taken_back(site: Loopback) -> None:
    """The directory has no copy of the former package."""
    numbers = (1, 2, 3)
    site.form(*numbers)
    shutil.rmtree("prod/deployed/packages")
    before = set(map(site.process, numbers))
    faulty = site.package("0.14.0+2", EXITS_AFTER_ITS_START)
    site.deploy(f"--upgrade --package {faulty}", 7)
    assert sorted(map(site.installed, numbers)) == [[FIRST], [FIRST], [FIRST, faulty, FIRST]]
    assert all(map(site.process, numbers))
    assert len(before.intersection(map(site.process, numbers))) == 2

    good = site.package("0.14.0+3")
    site.deploy(f"--upgrade --package {good}")
    assert before.isdisjoint(map(site.process, numbers))
    assert sorted(os.listdir("prod/deployed/packages")) == [FIRST, good]
    assert not site.deploy(f"--upgrade --package {good}")["changed"]


def test_only_a_package_that_needs_python_3_15_is_refused_without_it(site: Loopback) -> None:
    """The upgrade would otherwise stop halfway. A learner's machine counts too."""
    numbers, new = (1, 2, 3), site.package("0.15.0+1")
    site.form(1, 2, learner=3)
    site.install_python(2)
    upgrade, before = f"--upgrade --restart --yes --package {new}", list(map(site.process, numbers))
    for options in ("", "--dry-run"):
        assert site.deploy(f"{upgrade} {options}", 6)["error"].endswith("3.15 on n1 (127.0.0.1), n3 (127.0.0.3)")
    assert (list(map(site.installed, numbers)), list(map(site.process, numbers))) == ([[FIRST]] * 3, before)
    site.install_python(1, 3)
    site.deploy(upgrade)

    site.write_file(1, 2, 4, learner=3)
    assert site.deploy(code=6)["error"].endswith("3.15 on n4 (127.0.0.4)")
    site.write_file(1, 2, learner=3)
    for number in numbers:
        (site.root(number) / "usr/local/bin/python3.15").unlink()
    site.deploy(f"--upgrade --restart --yes --package {FIRST}")
    assert list(map(site.installed, numbers)) == [[FIRST, new, FIRST]] * 3


def test_an_old_cluster_is_upgraded_with_a_stop(site: Loopback) -> None:
    """Only the machines' packages claim the old release. A faulty package must not bring that release back."""
    numbers, old = (1, 2, 3), "0.11.0+1"
    site.form(*numbers)
    site.raftctl("kv put a b")
    for path in (Path("prod/deployed/state.json"), *(site.root(n) / "usr/local/lib/raftctl/VERSION" for n in numbers)):
        path.write_text(path.read_text().replace(FIRST, old))
    Path("prod/deployed/packages", FIRST).rename(Path("prod/deployed/packages", old))
    before, good = set(map(site.process, numbers)), site.package("0.15.0+1")
    for options in ("", "--dry-run", "--recover --yes", f"--upgrade --package {good}"):
        assert site.deploy(options, 2)["code"] == "E_VERSION"
    assert site.raftctl("tls node n1 -f prod/cluster.toml --install", 2)["code"] == "E_VERSION"
    assert "--retire" not in site.deploy(f"--package {site.package(old)}", 2)["next"]
    assert set(map(site.process, numbers)) == before

    advice = site.deploy(code=2)["next"]
    assert advice.index("install Python 3.15 on n1, n2 and n3") < advice.index("--retire")
    site.install_python(*numbers)
    assert "Python" not in site.deploy(code=2)["next"]

    site.deploy("--retire --yes")
    faulty = site.package("0.15.0+0", f'[ "$RAFT_ROOT" != {site.root(2)} ] || exit 1')
    assert "go back" not in site.deploy(f"--restart --upgrade --package {faulty}", 7)["why"]
    assert list(map(site.installed, numbers)) == [[FIRST, faulty], [FIRST, faulty], [FIRST]]
    site.follow(site.deploy(f"--package {good}", 2)["next"])
    assert [site.installed(number)[-1] for number in numbers] == [good] * 3
    assert site.raftctl("kv get a")["value"] == "b"


def test_a_setting_that_needs_a_restart_stays_in_the_plan_until_then(site: Loopback) -> None:
    """A dry run changes no record."""
    site.form(1)
    Path("prod/targets.json").unlink()
    Path("prod/node.toml").write_text('[storage]\nsegment_bytes = "1MiB"\n')
    assert site.deploy("--dry-run", 6)["would_change"]
    assert not Path("prod/targets.json").exists()
    site.deploy(code=7)
    assert "1MiB" in (site.data(1) / "node.toml").read_text()
    assert site.deploy(code=7)["left"]
    assert site.deploy("--restart --yes")["steps"]
    assert not site.deploy()["changed"]


def test_a_cluster_that_has_started_is_not_formed_again(site: Loopback, monkeypatch: pytest.MonkeyPatch) -> None:
    """Once a node has run, lost data must not lead to a new, empty cluster."""
    take = Runner.take

    def interrupt(self: Runner, step: DeployStep) -> None:
        if step.action is Do.AWAIT_LEADER:
            raise KeyboardInterrupt
        take(self, step)

    site.write_file(1)
    with monkeypatch.context() as patch:
        patch.setattr(Runner, "take", interrupt)
        site.deploy(f"--package {FIRST}", 130)
    site.wipe(1)
    assert site.deploy(f"--package {FIRST}", 6)["code"] == "E_LOST_DATA"


def test_the_life_of_a_single_node(site: Loopback) -> None:
    site.form(1)
    site.raftctl("kv put a b --ttl 1h")
    settings = (site.data(1) / "node.toml").read_text()
    Path("prod/node.toml").write_text("[raft]\npriority = 0.5\n")
    upgrade = f"--upgrade --restart --package {site.package('0.14.0+2', 'exit 1')}"
    site.deploy(upgrade, 2)
    site.deploy(f"{upgrade} --yes", 7)
    assert (site.data(1) / "node.toml").read_text() == settings
    site.raftctl("kv get a")

    site.deploy("--retire", 2)
    site.deploy("--retire --yes")
    site.power_off(1)
    site.boot(1)
    site.deploy(code=6)
    site.deploy(f"--restart --upgrade --package {site.package('0.13.0+1')}", 2)
    site.deploy(f"--restart --upgrade --package {site.package('0.14.0+3+py3.1')}", 2)
    assert (site.process(1), site.installed(1)) == (0, [FIRST, "0.14.0+2", FIRST])
    site.deploy("--restart")
    site.raftctl("kv get a")

    shutil.rmtree("prod/deployed/packages")
    shutil.rmtree(site.root(1) / "usr/local/lib/raftctl/source")
    site.write_file(1, 2)
    assert FIRST in site.deploy("--package 0.14.0+2", 6)["error"]
