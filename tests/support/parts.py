"""Which test file belongs to which part of a run. `tests/run` gives the name of a part to pytest's `--part`."""

from pathlib import Path

SLOW = (
    *("*_processes.py", "test_installed*.py", "test_dependencies.py"),
    *("test_planted_*.py", "test_linearizability.py", "test_readers.py", "test_load.py"),
    "simulation/client/test_table_*.py",
)
"""The files with tests of real programs or of the tests themselves: they take as long as all others together."""

REAL_STARTS = (
    *("test_start_*", "test_imports_*", "test_preload_*", "test_up_and_down_*", "test_pytest_plugin_*"),
    *("test_ctrl_c_*", "test_reload_*", "test_process_tree_*", "test_build_*"),
    *("test_python_processes.py", "test_python_builds_*", "test_day_*", "helm/*", "containers/*"),
    *("benchmarks/test_terminal_*", "test_hour_*", "kubernetes/*"),
)
"""These files start real programs, because they test starts, signals, forks or packages, or measure time."""

DEEP_PARTS = {
    "hour": ("test_hour_processes.py",),
    "machines": ("deployment/test_day_processes.py",),
    "helm": ("helm/*",),
    "operators": ("deployment/test_operators_processes.py",),
    "scripts": ("scripts/test_failures_processes.py",),
    "simulation": ("simulation/test_simulation.py", "simulation/test_mixed.py", "simulation/client/*"),
    "scenarios": ("simulation/*",),
    "planted": ("test_planted_*.py",),
    "releases": ("test_installed*.py", "test_dependencies.py"),
    "faults": ("faults/*", "test_faults_processes.py"),
    "processes": SLOW,
    "unit": ("*",),
}
"""A file belongs to the first part that matches it, so the deep run has each file once."""

PARTS = ("quick", "slow", *DEEP_PARTS)


def is_slow(file: Path) -> bool:
    return any(map(file.match, SLOW))


def may_fork(file: Path) -> bool:
    return file.match("*_processes.py") and not any(map(file.match, REAL_STARTS))


def parts_of(file: Path) -> tuple[str, str]:
    """Return a file's part in CI, and its part in the deep run."""
    deep = next(part for part, patterns in DEEP_PARTS.items() if any(map(file.match, patterns)))
    return "slow" if is_slow(file) else "quick", deep
