"""Writes the generated files: python -m docs.tools."""

from collections.abc import Iterator
from pathlib import Path

from docs.tools import api, commands, manual


def generated() -> Iterator[tuple[Path, str]]:
    """Yield each generated file and its text. The manual pages come last, because they include generated pages."""
    yield commands.PAGE, commands.page()
    yield from api.pages()
    yield from manual.pages()


if __name__ == "__main__":
    for path, text in generated():
        # Sphinx rebuilds every page that was written.
        if not path.exists() or path.read_text(encoding="utf-8") != text:
            path.write_text(text, encoding="utf-8")
