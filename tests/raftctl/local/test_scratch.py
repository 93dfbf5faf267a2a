"""A temporary copy of data or of a key is private, and goes however its command ends."""

import gc
import itertools
import os
import signal
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.deploy import backups, reconstruction, retrieval
from raftctl.deploy.machines import Machines
from raftctl.exports.input_file import copy_with_path
from raftnode.cli_common.errors import CommandError
from raftnode.cli_common.interrupts import Terminated, interruptible
from tests.deployment.world import World


@pytest.fixture
def temporary(tmp_path, monkeypatch):
    """Return an empty TMPDIR, on a system without /proc."""
    (folder := tmp_path / "tmp").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    monkeypatch.setattr("raftctl.exports.input_file.OPEN_FILES", str(tmp_path / "proc"))
    return folder


def copy_until_sigterm(step):
    """Make a copy, with SIGTERM at one of the places where Python handles signals. Return whether it got that far."""
    steps = itertools.count()

    def profile(_frame, event, _argument):
        if event in ("call", "c_return") and next(steps) == step:
            signal.raise_signal(signal.SIGTERM)

    with interruptible():
        try:
            sys.setprofile(profile)
            with copy_with_path() as copy:
                copy.append(b"secret")
            sys.setprofile(None)
        except Terminated:
            return True
        finally:
            sys.setprofile(None)
    assert next(steps) <= step, "the signal was lost"
    return False


# The descriptor of a copy that was just opened stays open until the process exits.
@pytest.mark.filterwarnings("ignore:unclosed file:ResourceWarning")
def test_sigterm_at_any_moment_leaves_no_copy(temporary, request):
    # A signal must not arrive in the finalizer of another test's garbage.
    gc.disable()
    request.addfinalizer(gc.enable)
    for step in itertools.count():
        was_interrupted = copy_until_sigterm(step)
        assert os.listdir(temporary) == [], step
        if not was_interrupted:
            break
    assert step > 0


def fetch_a_backup(end, monkeypatch):
    monkeypatch.setattr(retrieval, "_fetch_staged", end)
    with retrieval.backup_named(f"n1/{retrieval.STAGED}", Path("cluster.toml"), None):
        pytest.fail("the signal was lost")


def compare_survivors(end, _monkeypatch):
    world = World()
    world.deploy()
    backups.has_intact_quorum(SimpleNamespace(machines=SimpleNamespace(each=end)), world.facts())


def borrow_a_nodes_key(end, monkeypatch):
    monkeypatch.setattr(reconstruction, "load_cluster_file", end)
    reconstruction.members_of(Machines("", 1, is_fixed=True), None, SimpleNamespace(cluster_file="name = 'prod'"))


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
@pytest.mark.parametrize("task", [fetch_a_backup, compare_survivors, borrow_a_nodes_key])
def test_deploy_removes_its_copies_when_it_is_ended(task, number, temporary, monkeypatch):
    def end(*_arguments, **_options):
        (copies,) = temporary.iterdir()
        assert copies.stat().st_mode & 0o077 == 0
        (copies / "copy").write_text("secret")
        signal.raise_signal(number)

    before = signal.signal(number, lambda *_: pytest.fail("the process would have died, and left the copy"))
    try:
        with pytest.raises(Terminated):
            task(end, monkeypatch)
    finally:
        signal.signal(number, before)
    assert os.listdir(temporary) == []


def test_a_missing_tmpdir_is_named(temporary):
    temporary.rmdir()
    with pytest.raises(CommandError) as caught, copy_with_path():
        pytest.fail("there is no place for the copy")
    assert str(temporary) in caught.value.what
    assert "TMPDIR" in caught.value.next_step
