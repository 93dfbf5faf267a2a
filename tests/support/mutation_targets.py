"""Which modules are mutated, and which tests have to notice it. In the patterns, a star also stands for folders."""

from collections.abc import Sequence
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

from tests.support.parts import is_slow
from tests.support.paths import ROOT

LEFT_OUT = (
    # A mutant does not get into the processes of nodes and machines, except for those of patching.py.
    "raftctl/deploy/machine/report.py",
    *(f"tests/{package}/test_*_processes.py" for package in ("core", "storage", "daemon", "faults")),
    *(f"tests/{package}/*" for package in ("helm", "kubernetes")),
    # Too slow to run for each mutant.
    "tests/*/test_planted_*.py",
    "tests/core/test_exploration.py",
    "tests/core/test_simulator.py",
    "tests/deployment/test_day_processes.py",
    "tests/deployment/test_operators_processes.py",
    "tests/gateway/test_faults_processes.py",
    "tests/machine/test_*_model.py",
    "tests/replica/test_replica_hostile.py",
    "tests/simulation/test_simulation.py",
    "tests/storage/test_wal_crash.py",
    "tests/storage/test_wal_random.py",
)


@dataclass(frozen=True)
class Target:
    modules: Sequence[str]
    mutants: int
    """The size of the sample."""
    tests: Sequence[str] = ()
    """Empty: the tests that mirror the modules (mutation_mirror.py), within a time limit."""
    quick_tests: Sequence[str] = ()
    """More tests, of which only the files without real processes count."""

    def test_files(self) -> list[str]:
        quick = (path for path in files(self.quick_tests) if not is_slow(Path(path)))
        return sorted({*files(self.tests), *quick})


NODE_PACKAGES = ("core", "storage", "machine", "wire", "replica")
TARGETS = {
    "node": Target(
        modules=[
            *(f"raftnode/{package}/*" for package in NODE_PACKAGES),
            *(f"raftnode/daemon/network/{name}.py" for name in ("inbound", "connections", "outbound", "flow_control")),
            "raftnode/daemon/loop.py",
        ],
        tests=[*(f"tests/{package}/*test_*" for package in NODE_PACKAGES), "tests/daemon/test_*"],
        mutants=150,
    ),
    "gateway": Target(modules=["raftnode/gateway/*"], tests=["tests/gateway/test_*"], mutants=150),
    "deploy": Target(
        modules=["raftctl/deploy/*"], tests=["tests/deployment/test_*", "tests/raftctl/deploy/test_*"], mutants=100
    ),
    "replay": Target(
        modules=[
            "raftnode/storage/replay.py",
            "raftctl/exports/deletions.py",
            "raftctl/exports/deletion_search.py",
            *(f"raftctl/log/{name}.py" for name in ("batches", "moment", "reach", "replay")),
        ],
        tests=[
            "tests/storage/test_replay.py",
            "tests/raftctl/exports/test_kv_restore_random.py",
            "tests/raftctl/log/test_past_reading.py",
            *(f"tests/raftctl/*/test_{name}.py" for name in ("past", "log_stamps", "kv_restore", "kv_undo", "recover")),
        ],
        mutants=150,
    ),
    "members": Target(
        modules=[
            *(f"raftctl/{package}/*" for package in ("members", "local", "snapshots")),
            *(f"raftctl/commands/{group}/*" for group in ("member", "cluster")),
            "raftnode/replica/membership/*",
        ],
        tests=[f"tests/raftctl/{package}/test_*" for package in ("members", "local", "snapshots", "locks")],
        quick_tests=["tests/raftctl/*test_*", "tests/replica/*test_*"],
        mutants=200,
    ),
    "boot": Target(modules=["raftnode/daemon/boot/*", "raftnode/provisioning/*"], mutants=60),
    "pki": Target(modules=["raftctl/pki/*"], mutants=60),
}

EVERYTHING = Target(modules=["raftnode/*", "raftctl/*"], mutants=60)
"""The target of `--changed`."""


def files(patterns: Sequence[str]) -> list[str]:
    """Return the Python files that match, relative to the checkout."""
    folders = {pattern.partition("/")[0] for pattern in patterns}
    paths = (str(path.relative_to(ROOT)) for folder in folders for path in (ROOT / folder).rglob("*.py"))
    return sorted(path for path in paths if _matches(path, patterns) and not _matches(path, LEFT_OUT))


def _matches(path: str, patterns: Sequence[str]) -> bool:
    return any(fnmatch(path, pattern) for pattern in patterns)
