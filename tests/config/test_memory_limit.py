"""How much memory a node may use, and how it divides that."""

import os
import resource
import runpy
from pathlib import Path

import pytest

from raftnode.config.memory_budget import gateway_budget, memory_budget
from raftnode.config.memory_limit import memory_limit
from raftnode.config.settings import NodeSettings, SettingsError, parse_values
from tests.support.paths import ROOT

MIB = 1 << 20
MACHINE = os.sysconf("SC_PHYS_PAGES") * resource.getpagesize() // MIB * MIB
V1, V2 = "4:cpu,memory:/a/b\n3:pids:/other\n0::/\n", "0::/a/b\n"


@pytest.fixture(autouse=True)
def rlimits(monkeypatch: pytest.MonkeyPatch) -> dict[int, int]:
    limits: dict[int, int] = {}
    monkeypatch.setattr(resource, "getrlimit", lambda kind: (limits.get(kind, resource.RLIM_INFINITY),) * 2)
    return limits


@pytest.mark.parametrize(
    ("groups", "root", "files", "expected"),
    [
        (V2, "/", {"a/b/memory.max": "max", "other/memory.max": MIB}, MACHINE),
        (V2, "/", {"a/b/memory.max": 90 * MIB, "a/memory.max": "max"}, 90 * MIB),
        (V2, "/", {"a/b/memory.max": 90 * MIB, "a/memory.max": 80 * MIB}, 80 * MIB),
        (V2, "/", {"a/b/memory.max": 90 * MIB, "a/b/memory.high": 70 * MIB}, 70 * MIB),
        ("0::/\n", "/", {"memory.max": 90 * MIB}, 90 * MIB),
        (V2, "/other", {"memory.max": 90 * MIB}, MACHINE),
        (V1, "/", {"a/b/memory.limit_in_bytes": 2**63 - 4096, "other/memory.limit_in_bytes": MIB}, MACHINE),
        (V1, "/", {"a/memory.limit_in_bytes": 90 * MIB}, 90 * MIB),
        (V1, "/a/b", {"memory.limit_in_bytes": 90 * MIB}, 90 * MIB),
        (V1, "/a/b", {"memory.stat": f"rss 5\nhierarchical_memory_limit {80 * MIB}"}, 80 * MIB),
    ],
)
def test_the_lowest_limit_of_a_cgroup_and_its_parents_counts(
    tmp_path: Path, groups: str, root: str, files: dict[str, object], expected: int
) -> None:
    kind = "cgroup" if groups == V1 else "cgroup2"
    (tmp_path / "cgroup").write_text(groups)
    (tmp_path / "mountinfo").write_text(f"40 36 0:36 {root} {tmp_path}/a\\040mount rw shared:9 - {kind} {kind} rw\n")
    for name, text in files.items():
        path = tmp_path / "a mount" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{text}\n")
    assert memory_limit(tmp_path) == expected


def test_a_system_container_shows_its_limit_only_in_meminfo(tmp_path: Path) -> None:
    (tmp_path / "meminfo").write_text("MemTotal:         524288 kB\nMemFree:            1024 kB\n")
    assert memory_limit(tmp_path / "self") == 512 * MIB
    unit = (ROOT / "examples/clusters/systemd/raftnode.service").read_text()
    assert "BindReadOnlyPaths=-/proc/meminfo" in unit.splitlines(), "the service's own /proc shows the host's memory"


def test_an_rlimit_counts_without_the_reserved_address_space(tmp_path: Path, rlimits: dict[int, int]) -> None:
    assert memory_limit(tmp_path) == MACHINE
    (tmp_path / "status").write_text("VmSize:\t  102400 kB\nVmRSS:\t 30720 kB\nVmData:\t 40960 kB\n")
    rlimits[resource.RLIMIT_DATA] = 300 * MIB
    assert memory_limit(tmp_path) == 290 * MIB
    rlimits[resource.RLIMIT_AS] = 300 * MIB
    assert memory_limit(tmp_path) == 230 * MIB


@pytest.mark.parametrize(
    ("memory", "quota", "history"), [(1, 1, 1), (128, 8, 8), (256, 32, 16), (1024, 200, 64), (4096, 968, 64)]
)
def test_the_defaults_follow_the_memory(memory: int, quota: int, history: int) -> None:
    budget = memory_budget(NodeSettings(), memory * MIB)
    assert (budget.quota_bytes, budget.history_bytes) == (quota * MIB, history * MIB)


@pytest.mark.parametrize(
    ("memory", "expected"),
    [(64, (12, 2, 6, 24)), (256, (12, 8, 24, 64)), (1024, (32, 32, 96, 128)), (65536, (64, 64, 192, 128))],
)
def test_a_gateways_buffers_follow_the_memory(memory: int, expected: tuple[int, ...]) -> None:
    assert gateway_budget(memory * MIB) == tuple(size * MIB for size in expected)


def test_a_gateways_limits_are_those_of_its_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftnode.config.memory_limit.memory_limit", lambda: 256 * MIB)
    limits = runpy.run_path(str(ROOT / "raftnode/gateway/limits.py"))
    names = ("HELD", "UNSENT_MEDIUM", "UNSENT_LARGE", "RESPONSE")
    assert tuple(limits[f"{name}_BYTES_MAX"] for name in names) == gateway_budget(256 * MIB)


def test_settings_replace_the_defaults() -> None:
    def budget(**limits: object) -> tuple[int, int]:
        settings = NodeSettings.from_values(Path(), parse_values(Path(), {"limits": limits}))
        found = memory_budget(settings, 1024 * MIB)
        return found.quota_bytes // MIB, found.history_bytes // MIB

    assert budget(quota_bytes="2GiB", history_bytes="auto") == (2048, 64)
    assert budget(quota_bytes="auto", history_bytes="128MiB") == (168, 128)
    for wrong in (0, 500, "1GB", "", True):
        with pytest.raises(SettingsError):
            budget(quota_bytes=wrong)
