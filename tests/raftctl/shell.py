"""Keys that are hard to quote, and what bash reads from a printed command."""

import os
import subprocess
from typing import Any

from hypothesis import strategies as st

from raftctl.cli import registry
from raftctl.output.shell_commands import wrap
from raftnode.cli_common.text import printable
from raftnode.command_line.parser import parse

PIECES = [*(bytes([byte]) for byte in b"a -'\"\\$;,()`\n\t\0\xff"), b"  ", b"--", b"raftctl", b"\\n", "\u00e9".encode()]


KEYS = st.lists(st.sampled_from(PIECES), min_size=1, max_size=8).map(b"".join)


def pasted(text: str, width: int = 0) -> dict[str, Any]:
    """Return the parameters of the command at the end of a message, after bash has read it from the terminal."""
    before, _, command = text.partition("raftctl ")
    shown = "\n".join(wrap("", printable(before), width, "  ", command=printable(f"raftctl {command}")))
    script = f'raftctl() {{ printf "%s\\0" "$@"; }}\n{shown[shown.index("raftctl") :]}'
    printed = subprocess.run(["bash", "-c", script], capture_output=True, check=True).stdout
    found = registry.find([os.fsdecode(word) for word in printed.split(b"\0")[:-1]])
    assert found is not None, shown
    raw = parse(registry.load(found[0]), found[1])
    assert raw is not None, shown
    return registry.load(found[0]).bind(raw)
