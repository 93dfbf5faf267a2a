"""What the pages and the example scripts say is true: links, paths, commands, snippets and cited sections."""

import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path

import pytest

import raftnode
from docs.tools import api, pages
from docs.tools.manual import MANUALS
from raftctl.cli import registry
from raftctl.cli.words import leading_options
from raftnode import commands as raftnode_commands
from raftnode.command_line.command import Opt
from raftnode.command_line.parser import find_command
from raftnode.wire.versions import OLDEST_VERSION
from tests.support.documents import CHANGELOG, OPERATIONS, README, blocks, long_paragraphs
from tests.support.paths import ROOT
from tests.support.printed_commands import check_command
from tests.support.reference import reference, rows

DOCUMENTS = [page.relative_to(ROOT) for page in pages.all_pages() if not page.match("docs/reference/python-*.md")]
"""The pages in Markdown, without those that are made of docstrings. test_site_processes.py checks those."""
SNIPPET_TESTS = {
    "docs/how-to/core.md": "test_documents.py",
    "docs/how-to/embedded.md": "test_python_guides_processes.py",
    "docs/how-to/python-client.md": "test_python_guides_processes.py",
    "docs/reference/client.md": "test_python_guides_processes.py",
    "docs/reference/embedded.md": "test_python_guides_processes.py",
}
"""Each page with Python code, and the file of the tests that run that code."""
SCRIPTS = sorted(ROOT.glob("examples/**/*.sh"))
SHIPPED = ("raftctl", "raftnode", "examples", "packaging")
HISTORY = (
    r"\b(?:older|earlier|former|old) (?:release|version)s?\b|\bolder (?:node|leader|gateway|client|raftctl)s?\b"
    r"|\bpredates\b"
)
"""Phrases that mean another release. An "old node" does not: it belongs to the cluster before a restore."""
FORMATS_TABLE = re.compile(r"^#+ \w+ of earlier releases\n\n(?:\|.*\n)+", re.MULTILINE)
LINK_TO_RELEASES = re.compile(r"\[[^]]*\]\([^)]*#[^)]*release[^)]*\)")

COMMAND = re.compile(r"(?<![\w.-])(raftctl|raftnode) ((?: '[^'\n]*'|[^|;&)`\n])*)")
"""A command line up to where the shell's own signs begin."""
REDIRECTION = re.compile(r"\d?>&?\s*[^\s;)]+")
ARRAY = re.compile(r'"\$\{\w+\[@\]\}"')
"""Further options, which only the script knows."""
ENTRY_POINT = re.compile(r"--entrypoint (\S+) \S+")
"""A container's program, and the image or service that stands between it and its arguments."""
SUBSTITUTION = re.compile(r"\$\(\(?[^)]*\)?\)")


def code_blocks(document: Path, *languages: str) -> list[str]:
    """Return the fenced blocks of a page, also those in lists."""
    return [
        node.content for node in pages.parse(ROOT / document).walk() if node.type == "fence" and node.info in languages
    ]


def document_commands(document: Path) -> Iterator[tuple[str, list[str]]]:
    """Give each command line that a page shows in a block of shell."""
    for line in "".join(code_blocks(document, "sh", "console")).replace("\\\n", "").splitlines():
        yield from commands_in(ENTRY_POINT.sub(r"\1", line))


def mentioned_commands(document: Path) -> Iterator[tuple[str, list[str]]]:
    """Give each command that a page shows as code in a sentence or a table."""
    for node in pages.parse(ROOT / document).walk():
        if node.type == "code_inline" and node.content.startswith(("raftctl ", "raftnode ")):
            yield from commands_in(node.content)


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


