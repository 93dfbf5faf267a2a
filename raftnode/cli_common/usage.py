"""The text of typer's errors, and the correction of a typo in a command line that typer reads."""

from collections.abc import Sequence
from typing import Any

from typer.exceptions import TyperException

from raftnode.cli_common.text import misspelled


def problem_text(error: TyperException) -> str:
    """Return what is wrong with a command line, without typer's similar options: most of them mean something else."""
    describe = getattr(error, "format_message", None)
    message = str(error if describe is None or getattr(error, "possibilities", None) else describe())
    return message[:1].lower() + message[1:].rstrip(".")


def corrected(context: Any, words: Sequence[str]) -> list[str] | None:
    """Return a command line without its one typo; None if that is not all that is wrong. `context` is the error's."""
    options = [name for param in context.command.params for name in (*param.opts, *param.secondary_opts)]
    commands = getattr(context.command, "commands", ())
    for at, word in enumerate(words):
        name, equals, value = word.partition("=")
        meant = misspelled(name, options if name.startswith("-") else commands)
        if meant is not None and meant != name:
            line = [*words[:at], meant + equals + value, *words[at + 1 :]]
            return line if _parses(context.find_root().command, line) else None
    return None


def _parses(command: Any, words: list[str]) -> bool:
    # Parsing one of these would print its text.
    if not {"-h", "--help", "--version"}.isdisjoint(words):
        return False
    while hasattr(command, "commands"):
        if not words or words[0] not in command.commands:
            return False
        command, words = command.commands[words[0]], words[1:]
    try:
        command.make_context(command.name, list(words)).close()
    except TyperException:
        return False
    return True
