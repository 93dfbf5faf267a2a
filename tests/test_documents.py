"""What the pages and the example scripts say is true: links, paths, commands, and the snippet that embeds the core."""

import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import typer

from raftctl.cli import registry
from raftctl.cli.parser import fill_bare, leading_options, parse
from raftnode import commands as raftnode_commands
from tests.support.documents import OPERATIONS, README, blocks
from tests.support.paths import ROOT

DOCUMENTS = sorted(
    page.relative_to(ROOT)
    for pattern in ("*.md", "examples/*/*.md", "tests/benchmarks/*.md")
    for page in ROOT.glob(pattern)
)
"""The pages in Markdown."""
SCRIPTS = sorted(ROOT.glob("examples/**/*.sh"))

COMMAND = re.compile(r"(?<![\w.-])(raftctl|raftnode) ([^|;&)`\n]*)")
"""A command line up to where the shell's own signs begin."""
REDIRECTION = re.compile(r"\d?>&?\s*[^\s;)]+")
ARRAY = re.compile(r'"\$\{\w+\[@\]\}"')
"""Further options, which only the script knows."""
SUBSTITUTION = re.compile(r"\$\(\(?[^)]*\)?\)")


def document_commands(text: str) -> Iterator[tuple[str, list[str]]]:
    """Give each command line that a page shows: in a block of shell, or as code in a sentence."""
    for line in "\n".join(blocks(text, "sh")).splitlines():
        yield from commands_in(line)
    prose = re.sub(r"^```.*?^```$", "", text, flags=re.MULTILINE | re.DOTALL)
    for code in re.findall(r"`([^`\n]+)`", prose):
        if code.startswith(("raftctl ", "raftnode ")):
            yield from commands_in(code)


def script_commands(script: Path) -> Iterator[tuple[str, list[str]]]:
    """Give each command line in a shell script, without its comments and what it says in sentences."""
    for line in ARRAY.sub("", script.read_text().replace("\\\n", "")).splitlines():
        if not line.lstrip().startswith(("#", "say ", "fail ", "Description=")):
            yield from commands_in(line)


def commands_in(line: str) -> Iterator[tuple[str, list[str]]]:
    """Give (program, arguments) for each command in a line of shell."""
    for program, rest in COMMAND.findall(SUBSTITUTION.sub("$it", REDIRECTION.sub("", line))):
        try:
            words = shlex.split(rest, comments=True)
        except ValueError:
            # The line's own quotes stand around the command.
            words = shlex.split(rest.rstrip().rstrip("\"'"), comments=True)
        yield program, words


def check_command(program: str, arguments: list[str]) -> None:
    """Fail unless the program knows the command and its options. Nothing is run."""
    if program == "raftctl":
        first, rest = leading_options(arguments)
        found = registry.find(rest)
        assert found is not None, f"raftctl has no command {rest}"
        command = registry.load(found[0])
        raw = parse(command, fill_bare(command, [*first, *found[1]]))
        assert raw is not None, f"raftctl {found[0]} does not take {found[1]}"
        if not any("$" in word for word in arguments):
            command.bind(raw)
        return
    known: Any = typer.main.get_command(raftnode_commands.app)
    with known.make_context("raftnode", list(arguments)) as context:
        rest = [*context._protected_args, *context.args]
        while hasattr(known, "resolve_command"):
            name, known, rest = known.resolve_command(context, rest)
            if not hasattr(known, "resolve_command"):
                known.make_context(name, rest, parent=context)


every_document = pytest.mark.parametrize("document", DOCUMENTS, ids=str)


@every_document
def test_every_relative_link_leads_somewhere(document: Path) -> None:
    """A link to a file of the checkout names one that is there; a link to a heading, one of the page."""
    text = (ROOT / document).read_text()
    titles = re.findall(r"^#+ (.+)$", text, re.MULTILINE)
    headings = {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}
    for target in re.findall(r"\]\(([^)]+)\)", text):
        if target.startswith("#"):
            assert target[1:] in headings, f"{document} links to {target}"
        elif not target.startswith("https://"):
            assert (ROOT / document.parent / target).exists(), f"{document} links to {target}"


@every_document
def test_every_path_and_module_that_a_page_names_is_there(document: Path) -> None:
    """Code that looks like a path of the checkout is one, and `python -m` names a module that can be run."""
    text = (ROOT / document).read_text()
    paths = re.findall(r"(?:`|^| )((?:examples|tests|man|raftctl|raftnode)/[\w./-]*\w/?)", text, re.MULTILINE)
    assert [path for path in paths if not (ROOT / path).exists()] == []
    for name in re.findall(r"python -m ((?:tests|raftctl)[\w.]*)", text):
        files = [ROOT / f"{name.replace('.', '/')}{end}" for end in (".py", "/__main__.py")]
        assert any(map(Path.is_file, files)), f"{document} runs {name}"


