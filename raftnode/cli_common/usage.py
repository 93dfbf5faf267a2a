"""The text of typer's errors."""

from typer.exceptions import TyperException


def problem_text(error: TyperException) -> str:
    """Return what is wrong with a command line, without typer's similar options: most of them mean something else."""
    describe = getattr(error, "format_message", None)
    message = str(error if describe is None or getattr(error, "possibilities", None) else describe())
    return message[:1].lower() + message[1:].rstrip(".")