def check_mention(program: str, arguments: list[str]) -> None:
    """Fail unless the program knows the command and its options. A sentence may leave out arguments."""
    if program == "raftctl":
        rest = [word for word in leading_options(arguments)[1] if word not in ("--help", "--version")]
        if not rest or rest == ["COMMAND"] or (len(rest) == 1 and rest[0] in registry.GROUPS):
            return
        found = registry.find(rest)
        assert found is not None, f"raftctl has no command {rest}"
        options = [param.declaration for param in registry.load(found[0]).params if isinstance(param.declaration, Opt)]
        names = {name for option in options for name in (*option.names, option.negative)}
    else:
        named = list(takewhile(lambda word: not word.startswith("-"), arguments))
        found = find_command(named, raftnode_commands.COMMANDS)
        assert found or " ".join(named) in ("", *raftnode_commands.GROUPS), f"raftnode has no command {arguments}"
        names = {param.declaration.flags for param in raftnode_commands.COMMANDS[found[0]].params} if found else set()
    given = {word.partition("=")[0] for word in takewhile("--".__ne__, arguments) if re.match(r"--?[a-z]", word)}
    assert given <= {*names, "--help", "--version"}, f"{program} does not take {arguments}"


every_document = pytest.mark.parametrize("document", DOCUMENTS, ids=str)


@every_document
def test_every_relative_link_leads_somewhere(document: Path) -> None:
    """A link names a file of the checkout. An anchor names a heading of that page."""

    def dangles(link: str) -> bool:
        if (found := pages.resolve(ROOT / document, link)) is None:
            return False
        target, anchor = found
        return not target.exists() or bool(anchor and (target.suffix != ".md" or anchor not in pages.headings(target)))

    assert list(filter(dangles, pages.links(ROOT / document))) == []


@every_document
def test_no_paragraph_is_too_long(document: Path) -> None:
    """The limit also applies to a list item and to a table cell."""
    assert long_paragraphs(ROOT / document) == []


@every_document
def test_a_page_has_one_title_and_no_html(document: Path) -> None:
    """A code host hides what looks like a tag, such as <name>."""
    nodes = list(pages.parse(ROOT / document).walk())
    assert [node for node in nodes if node.type == "heading" and node.tag == "h1"] == [nodes[1]]
    assert [node.content for node in nodes if node.type.startswith("html")] == []


@every_document
def test_every_path_and_module_that_a_page_names_is_there(document: Path) -> None:
    """Code that looks like a path of the checkout is one, and `python -m` names a module that can be run."""
    text = (ROOT / document).read_text()
    paths = re.findall(r"(?:`|^| )((?:docs|examples|tests|man|raftctl|raftnode)/[\w./-]*\w/?)", text, re.MULTILINE)
    assert [path for path in paths if not (ROOT / path).exists()] == []
    for name in re.findall(r"python -m ((?:docs|tests|raftctl)[\w.]*)", text):
        files = [ROOT / f"{name.replace('.', '/')}{end}" for end in (".py", "/__main__.py")]
        assert any(map(Path.is_file, files)), f"{document} runs {name}"


@pytest.mark.parametrize("document", [page for page in DOCUMENTS if page.name != "CHANGELOG.md"], ids=str)
def test_every_command_in_a_page_is_one_that_the_programs_take(document: Path) -> None:
    """A command line that a reader copies has a known command, known options and their arguments.

    The changelog is left out, because it has the commands of earlier releases.
    """
    for program, arguments in document_commands(document):
        check_command(program, arguments)
    for program, arguments in mentioned_commands(document):
        check_mention(program, arguments)


def test_every_command_in_an_upgrade_step_is_one_that_the_programs_take() -> None:
    """Unlike the rest of the changelog, these steps are followed with the present version."""
    steps = "".join(re.findall(r"^### Before you upgrade\n(.*?)^#{2,3} ", CHANGELOG, re.MULTILINE | re.DOTALL))
    commands = [found for span in re.findall(r"`(raft(?:ctl|node) [^`]+)`", steps) for found in commands_in(span)]
    assert commands
    for program, arguments in commands:
        check_mention(program, arguments)


