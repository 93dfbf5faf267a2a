"""Record what programs can use of a release: python -m tests.compatibility.record VERSION [CHECKOUT]

CHECKOUT is a clone with the release checked out, and installed in its .venv; without it, this one is recorded. The
former release keeps only its stored data. Its programs.py moves to the new folder: add what is new in the release.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from tests.compatibility import stored, tables
from tests.compatibility.releases import FILE, HERE, LAST

TESTS = ("tests/raftctl", "tests/compatibility/test_rare_tables.py")


def output_of(python: Path, checkout: Path, script: str, *arguments: str) -> bytes:
    """Run a script of this folder with the packages of a checkout, and return what it prints."""
    environment = os.environ | {"PYTHONPATH": str(checkout)}
    return subprocess.check_output([python, HERE / script, *arguments], env=environment)


def interface_of(python: Path, checkout: Path, further_names: Iterable[str] = ()) -> dict[str, Any]:
    """Return the interface of the release in this directory."""
    found: dict[str, Any] = json.loads(output_of(python, checkout, "interface.py", *further_names))
    return found


def commit_of(checkout: Path) -> str:
    """Return the commit that is checked out."""
    return subprocess.check_output(["git", "-C", checkout, "rev-parse", "HEAD"], text=True).strip()


def printed_by(python: Path, checkout: Path) -> dict[str, Any]:
    """Run the release's tests of raftctl, and return the "json" fields and "tables" that they saw: see plugin.py."""
    with tempfile.TemporaryDirectory() as folder:
        copy, file = Path(folder) / "copy", Path(folder) / "fields.json"
        shutil.copytree(checkout, copy, ignore=shutil.ignore_patterns(".git", ".venv"))
        shutil.copytree(HERE, copy / "tests" / "compatibility", dirs_exist_ok=True)
        plugin = ["-p", "tests.compatibility.plugin", "--fields", str(file)]
        # A test that fails, for example because a dependency is newer, has seen its fields all the same.
        subprocess.run([python, "-m", "pytest", "-n", "2", *plugin, *TESTS], cwd=copy)
        found: dict[str, Any] = json.loads(file.read_text(encoding="utf-8"))
        return found


def lines(interface: dict[str, Any]) -> str:
    """Return it as JSON with one line for each thing, so that a difference between two files can be read."""
    sections = []
    for kind, things in sorted(interface.items()):
        if isinstance(things, dict):
            rows = [f"{json.dumps(name)}: {json.dumps(told, sort_keys=True)}" for name, told in sorted(things.items())]
            sections.append(f"{json.dumps(kind)}: {{\n" + ",\n".join(rows) + "\n}")
        else:
            sections.append(f"{json.dumps(kind)}: {json.dumps(things)}")
    return "{\n" + ",\n".join(sections) + "\n}\n"


def main() -> None:
    version, *rest = sys.argv[1:]
    checkout = Path(*rest).resolve() if rest else HERE.parents[1]
    python, folder = checkout / ".venv" / "bin" / "python", HERE / version
    with tempfile.TemporaryDirectory() as data:
        output_of(python, checkout, "record_data.py", data)
        folder.mkdir(exist_ok=True)
        stored.pack(Path(data), folder / stored.ARCHIVE)
    (folder / "pickles.json").write_bytes(output_of(python, checkout, "pickles.py"))
    printed = printed_by(python, checkout)
    found = interface_of(python, checkout) | {"commit": commit_of(checkout), "json": printed["json"]}
    with open(folder / FILE, "x", encoding="utf-8") as file:
        file.write(lines(found))
    (folder / tables.FILE).write_text(lines(printed["tables"]), encoding="utf-8")
    (HERE / tables.UNRELEASED).write_text("{}\n", encoding="utf-8")
    (HERE / LAST / "programs.py").rename(folder / "programs.py")
    for name in (FILE, tables.FILE):
        (HERE / LAST / name).unlink()


if __name__ == "__main__":
    main()
