"""Each finding of `doctor` has an alert, or a reason why not. The reference says which."""

import re
import time

import pytest
from msgspec.structs import replace

from raftctl.diagnosis.backups import find_failed_backups
from raftnode.config.values import rfc3339
from raftnode.findings import node_findings
from raftnode.metrics import NodeFigures, metrics_text
from raftnode.wire.client import Joining, QuotaStatus, TlsStatus
from raftnode.wire.details import BackupStatus, NodeDetails
from tests.monitoring.promtool import ALERTS, needs_promtool
from tests.monitoring.scraped import ScrapedCluster
from tests.monitoring.stages import check_stages
from tests.raftctl.facts import with_n2
from tests.support.paths import ROOT

EXEMPT = ("Findings about a data directory", "Findings about skipped checks")


def alert_column():
    """Return the column "Alert" by code. Another test checks that the page lists every code."""
    sections = (ROOT / "docs/reference/findings.md").read_text(encoding="utf-8").split("\n## ")
    text = "\n".join(section for section in sections if not section.startswith(EXEMPT))
    return dict(re.findall(r"^\| `(.+?)` \|[^|]*\| ?([^|\n]*)", text, re.MULTILINE))


COLUMN = alert_column()


def alerts_of(code):
    return re.findall(r"Raft[A-Z]\w*", COLUMN[code])


@pytest.mark.parametrize("code", COLUMN)
def test_a_code_has_a_known_alert_or_a_reason(code):
    assert alerts_of(code) or re.match(r"None: \w+ \w+", COLUMN[code])
    assert set(alerts_of(code)) <= set(ALERTS)


def in_days(days):
    return rfc3339(time.time() + days * 86400)


def quota(data=79, own=100, memory=200):
    return QuotaStatus(data, 1000, "n2", own, memory)


TLS = TlsStatus("required", in_days(15), authority_until=in_days(31), ending_certificates={"n2-gateway": in_days(1)})
DETAILS = NodeDetails(clock_ms=9000, scheduled_backup=BackupStatus(9), settings={"raft.election_timeout_max": '"60s"'})
"""A node that is just short of each finding."""

CASES = [
    ("backup.copy-failed", {}, {"scheduled_backup": BackupStatus(9, copy_failure="secret:bucket")}),
    ("backup.failed", {}, {"scheduled_backup": BackupStatus(0, "the disk is full")}),
    ("backup.overdue", {}, {"clock_ms": 9001}),
    ("cluster.forming", {"awaited_voters": ("n5",)}, {}),
    ("identity.twice", {"copies": {2: ["a", "b"]}}, {}),
    ("machine.inexact", {}, {"machine_warnings": ["a field is not kept"]}),
    ("member.joining", {"joining": Joining("refused", "")}, {}),
    ("quota.small-member", {"quota": quota(data=80)}, {}),
    ("quota.too-high", {"quota": quota(memory=199)}, {}),
    ("quota.nearly-full", {"quota": quota(data=800, memory=0)}, {}),
    ("reload.failed", {"reload_failures": ["invalid"]}, {}),
    ("settings.long-time", {}, {"settings": {"raft.election_timeout_max": '"61s"'}}),
    ("settings.long-time", {}, {"waiting_settings": {"raft.election_timeout_max": '"61s"'}}),
    ("settings.refused", {}, {"settings_problem": "invalid"}),
    ("settings.refused", {}, {"cluster_file_problem": "invalid"}),
    ("settings.waiting", {}, {"waiting_settings": {"tls.mode": '"required"'}}),
    ("settings.waiting", {}, {"waiting_settings": {"node.listen": '"10.9.9.9:1"'}}),
    ("tls.inherited", {"tls": TlsStatus("off", inherited=True)}, {}),
    ("authority.ends", {"tls": replace(TLS, authority_until=in_days(29))}, {}),
    ("client.certificate-ended", {"tls": replace(TLS, ending_certificates={"secret-gateway": in_days(-1)})}, {}),
    ("client.token-ends", {"tls": replace(TLS, ending_tokens={"a": in_days(15), "secret": in_days(13)})}, {}),
]
"""A code, and the fields of a node's status and details that cause it."""


@pytest.fixture(scope="module")
def status():
    return replace(ScrapedCluster(3).replica(1).status_with_health(), tls=TLS, quota=quota())


def test_each_code_in_the_metrics_has_a_case_that_sets_only_that_code(status):
    exported = node_findings(status, DETAILS).keys()
    assert exported <= {code for code, _, _ in CASES}
    for code, in_status, in_details in CASES:
        found = node_findings(replace(status, **in_status), replace(DETAILS, **in_details))
        assert found == {each: each == code for each in exported}


@pytest.mark.parametrize(
    ("backup", "expected"),
    [
        (BackupStatus(9), {}),
        (BackupStatus(8, "full"), {"backup.failed": "failed: full"}),
        (BackupStatus(8, "", "offline"), {"backup.overdue": "is overdue"}),
        (BackupStatus(9, "", "offline"), {"backup.copy-failed": "not copied: offline"}),
    ],
)
def test_doctor_describes_a_backup_with_the_code_of_the_metrics(backup, expected):
    found = list(find_failed_backups(with_n2(clock_ms=9000, scheduled_backup=backup)))
    assert [finding.code for finding in found] == list(expected)
    assert all(expected[finding.code] in str(finding) for finding in found)


def scrape(status, details):
    return b"".join(metrics_text([NodeFigures(status, details)])[0]).decode()


@needs_promtool
@pytest.mark.parametrize(("code", "in_status", "in_details"), CASES, ids=[case[0] for case in CASES])
def test_a_finding_fires_the_alert_of_its_row_until_it_is_mended(tmp_path, status, code, in_status, in_details):
    troubled = scrape(replace(status, **in_status), replace(DETAILS, **in_details))
    assert "secret" not in troubled
    check_stages(tmp_path, (troubled, [alerts_of(code)[0]]), (scrape(status, DETAILS), []))