def test_every_command_in_the_operators_manual_is_one_that_the_programs_take() -> None:
    """The same for all its blocks: also those in numbered steps, crontabs and sample output."""
    fenced = re.findall(r"^ *```\w+\n(.*?)^ *```$", "".join(OPERATIONS.values()), re.MULTILINE | re.DOTALL)
    commands = [found for line in "".join(fenced).splitlines() for found in commands_in(line)]
    assert len(commands) > 30
    for program, arguments in commands:
        check_command(program, arguments)


def test_the_findings_in_the_operators_manual_have_the_words_of_the_doctor() -> None:
    """An operator searches the page for what the doctor printed. Names and numbers vary, so they are left out."""
    page = OPERATIONS["troubleshooting"].replace("`", "")
    table = page.partition("\n### Other findings\n")[2].partition("\n#")[0]
    others = [finding for finding, _cause, _remedy in rows(table)]
    assert others
    findings = re.findall(r"^Finding: (.*)$", page, re.MULTILINE) + others
    source = "".join(path.read_text() for path in ROOT.glob("raft*/**/*.py"))
    printed = "".join(source.split('"""')[::2])
    phrases = [part.strip() for text in findings for part in re.split(r"[,:]|\bor\b|\S*[\d/]\S*", text)]
    assert len(findings) > 10
    assert [phrase for phrase in phrases if phrase.count(" ") > 1 and phrase not in printed] == []


def test_the_operators_manual_lists_every_alert_with_its_severity() -> None:
    """An operator looks up the alert that fired."""
    rules = (ROOT / "examples" / "clusters" / "monitoring" / "alerts.yml").read_text()
    listed = re.findall(r"^\| `(Raft\w+)` \| (\w+) \|", reference("alerts"), re.MULTILINE)
    assert sorted(listed) == sorted(re.findall(r"alert: (\w+).*?severity: (\w+)", rules, re.DOTALL))


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: str(script.relative_to(ROOT)))
def test_every_command_in_the_examples_is_one_that_the_programs_take(script: Path) -> None:
    """The same for the example scripts, and for what they print as the next step."""
    for program, arguments in script_commands(script):
        check_command(program, arguments)


@pytest.mark.parametrize("line", ["raftctl kv got a", "raftctl status --jsn", "raftnode join", "raftnode jion -h"])
def test_a_command_that_does_not_exist_is_noticed(line: str) -> None:
    """The check of the commands is one: it refuses an unknown command, an unknown option, a missing argument."""
    ((program, arguments),) = commands_in(line)
    with pytest.raises(Exception, match=r"no command|does not take|no such command"):
        check_command(program, arguments)


@pytest.mark.parametrize("line", ["raftctl kv got", "raftctl kv get --jsn", "raftnode jion", "raftnode run --fast"])
def test_a_mention_of_a_command_that_does_not_exist_is_noticed(line: str) -> None:
    """The same for a command in a sentence."""
    ((program, arguments),) = commands_in(line)
    with pytest.raises(AssertionError, match=r"no command|does not take"):
        check_mention(program, arguments)


def test_every_page_with_python_code_has_a_test_that_runs_it() -> None:
    """A page that gets its first snippet needs such a test, and an entry in SNIPPET_TESTS."""
    assert {str(document) for document in DOCUMENTS if code_blocks(document, "python", "py")} == SNIPPET_TESTS.keys()
    for document, test in SNIPPET_TESTS.items():
        assert Path(document).name in (ROOT / "tests" / test).read_text()


def test_the_help_of_the_core_begins_with_a_loop_that_runs() -> None:
    """The loop checks its own result. As the text warns, it needs the pre-vote messages unless pre_vote is off."""
    loop = blocks("\n".join(api.markdown(raftnode.__doc__)), "python")[0]
    exec(loop, {})
    deaf = loop.replace(
        "at_once + after_save", "[it for it in at_once + after_save if it not in ready.pre_vote_requests]"
    )
    deaf = deaf.replace("< len(nodes):", "< len(nodes) and now < 10:")
    with pytest.raises(AssertionError):
        exec(deaf, {})
    exec(deaf.replace("- {i}))", "- {i}), pre_vote=False)"), {})


