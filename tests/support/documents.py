"""Reads the README and the operator's manual, and prepares their snippets for a shell."""

import os
import re
import sys
import textwrap
from collections.abc import Sequence
from pathlib import Path

from docs.tools.manual import TASKS
from docs.tools.pages import parse, plain
from tests.support.paths import ROOT

PARAGRAPH_WORDS_MAX = 100
ENDPOINTS = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"
"""Where the programs of the guides connect."""
README = (ROOT / "README.md").read_text()
OPERATIONS = {task: (ROOT / "docs" / "how-to" / f"{task}.md").read_text() for task in TASKS}
"""The pages of the operator's manual."""
CHANGELOG = (ROOT / "CHANGELOG.md").read_text()


def blocks(text: str, languages: str = r"\w+") -> list[str]:
    """Return the fenced blocks of a page in Markdown."""
    return re.findall(rf"^```(?:{languages})\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def write_programs(page: str, directory: Path, address: str, replacement: str) -> list[Path]:
    """Write a page's blocks with another address. Return those without a name, which are whole programs."""
    unnamed = []
    for number, code in enumerate(blocks((ROOT / "docs" / page).read_text(), "python")):
        name = re.match(r"# (\w+\.py)\n", code)
        path = directory / (name[1] if name else f"block_{number}.py")
        compile(code, path, "exec")
        path.write_text(code.replace(address, replacement))
        if not name:
            unnamed.append(path)
    return unnamed


def promised_lines(program: Path) -> list[str]:
    """Return what a program prints, according to its comments."""
    promised = re.findall(r"print\(.*\)  # (.+)", program.read_text())
    assert promised, program.read_text()
    return promised


def steps_of(text: str) -> list[tuple[str, str]]:
    """Return what a reader types, and the output shown for it. In the output, a line of "..." stands for any lines."""
    steps = []
    for language, code in re.findall(r"^```(sh|console)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL):
        if language == "sh":
            steps.append((code, "...\n"))
        else:
            steps += re.findall(r"^\$ (.*\n)((?:(?!\$ ).*\n)*)", code, re.MULTILINE)
    return steps


def long_paragraphs(page: Path) -> list[str]:
    """Return the first words of each paragraph, list item or table cell that is too long."""
    texts = (plain(node).split() for node in parse(page).walk() if node.type == "inline")
    return [" ".join(words[:8]) for words in texts if len(words) > PARAGRAPH_WORDS_MAX]


def snippets_of(heading: str, language: str = "sh|console") -> list[str]:
    """Return the code in a section of the guide for provisioning by hand, up to the next heading.

    Of a transcript, this returns the lines that are typed.
    """
    section = OPERATIONS["by-hand"].partition(f"\n## {heading}\n")[2].partition("\n##")[0]
    snippets = []
    for found, code in re.findall(rf"^ *```({language})\n(.*?)^ *```$", section, re.MULTILINE | re.DOTALL):
        if found == "console":
            snippets.append("".join(re.findall(r"^ *\$ (.*\n)", code, re.MULTILINE)))
        else:
            snippets.append(textwrap.dedent(code))
    return snippets


def shell_environment(tmp_path: Path) -> dict[str, str]:
    """Return the environment of a shell that finds the programs, and none of the user's clusters."""
    return {name: value for name, value in os.environ.items() if not name.startswith("RAFTCTL_")} | {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "RAFTCTL_CONFIG": str(tmp_path / "contexts.toml"),
    }


def with_ports(text: str, base: int, ports: Sequence[int]) -> str:
    """Return a text with free ports: from `base` on for the cluster on one machine, `ports` for the three machines."""
    for number, port in enumerate(ports):
        text = text.replace(f"127.0.0.1:{7001 + number}", f"127.0.0.1:{base + number}")
        text = text.replace(f"10.0.0.1{number + 1}:7001", f"127.0.0.1:{port}")
    return text.replace("cluster init demo", f"cluster init demo --base-port {base}")


def with_ports_of_copy(text: str, base: int) -> str:
    """Return a text in which the cluster that is restored into the directory copy has the ports from `base` on."""
    for number in range(3):
        text = text.replace(f"127.0.0.1:{7101 + number}", f"127.0.0.1:{base + number}")
    return text.replace("cluster init copy", f"cluster init copy --base-port {base}")
