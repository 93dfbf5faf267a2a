"""Makes the manual's picture from a real run: `.venv/bin/python -m tests.support.screenshot`."""

import io
import re
import shlex
import tempfile
from pathlib import Path
from typing import Final
from xml.etree import ElementTree

from rich.console import Console
from rich.text import Text

from raftnode.testing.nodes import NodeProcesses
from tests.support.paths import ROOT
from tests.support.processes import PATIENT, free_ports
from tests.support.terminal import Terminal

PICTURE: Final = ROOT / "docs" / "images" / "status.svg"
COLUMNS: Final = 80
CHARACTER_WIDTH: Final = 12.2
"""In the units of rich's SVG."""


def record(directory: Path) -> Console:
    """Run three nodes, kill the leader, and return a console that has recorded the commands and their output."""
    console = Console(record=True, width=COLUMNS, file=io.StringIO())
    nodes = NodeProcesses(directory, [f"127.0.0.1:{port}" for port in free_ports(3)], PATIENT, cluster_name="demo")
    environment = {"RAFTCTL_ENDPOINTS": ",".join(nodes.endpoints), "RAFTCTL_CONFIG": str(directory / "contexts.toml")}

    def run(line: str) -> Text:
        with Terminal(*shlex.split(line), columns=COLUMNS, environment=environment) as terminal:
            assert terminal.end() == 0, terminal.text
        return Text.from_ansi(terminal.output.decode().replace("\r\n", "\n").rstrip())

    def prompt(line: str) -> None:
        console.print(Text.assemble(("$ ", "dim"), (line, "bold")))

    def show(line: str) -> None:
        prompt(f"raftctl {line}")
        console.print(run(line))

    try:
        nodes.start()
        nodes.wait_leader()
        run("wait --health healthy")
        show('kv put greeting "hello, raft"')
        show("status")
        leader = nodes.wait_leader()
        prompt(f"kill -9 {nodes.pid(leader)}  # {leader}, the leader")
        nodes.kill(leader)
        nodes.wait_leader(but=[leader])
        show("kv get greeting")
        show("status")
    finally:
        nodes.kill()
    return console


def picture_lines() -> list[str]:
    """Return the text of the picture, line by line."""
    lines: dict[str, str] = {}
    for piece in ElementTree.parse(PICTURE).iterfind(".//{*}text[@clip-path]"):
        row, column = piece.attrib["y"], round(float(piece.attrib["x"]) / CHARACTER_WIDTH)
        lines[row] = lines.get(row, "").ljust(column) + (piece.text or "")
    return [line.replace("\N{NO-BREAK SPACE}", " ").rstrip() for line in lines.values()]


def main() -> None:
    """Write the picture."""
    with tempfile.TemporaryDirectory() as directory:
        svg = record(Path(directory)).export_svg(title="", unique_id="status")
    # Without rich's web fonts, the picture needs no network.
    svg = re.sub(r"@font-face \{.*?\}", "", svg, flags=re.DOTALL)
    PICTURE.write_text("".join(f"{line.rstrip()}\n" for line in svg.splitlines() if line.strip()))


if __name__ == "__main__":
    main()