def test_the_snippet_that_embeds_the_core_prints_what_it_says() -> None:
    """It runs as it stands, and a comment in it says what it prints."""
    (snippet,) = blocks((ROOT / "docs" / "how-to" / "core.md").read_text(), "python")
    promised = "\n".join(re.findall(r"\d [A-Z]+ b'\w*'", snippet)) + "\n"
    done = subprocess.run([sys.executable, "-c", snippet], capture_output=True, text=True, check=True)
    assert done.stdout == promised


@pytest.mark.parametrize("unit", ["raftnode", "raft-backup"])
def test_a_unit_writes_only_into_a_directory_that_systemd_makes(unit: str) -> None:
    """One that is missing keeps the service from starting, or the backup from being written."""
    text = (ROOT / "examples" / "clusters" / "systemd" / f"{unit}.service").read_text()
    settings = dict(line.split("=", 1) for line in text.splitlines() if re.match(r"\w+=", line))
    assert "ReadWritePaths" not in settings
    assert f" /var/lib/{settings['StateDirectory']}" in settings["ExecStart"]


def test_no_example_shares_the_user_of_the_node() -> None:
    """That user can read the node's key."""
    folder = ROOT / "examples" / "clusters"
    users = [re.findall(r"^User=(.*)", unit.read_text(), re.MULTILINE)[0] for unit in folder.glob("systemd/*.service")]
    users.append((folder / "run-once.cron").read_text().splitlines()[-1].split()[5])
    assert "raft" in users
    assert len(set(users)) == len(users)


def test_the_page_for_operators_lists_every_script() -> None:
    folder = ROOT / "examples" / "clusters"
    scripts = [script.relative_to(folder) for script in folder.glob("*.sh")]
    text = (folder / "README.md").read_text()
    assert [script for script in scripts if f"]({script})" not in text] == []


def test_the_readme_has_its_picture() -> None:
    """The picture follows the first commands, so that it does not push them off the first screen."""
    assert README.index("```sh") < README.index("](docs/images/status.svg)")


def test_the_index_links_to_every_page() -> None:
    """The Python reference has its own index."""
    index = pages.DOCS / "index.md"
    linked = {found[0] for link in pages.links(index) if (found := pages.resolve(index, link))}
    assert [page for page in DOCUMENTS if page.parts[0] == "docs" and ROOT / page not in {index, *linked}] == []


def shipped_text() -> str:
    """Return the programs, scripts, units and alerts."""
    paths = [path for folder in SHIPPED for path in ROOT.glob(f"{folder}/**/*")]
    files = [path for path in paths if path.is_file() and "__pycache__" not in path.parts]
    return as_printed("\n".join(path.read_text(errors="replace") for path in files))


def as_printed(source: str) -> str:
    """Join the lines of strings and comments, and complete the citations that the doctor assembles."""
    text = source.replace("{heading} in {MANUAL_PAGE}", "")
    text = re.sub(r"\{facts.recovery_section\('(.+?)'\)\}", r"\1 in {MANUAL_PAGE}", text)
    return re.sub(r'(?:\bf"|"|\s#|\s)+', " ", text.replace("{MANUAL_PAGE}", "raft-operations(7)"))


def dead_citations(text: str) -> list[str]:
    """Return the manual pages, sections, files and anchors that a text names in vain."""
    titles = {
        str(manual): {pages.plain(node).upper() for page in manual.pages for node in pages.headings(page).values()}
        for manual in MANUALS
    }
    ours = r"(?:raft[a-z-]*|\w+\.toml)"
    dead = [name for name in re.findall(rf"\b{ours}\(\d\)", text) if name not in titles]
    dead += [name for name in re.findall(rf"\bman ({ours})", text) if name not in {it.name for it in MANUALS}]
    for section, name in re.findall(rf" ((?:[A-Z][A-Z-]* )*\S+) in ({ours}\(\d\))", text):
        if section != "as" and section not in titles.get(name, ()):
            dead.append(f"{section} in {name}")
    for path, anchor in re.findall(r"\b(docs/[\w./-]+\.md)(?:#([\w-]+))?", text):
        if not (ROOT / path).exists() or (anchor and anchor not in pages.headings(ROOT / path)):
            dead.append(f"{path}#{anchor}")
    return dead


