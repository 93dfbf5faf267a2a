"""The advice for a gateway without the extra `etcd`."""

import shlex
import sys
import tomllib
from pathlib import Path

import pytest

from raftnode.gateway import no_grpc
from tests.support.paths import ROOT

EXTRA = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]["etcd"]
BY_UV = {"pyvenv.cfg": "home = /usr/bin\nuv = 0.9.0\n"}
BY_VENV = {"pyvenv.cfg": "home = /usr/bin\n"}


@pytest.mark.parametrize(
    ("files", "has_pip", "expected"),
    [
        (BY_VENV, True, "/my env/python -m pip install"),
        (BY_UV, False, "uv pip install --python /my env/python"),
        (BY_VENV | {"pipx_metadata.json": "{}"}, True, "pipx inject raftctl-next"),
        (BY_UV | {"pipx_metadata.json": "{}"}, False, "pipx inject raftctl-next"),
        (BY_VENV, False, None),
        ({}, False, None),
    ],
)
def test_the_advice_uses_the_tool_of_the_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, files: dict[str, str], has_pip: bool, expected: str | None
) -> None:
    """If the tool is unknown, the advice names the libraries and the place, and no command."""
    environment = tmp_path / "raftctl-next"
    environment.mkdir()
    for name, text in files.items():
        (environment / name).write_text(text)
    with monkeypatch.context() as patch:
        patch.setattr(sys, "prefix", str(environment))
        patch.setattr(sys, "executable", "/my env/python")
        patch.setattr(no_grpc, "find_spec", lambda name: has_pip)
        advice = no_grpc.install_advice()
    if expected is None:
        assert advice.startswith(f"install {' and '.join(EXTRA)} into {environment},")
    else:
        words = shlex.split(advice.partition(": ")[2])
        assert (" ".join(words[: -len(EXTRA)]), words[-len(EXTRA) :]) == (expected, EXTRA)


@pytest.mark.parametrize(("installed", "extras"), [({"uvloop": True, "pip": True}, "speed,etcd"), ({}, "etcd")])
def test_the_advice_under_uv_tool_survives_an_upgrade(tmp_path, monkeypatch, installed, extras) -> None:
    (tmp_path / "uv-receipt.toml").touch()
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    monkeypatch.setattr(no_grpc, "find_spec", installed.get)
    assert no_grpc.install_advice().endswith(f": uv tool install --reinstall '.[{extras}]'")
