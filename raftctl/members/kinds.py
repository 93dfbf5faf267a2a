"""The options that choose the kind of a new member."""

from typing import Final

from raftctl.output.text import with_article
from raftnode.cli_common.errors import ConflictError, UsageError
from raftnode.command_line.command import Opt

LEARNER: Final = Opt("--learner", "Keep it a learner; do not make it a voter.")
OBSERVER: Final = Opt("--observer", "Add it as a permanent read-only copy.")


def asked_kind(*, learner: bool, observer: bool) -> str:
    """Return the kind that the options ask for. Raises UsageError."""
    if learner and observer:
        raise UsageError(
            "--learner and --observer cannot be used together",
            "a member is either a learner or an observer",
            "use only one of them",
        )
    if observer:
        return "observer"
    return "learner" if learner else "voter"


def final_kind(name: str, present: str, asked: str, remove: str) -> str:
    """Return the kind of an existing member after it is added again. That can give it a vote, but takes none.

    Raises ConflictError if it would change to or from an observer. `remove` is the removal to advise then.
    """
    if (asked == "observer") != (present == "observer"):
        raise ConflictError(
            f"{name} is already {with_article(present)}",
            "an observer is a permanent read-only copy: it never has a vote, and no other member becomes one",
            "remove it first: " + remove + "; then add a node with a new data directory",
        )
    return "voter" if asked == "voter" else present