@pytest.mark.long
def test_every_page_and_section_that_the_programs_cite_exists() -> None:
    """A citation has a heading in capitals: "see REPLACE A NODE in raft-operations(7)"."""
    text = shipped_text()
    assert text.count(" in raft-operations(7)") > 25
    assert dead_citations(text) == []


@pytest.mark.parametrize(
    "text",
    [
        "see REPLACE A DISK in raft-operations(7)",
        "see REPLACE A NODE in raftnode(8)",
        "see File systems in raft-operations(7)",
        "Documentation=man:raftnode(7)",
        "man raft-recipes",
        "docs/how-to/gone.md",
        "docs/how-to/tls.md#gone",
    ],
)
def test_a_dead_citation_is_noticed(text: str) -> None:
    assert len(dead_citations(text)) == 1


def remarks_on_releases(text: str) -> list[str]:
    """Return the words with which a page speaks of other releases, outside its table of their formats."""
    numbers = re.findall(r"^(?:##|\|) (\d+\.\d+\.\d+) ", CHANGELOG + OPERATIONS["upgrade"], re.MULTILINE)
    number = rf"(?<![\d.])(?:{'|'.join(map(re.escape, numbers))})(?!\.?\d)"
    prose = " ".join(LINK_TO_RELEASES.sub("", FORMATS_TABLE.sub("", text)).split())
    return re.findall(f"{number}|{HISTORY}", prose, re.IGNORECASE)


def test_only_the_changelog_and_the_upgrade_guide_speak_of_other_releases() -> None:
    """The other pages describe the present version. The protocol also names the oldest node that it accepts."""
    remarks = {}
    for page in pages.all_pages():
        found = remarks_on_releases(page.read_text())
        if found and page.name not in ("CHANGELOG.md", "upgrade.md"):
            remarks[str(page.relative_to(ROOT))] = found
    assert remarks == {"docs/reference/protocol.md": [OLDEST_VERSION]}


@pytest.mark.parametrize(
    ("text", "remarks"),
    [
        ("Since 0.7.0, and in 0.13.0.", ["0.7.0", "0.13.0"]),
        ("Older nodes omit it, as an earlier\nrelease did.", ["Older nodes", "earlier release"]),
        ("The directory predates TLS.", ["predates"]),
        ("Stop the old nodes at 10.0.1.0, which have an older snapshot.", []),
        ("See [an older release](upgrade.md#upgrade-from-an-older-release).", []),
        ("## Data of earlier releases\n\n| 0.2.0 | no events |\n\nSince 0.3.0.", ["0.3.0"]),
    ],
)
def test_a_remark_on_another_release_is_noticed(text: str, remarks: list[str]) -> None:
    assert remarks_on_releases(text) == remarks


def test_the_changelog_has_two_releases_with_their_upgrade_steps() -> None:
    """The upgrade guide keeps the commits and steps of the others."""
    first_headings = re.findall(r"^## .*?^### (.*?)$", CHANGELOG, re.MULTILINE | re.DOTALL)
    assert first_headings == ["Before you upgrade"] * 2


def test_every_job_of_prometheus_reads_its_targets_again_soon() -> None:
    """`install` leaves a copy unreadable for a moment, and by default the next read is five minutes later."""
    lines = [line for page in DOCUMENTS for line in (ROOT / page).read_text().splitlines()]
    jobs = [line for line in lines if "file_sd_configs:" in line]
    assert jobs
    assert [job for job in jobs if "refresh_interval: 10s" not in job] == []
