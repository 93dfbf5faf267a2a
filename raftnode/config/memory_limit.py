"""Finds how much memory this process may use: the least that its machine, its cgroups and its rlimits allow."""

import os
import re
import resource
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Final

_MIB: Final = 1 << 20

_LIMIT_FILES: Final = {"cgroup": ("memory.limit_in_bytes",), "cgroup2": ("memory.max", "memory.high")}
"""By the type of the file system. Above memory.high, the kernel slows a process down until it is useless."""


def memory_limit(process: Path = Path("/proc/self")) -> int:
    """Return the limit in bytes, rounded down to whole MiB. Swap does not count."""
    machine = os.sysconf("SC_PHYS_PAGES") * resource.getpagesize()
    # A system container hides its cgroup's limit, and shows it here instead.
    shown = [int(kib) << 10 for kib in re.findall(r"MemTotal:\s+([1-9]\d*) kB", _read(process.parent / "meminfo"))]
    return max(min([machine, *shown, *_cgroup_limits(process), *_rlimits(process)]) // _MIB, 1) * _MIB


def _rlimits(process: Path) -> Iterator[int]:
    """Yield the limits of `ulimit -v` and `-d`, less the address space that is reserved but unused, such as stacks."""
    sizes = {name: int(kib) << 10 for name, kib in re.findall(r"(Vm\w+):\s+(\d+) kB", _read(process / "status"))}
    for kind, name in ((resource.RLIMIT_AS, "VmSize"), (resource.RLIMIT_DATA, "VmData")):
        if (limit := resource.getrlimit(kind)[0]) != resource.RLIM_INFINITY:
            yield limit - max(sizes.get(name, 0) - sizes.get("VmRSS", 0), 0)


def _cgroup_limits(process: Path) -> Iterator[int]:
    for kind, directory in _cgroup_directories(process):
        texts = [_read(directory / name).strip() for name in _LIMIT_FILES[kind]]
        # Version 1 also reports the limits of the parents that a container cannot see.
        texts += re.findall(r"hierarchical_memory_limit (\d+)", _read(directory / "memory.stat"))
        yield from (int(text) for text in texts if text.isdecimal())


def _cgroup_directories(process: Path) -> Iterator[tuple[str, Path]]:
    """Yield the directories of the process's memory cgroup and of its parents, each with its type of file system."""
    groups = {
        "cgroup" if controllers else "cgroup2": PurePosixPath(path)
        for controllers, path in re.findall(r"(?m)^\d+:([^:]*):(.*)$", _read(process / "cgroup"))
        if not controllers or "memory" in controllers.split(",")
    }
    for root, mount, kind in re.findall(r"(?m)^(?:\S+ ){3}(\S+) (\S+) .* - (cgroup2?) ", _read(process / "mountinfo")):
        if kind in groups and groups[kind].is_relative_to(_unescape(root)):
            own = groups[kind].relative_to(_unescape(root))
            yield from ((kind, Path(_unescape(mount), group)) for group in (own, *own.parents))


def _unescape(path: str) -> str:
    """Return a path of mountinfo, where a space or a backslash is an octal escape."""
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), path)


def _read(path: Path) -> str:
    """Return a file of the kernel; empty if this system lacks or hides it."""
    try:
        return os.fsdecode(path.read_bytes())
    except OSError:
        return ""
