"""The reference of raftctl is generated from the command table."""

import re

import pytest

from docs.tools import commands
from raftctl.cli import registry
from raftnode.command_line.command import Opt, Param
from raftnode.command_line.help_screen import spellings
from tests.support.reference import reference


def test_the_page_is_what_the_generator_writes() -> None:
    """A change of a command's help changes the page."""
    assert commands.PAGE.read_text(encoding="utf-8") == commands.page(), "stale: run python -m docs.tools"


def test_a_list_item_without_a_text_is_refused() -> None:
    """It would be a term that nobody explains."""
    assert commands.list_items("- 0: It is healthy.\n- 3: It is\n  degraded.") == [
        ("0", "It is healthy."),
        ("3", "It is degraded."),
    ]
    assert commands.list_items("No list - 0: of any kind.") is None
    with pytest.raises(AssertionError, match="no text"):
        commands.list_items("- healthy")


@pytest.mark.parametrize(
    ("default", "described", "shown"),
    [(30.0, "", " Default: 30s."), ("-", "", " Default: `-`."), (0, "all", " Default: all."), (None, "", "")],
)
def test_an_option_has_one_default_with_its_unit(default: object, described: str, shown: str) -> None:
    """A description of the default replaces its value."""
    param = Param("it", Opt("-i/--it", "As --other, for <n> *.", "N", default_text=described), str, default=default)
    assert commands.option(param) == rf"- `-i, --it N`: As `--other`, for \<n> \*.{shown}"


def test_each_section_names_every_option_of_its_command() -> None:
    """An option that is only named has the same description in the section that the link leads to."""

    def section(path: str) -> str:
        return " ".join(reference("raftctl", f"raftctl {path}").split())

    common = reference("raftctl", "Common options")
    for path in registry.COMMANDS:
        links = re.findall(r"- (`[^:]*`): As in \[`(.*?)`\]", section(path))
        for param in registry.load(path).shown_params:
            if commands.is_shared(param):
                assert f"[{commands.long_name(param)}" in section(path)
                assert spellings(param) in commands.SHARED or commands.option(param) in common
                continue
            if commands.is_obvious(param):
                assert spellings(param) in section(path).split("`")[1]
                continue
            place = next((other for names, other in links if f"`{commands.long_name(param)}`" in names), path)
            assert " ".join(commands.option(param).split()) in section(place), f"{path}: {param.name}"
    assert "`--ttl`, `--grace`" in section("elect")
