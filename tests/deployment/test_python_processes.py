"""Which Python the package, the scripts and a checkout get, and what they say without Python 3.15."""

import ast
import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.support.paths import ROOT

MACHINE, CLUSTERS = ROOT / "raftctl/deploy/machine", ROOT / "examples/clusters"
SYSTEM_PYTHON = "/usr/bin/python3"
REAL = f'exec {sys.executable} "$@"'


def program(path, lines):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/bash\n{lines}\n")
    path.chmod(0o755)
    return path


def python(path, version):
    """Write a Python that claims a version. Its pip installs nothing. The files `broken` and `interrupted` end it."""
    return program(
        path,
        f"""case $* in
          *"version_info[:2] !="*) [ "${{!#}}" = {version} ] ;;
          *"-m venv"*) mkdir -p "${{!#}}/bin" && cp "$0" "${{!#}}/bin/python" && cp "$0" "${{!#}}/bin/pip"
            echo {version} >"${{!#}}/pyvenv.cfg" ;;
          *"-m pip"*) if [ -e interrupted ]; then kill -INT 0; fi; [ ! -e broken ] ;;
          *) {REAL} ;;
        esac""",
    )


@pytest.fixture(autouse=True)
def machine(tmp_path, monkeypatch):
    """The working directory is the machine's root. Its python3 and python3.15 on the PATH are 3.11."""
    monkeypatch.chdir(tmp_path)
    for name in ("python3", "python3.15"):
        python(tmp_path / "bin" / name, "3.11")
    # Another user could not enter the test's directory.
    program(tmp_path / "bin/setpriv", 'echo "$2" >user; shift 5; exec "$@"')
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    monkeypatch.setenv("RAFT_ROOT", str(tmp_path))
    monkeypatch.delenv("PYTHON", raising=False)


def run(*words):
    return subprocess.run(words, capture_output=True, text=True, stdin=subprocess.DEVNULL, start_new_session=True)


def test_every_file_names_the_same_version():
    version = (ROOT / ".python-version").read_text().strip()
    assert tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["requires-python"] == f">={version}"
    assert f"\npython_version={version}\n" in (MACHINE / "common.bash").read_text()
    for file in (MACHINE / "find-python.sh", CLUSTERS / "docker/Dockerfile"):
        assert set(re.findall(r"\b(?:python:?|Python )(3\.\d+)", file.read_text())) == {version}


def test_the_package_takes_the_python_in_usr_local_first(tmp_path):
    for folder in ("usr/bin", "usr/local/bin"):
        wanted = program(tmp_path / folder / "python3.15", REAL)
        assert run("sh", MACHINE / "find-python.sh").stdout == f"{wanted}\n"


def test_root_tries_the_python_as_another_user(tmp_path):
    program(tmp_path / "bin/id", "echo 0")
    program(tmp_path / "usr/bin/python3.15", REAL)
    assert (run("sh", MACHINE / "find-python.sh").returncode, Path("user").read_text()) == (0, "65534\n")


@pytest.mark.parametrize(
    ("lines", "why"),
    [
        (None, "neither in /usr/local/bin nor in /usr/bin"),
        (f"exec {sys.executable} -c \"import sys; sys.modules['ssl'] = None; $3\"", "'ssl'"),
        (f"exec {sys.executable} -c \"import sys; sys.abiflags = 't'; $3\"", "not a usual build"),
        (
            f"exec {sys.executable} -c \"import sys; sys.implementation.cache_tag = 'cpython-314'; $3\"",
            "not a usual build",
        ),
    ],
    ids=["missing", "no ssl", "free-threaded", "3.14"],
)
def test_the_package_refuses_a_python_that_could_not_run_it(tmp_path, lines, why):
    if lines:
        program(tmp_path / "usr/local/bin/python3.15", lines)
    done = run("sh", MACHINE / "find-python.sh", "upgrade")
    what, advice = done.stderr.splitlines()
    assert (done.returncode, done.stdout, why in what, "PYTHON ON THE MACHINES" in advice) == (2, "", True, True)
    assert run("sh", MACHINE / "find-python.sh", "abort-upgrade").returncode == 0


def inline_programs():
    for script in (*MACHINE.glob("*sh"), *CLUSTERS.glob("*.sh")):
        for number, text in enumerate(
            re.findall(r"(?:python3?|reader|name)\"? (?:-\w+ )*-c '([^']+)'", script.read_text())
        ):
            yield pytest.param(text, id=f"{script.name}-{number}")


@pytest.mark.parametrize(
    "text", [*(pytest.param(f.read_text(), id=f.name) for f in MACHINE.glob("*.py")), *inline_programs()]
)
def test_what_runs_without_the_package_is_valid_on_the_systems_python(text):
    """That is before the installation, and after a rollback. `--deep machines` runs it on Debian 12."""
    tree = ast.parse(text, feature_version=(3, 11))
    if not os.path.exists(SYSTEM_PYTHON) or run(SYSTEM_PYTHON, "-c", "import tomllib").returncode:
        pytest.skip(f"only the syntax was checked, because {SYSTEM_PYTHON} is missing or older than 3.11")
    # A file's definitions show a name that the old Python lacks. Other programs would do their work, and are compiled.
    check = text if ast.get_docstring(tree) else f"compile({text!r}, 'script', 'exec')"
    done = run(SYSTEM_PYTHON, "-IS", "-c", f"exec({check!r}, {{'__name__': 'imported'}})")
    assert done.returncode == 0, done.stderr


