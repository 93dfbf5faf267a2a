"""Reads the history of the checkout. A tree from an archive has none, even if it lies in another repository."""

import subprocess

from tests.support.paths import ROOT


class NoHistoryError(Exception):
    """This tree is not a clone, the clone lacks a commit, or git is not installed."""


def git_output(*arguments: str) -> bytes:
    """Run git in the checkout, and return its output. Raises NoHistoryError."""
    if not (ROOT / ".git").exists():
        raise NoHistoryError("this tree is not a clone")
    try:
        done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True)
    except OSError as error:
        raise NoHistoryError(f"cannot run git: {error.strerror}") from error
    if done.returncode != 0:
        raise NoHistoryError(done.stderr.decode(errors="replace").strip())
    return done.stdout
