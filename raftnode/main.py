"""The raftnode program: starts `raftnode run` directly, and leaves every other command to typer (commands.py)."""

import sys
from collections.abc import Sequence
from pathlib import Path

from raftnode.cli_common.errors import EXIT_INTERRUPTED, EXIT_OK, CommandError, access_error, settle_code
from raftnode.cli_common.journal import at_level
from raftnode.cli_common.streams import ReaderGone, closed_output, open_standard_streams, use_utf8
from raftnode.wire.files import expand_home


def main() -> None:
    """Run the command line. Every expected failure prints three lines and sets an exit code."""
    use_utf8()
    is_run = sys.argv[1:2] == ["run"]
    if not is_run:
        # A running node writes only to its log, and never waits for the reader of the log.
        open_standard_streams()
        if sys.stdout is None:
            _fail(closed_output("raftnode"))
    try:
        paths = run_paths(sys.argv[2:]) if is_run else None
        if paths is None:
            from raftnode.commands import run_typer

            sys.exit(run_typer())
        from raftnode.daemon.run import run_node

        sys.exit(run_node(*paths))
    except CommandError as problem:
        _fail(problem)
    except PermissionError as error:
        if error.filename is None:
            raise
        denied = access_error(error)
        denied.__cause__ = error
        _fail(denied)
    except ReaderGone:
        # The reader has seen enough, as in `raftnode config check ... | head -1`.
        sys.exit(EXIT_OK)
    except KeyboardInterrupt:
        sys.exit(EXIT_INTERRUPTED)
    except Exception:
        # Python writes the traceback there.
        sys.stderr = at_level("error", sys.stderr)
        raise


def run_paths(arguments: Sequence[str]) -> tuple[Path, Path | None] | None:
    """Return the data directory and the settings file of `raftnode run`; None if typer must read the arguments.

    The usual arguments are read here, so that a node does not keep typer in memory for as long as it runs.
    """
    given: dict[str, Path] = {}
    words = iter(arguments)
    for word in words:
        name, equals, value = word.partition("=")
        path = value if equals else next(words, "")
        if name not in ("--data-dir", "--config") or not path or given.get(name, Path(path)) != Path(path):
            return None
        given[name] = Path(expand_home(path))
    return (given["--data-dir"], given.get("--config")) if "--data-dir" in given else None


def _fail(problem: CommandError) -> None:
    settle_code(problem)
    if sys.stderr is not None:
        at_level("error", sys.stderr).write("\n".join(problem.lines()) + "\n")
    sys.exit(problem.exit_code)


if __name__ == "__main__":
    main()