@pytest.fixture
def venv_sh(tmp_path):
    for file in ("packaging/venv.sh", "raftctl/deploy/machine/common.bash"):
        (tmp_path / file).parent.mkdir(parents=True)
        shutil.copy(ROOT / file, tmp_path / file)
    return lambda: run("packaging/venv.sh")


@pytest.mark.parametrize("name", ["python3", "python3.15", "mine"])
def test_a_checkout_finds_python_by_either_name_or_in_the_variable(tmp_path, venv_sh, name, monkeypatch):
    done = venv_sh()
    assert (done.returncode, "uv python install 3.15" in done.stderr, Path(".venv").exists()) == (2, True, False)
    python(tmp_path / "bin" / name, "3.15")
    if name == "mine":
        monkeypatch.setenv("PYTHON", name)
    assert (venv_sh().stdout, Path(".venv/pyvenv.cfg").read_text()) == (f"{tmp_path}/.venv\n", "3.15\n")
    python(tmp_path / "bin" / name, "3.11")
    assert venv_sh().stdout == f"{tmp_path}/.venv\n"


def test_a_checkout_neither_uses_nor_changes_the_environment_of_another_python(tmp_path, venv_sh):
    run("python3", "-m", "venv", ".venv")
    python(tmp_path / "bin/python3.15", "3.15")
    assert venv_sh().stdout == f"{tmp_path}/.venv/3.15\n"
    assert [Path(venv, "pyvenv.cfg").read_text() for venv in (".venv", ".venv/3.15")] == ["3.11\n", "3.15\n"]


def wheels(version, python_version):
    Path(version).mkdir()
    Path(version, "VERSION").write_text(f"{version} {python_version} x86_64\n")
    return version


def install(package):
    return run(CLUSTERS / "scripted-bootstrap.sh", "n1", "--prefix", "prefix", "--install-only", "--package", package)


def test_a_prefix_gets_the_python_of_its_wheels_and_keeps_its_programs_after_a_failure(tmp_path):
    old, new, made_by = wheels("0.14.0", "3.11"), wheels("0.15.0", "3.15"), Path("prefix/venv/pyvenv.cfg").read_text
    python(tmp_path / "bin/python3.11", "3.11")
    assert ("Python 3.15 is not found" in install(new).stderr, Path("prefix").exists()) == (True, False)
    assert (install(old).returncode, made_by()) == (0, "3.11\n")
    python(tmp_path / "bin/python3.15", "3.15")
    for trouble in map(Path, ("broken", "interrupted")):
        trouble.touch()
        assert (install(new).returncode != 0, made_by(), os.listdir("prefix")) == (True, "3.11\n", ["venv"])
        trouble.unlink()
    assert (install(new).returncode, made_by(), os.listdir("prefix")) == (0, "3.15\n", ["venv"])
    python(tmp_path / "bin/python3.15", "3.11")
    assert (install(new).returncode, install(old).returncode, made_by()) == (0, 0, "3.11\n")


@pytest.mark.parametrize("source", ["checkout", "wheels", "deb", "installed"])
def test_the_scripts_refuse_the_package_before_they_move_any_data(tmp_path, source):
    """restore.sh begins with --print-unit, which needs no root."""
    data = tmp_path / "var/lib/raftnode"
    data.mkdir(parents=True)
    (data / "identity.json").write_text("{}")
    Path("backup.snap").touch()
    options = ["--prefix", tmp_path / "etc/raftnode"]
    if source == "wheels":
        options += ["--package", wheels("0.15.0", "3.15")]
        program(tmp_path / "0.15.0/files/lib/raftctl/find-python", (MACHINE / "find-python.sh").read_text())
    elif source == "deb":
        options += ["--package", "backup.snap"]
        program(
            tmp_path / "bin/dpkg-deb",
            f'if [ "$1" = --field ]; then echo 0.15.0+1.cp315; else cat {MACHINE}/find-python.sh; fi',
        )
    scripts = CLUSTERS
    if source == "installed":
        scripts = shutil.copytree(CLUSTERS, tmp_path / "usr/share/doc/raftctl/examples/clusters")
        program(tmp_path / "usr/lib/raftctl/find-python", (MACHINE / "find-python.sh").read_text())
    done = run(scripts / "restore.sh", "backup.snap", "n1", *options)
    assert (done.returncode, "python3.15 is neither" in done.stderr) == (2, True), done.stderr
    assert (os.listdir(data.parent), Path("etc").exists()) == (["raftnode"], False)