@pytest.mark.parametrize("document", [page for page in DOCUMENTS if page.name != "CHANGELOG.md"], ids=str)
def test_every_command_in_a_page_is_one_that_the_programs_take(document: Path) -> None:
    """A command line that a reader copies has a known command, known options and their arguments.

    The changelog is left out, because it has the commands of earlier releases.
    """
    for program, arguments in document_commands((ROOT / document).read_text()):
        check_command(program, arguments)


def test_every_command_in_the_operators_manual_is_one_that_the_programs_take() -> None:
    """The same for all its blocks: also those in numbered steps, crontabs and sample output."""
    fenced = re.findall(r"^ *```\w+\n(.*?)^ *```$", "".join(OPERATIONS.values()), re.MULTILINE | re.DOTALL)
    commands = [found for line in "".join(fenced).splitlines() for found in commands_in(line)]
    assert len(commands) > 30
    for program, arguments in commands:
        check_command(program, arguments)


def test_the_findings_in_the_operators_manual_have_the_words_of_the_doctor() -> None:
    """An operator searches the page for what the doctor printed. Names and numbers vary, so they are left out."""
    findings = re.findall(r"^Finding: (.*)$", OPERATIONS["troubleshooting"].replace("`", ""), re.MULTILINE)
    source = "".join(path.read_text() for path in ROOT.glob("raft*/**/*.py"))
    printed = "".join(source.split('"""')[::2])
    phrases = [part.strip() for text in findings for part in re.split(r"[,:]|\bor\b|\S*[\d/]\S*", text)]
    assert len(findings) > 10
    assert [phrase for phrase in phrases if phrase.count(" ") > 1 and phrase not in printed] == []


def test_the_operators_manual_lists_every_alert_with_its_severity() -> None:
    """An operator looks up the alert that fired."""
    rules = (ROOT / "examples" / "clusters" / "monitoring" / "alerts.yml").read_text()
    listed = re.findall(r"^\| `(Raft\w+)` \| (\w+) \|", OPERATIONS["monitoring"], re.MULTILINE)
    assert sorted(listed) == sorted(re.findall(r"alert: (\w+).*?severity: (\w+)", rules, re.DOTALL))


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: str(script.relative_to(ROOT)))
def test_every_command_in_the_examples_is_one_that_the_programs_take(script: Path) -> None:
    """The same for the example scripts, and for what they print as the next step."""
    for program, arguments in script_commands(script):
        check_command(program, arguments)


@pytest.mark.parametrize("line", ["raftctl kv got a", "raftctl status --jsn", "raftnode run", "raftnode jion -h"])
def test_a_command_that_does_not_exist_is_noticed(line: str) -> None:
    """The check of the commands is one: it refuses an unknown command, an unknown option, a missing argument."""
    ((program, arguments),) = commands_in(line)
    with pytest.raises(Exception, match=r"no command|does not take|Missing parameter|[Nn]o such command"):
        check_command(program, arguments)


def test_the_snippet_that_embeds_the_core_prints_what_it_says() -> None:
    """It runs as it stands, and a comment in it says what it prints."""
    (snippet,) = blocks((ROOT / "docs" / "how-to" / "core.md").read_text(), "python")
    promised = "\n".join(re.findall(r"\d [A-Z]+ b'\w*'", snippet)) + "\n"
    done = subprocess.run([sys.executable, "-c", snippet], capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout == promised


@pytest.mark.parametrize("unit", ["raftnode", "raft-backup"])
def test_a_unit_writes_only_into_a_directory_that_systemd_makes(unit: str) -> None:
    """One that is missing keeps the service from starting, or the backup from being written."""
    text = (ROOT / "examples" / "clusters" / "systemd" / f"{unit}.service").read_text()
    settings = dict(line.split("=", 1) for line in text.splitlines() if re.match(r"\w+=", line))
    assert "ReadWritePaths" not in settings
    assert f" /var/lib/{settings['StateDirectory']}" in settings["ExecStart"]


def test_the_page_for_operators_lists_every_script() -> None:
    """Those beside it, and bootstrap.sh, which they use."""
    folder = ROOT / "examples" / "clusters"
    scripts = [script.relative_to(folder) for script in (*folder.glob("*.sh"), *folder.glob("three-node/*.sh"))]
    text = (folder / "README.md").read_text()
    assert [script for script in scripts if f"]({script})" not in text] == []


PAGES = sorted(path.name for path in (ROOT / "man").iterdir())


def test_the_readme_lists_every_manual_page() -> None:
    """A page that nobody is told of is not read."""
    assert [page for page in PAGES if f"](man/{page})" not in README] == []


@pytest.mark.parametrize("page", PAGES)
def test_a_manual_page_refers_to_all_others(page: str) -> None:
    """SEE ALSO names each other page once, in the order of sections and names, and none that is not there."""
    see_also = (ROOT / "man" / page).read_text().replace("\\-", "-").split(".SH SEE ALSO\n", 1)[1]
    found = [f"{name}.{section}" for name, section in re.findall(r"^\.BR (\S+) \((\d)\),?$", see_also, re.MULTILINE)]
    assert found == sorted((other for other in PAGES if other != page), key=lambda other: (other[-1], other))
