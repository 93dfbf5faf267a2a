"""The manual page raftctl(1) is generated from the command table."""

import re
from pathlib import Path

import pytest

from raftctl.cli import manual
from raftnode import __version__

PAGE = Path(__file__).parents[2] / "man" / "raftctl.1"


def test_the_page_is_what_the_generator_writes() -> None:
    """After a change of a command: python -m raftctl.cli.manual > man/raftctl.1."""
    assert PAGE.read_text(encoding="utf-8") == manual.page(), "stale: python -m raftctl.cli.manual > man/raftctl.1"


def test_every_page_is_that_of_this_version() -> None:
    """The other pages are written by hand."""
    for page in PAGE.parent.iterdir():
        assert f'"raftctl {__version__}"' in page.read_text(encoding="utf-8"), page.name


def test_a_list_item_without_a_text_is_refused() -> None:
    """It would be a term that nobody explains."""
    assert manual.list_items("- 0: It is healthy.\n- 3: It is\n  degraded.") == [
        ("0", "It is healthy."),
        ("3", "It is degraded."),
    ]
    assert manual.list_items("No list - 0: of any kind.") is None
    with pytest.raises(AssertionError, match="no text"):
        manual.list_items("- healthy")


def test_nothing_in_the_page_is_read_as_a_request() -> None:
    """Every line that begins with a dot is one of the few requests that the page uses."""
    requests = set(re.findall(r"^[.'](\S*)", manual.page(), re.MULTILINE))
    assert requests <= {"TH", "SH", "SS", "PP", "TP", "B", "BR", "I", "br", "nf", "fi", "RS", "RE"}
