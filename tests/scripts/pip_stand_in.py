"""Plays pip without a network. What it writes depends on its arguments and its source, so that a test sees a change."""

import shutil
import sys
from pathlib import Path


def value_of(option: str) -> Path:
    return Path(sys.argv[sys.argv.index(option) + 1])


def write(path: Path, text: str = "") -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


if sys.argv[1] == "wheel":
    write(value_of("--wheel-dir") / "raftctl-1.whl", f"{len(list(Path(sys.argv[-1]).rglob('*.py')))} modules")
elif sys.argv[1] == "download":
    write(value_of("--dest") / "library-manylinux_2_28.whl", " ".join(w for w in sys.argv if "manylinux" in w))
    own, _, digest = value_of("--requirement").read_text().strip().partition(" --hash=sha256:")
    if not digest:
        sys.exit("a hash is missing")
    shutil.copy(own.partition("[")[0], value_of("--dest"))
elif sys.argv[1] == "install":
    for name in ("bin/raftctl", "share/doc/raftctl/a.sh", "share/man/man1/raftctl.1", "pip/a", "pip-1/a", "raftctl/a"):
        write(value_of("--target") / name)
