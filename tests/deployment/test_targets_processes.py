"""`raftctl deploy` says when Prometheus needs the new targets.json."""

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftctl.deploy import runner
from raftctl.main import run
from raftnode.cli_common.errors import RefusedError
from raftnode.testing.nodes import reserved_ports
from tests.deployment.loopback import FIRST, Loopback

TARGETS = Path("prod/targets.json")
ADVICE = "prod/targets.json has changed; if you use Prometheus, copy the file there again"


@pytest.fixture
def scraped(site: Loopback) -> Iterator[Loopback]:
    """One node that serves metrics. Its first deployment gives no advice."""
    with reserved_ports(1) as (port,):
        site.write_file(1)
        Path("prod/node.toml").write_text(f'[http]\nlisten = "{{host}}:{port}"\n')
        assert ADVICE not in site.deploy(f"--package {FIRST}")["notes"]
        yield site


def test_only_a_run_that_changes_the_targets_says_so(scraped: Loopback, capsys: pytest.CaptureFixture[str]) -> None:
    scraped.write_file(1, learner=2)
    assert ADVICE not in scraped.deploy("--dry-run")["notes"]
    assert run(["deploy", "prod/cluster.toml"]) == 0
    assert capsys.readouterr().err.splitlines()[-1] == ADVICE
    Path("prod/.gitignore").unlink()
    assert ADVICE not in scraped.deploy()["notes"]
    TARGETS.write_text("stale")
    assert ADVICE in scraped.deploy("--adopt 127.0.0.1")["notes"]
    Path("prod/node.toml").write_text("")
    assert ADVICE in scraped.deploy()["notes"]
    TARGETS.unlink()
    assert ADVICE not in scraped.deploy()["notes"], "there is no node to scrape"


def test_a_restore_without_the_file_is_not_a_first_deployment(scraped: Loopback) -> None:
    scraped.raftctl("snapshot save backup.snap")
    TARGETS.unlink()
    assert ADVICE in scraped.deploy("--restore backup.snap --yes")["notes"]


def test_a_run_that_fails_after_the_write_says_so(scraped: Loopback, monkeypatch: pytest.MonkeyPatch) -> None:
    """The next run would find the file unchanged."""
    for error, code in ((RefusedError("no", "because", "retry"), 7), (OSError("full"), 7), (KeyboardInterrupt, 130)):
        TARGETS.unlink()
        monkeypatch.setattr(runner, "settled", Mock(side_effect=error))
        assert scraped.deploy(code=code)["why"].count(ADVICE) == 1
