"""Completion by the shells themselves, at a terminal."""

import os
import shlex
import shutil
from pathlib import Path

import pytest

from raftctl.completion.shells import SCRIPTS
from tests.raftctl.conftest import Cli
from tests.raftctl.hard_names import KEYS, fill
from tests.support.fake_node import FakeCluster
from tests.support.processes import python_module
from tests.support.terminal import Terminal

START = {
    "bash": ("--rcfile", "start.bash", "-i"),
    "zsh": ("-i",),
    "fish": ("-i", "-C", "raftctl completion fish | source"),
}
"""How each shell starts with the script that it is told to load."""


LINES: dict[str, list[str]] = {
    "raftctl kv g\tus\t": ["kv", "get", KEYS[0]],
    "raftctl kv get it\t": ["kv", "get", KEYS[1]],
    "raftctl kv get 'say\t": ["kv", "get", KEYS[2]],
    "raftctl kv get -- -\t": ["kv", "get", "--", KEYS[3]],
    "raftctl kv get Ü\t": ["kv", "get", KEYS[4]],
    "raftctl kv get esc\t": ["kv", "get", "esc"],
    "raftctl member drain w\t": ["member", "drain", "with space"],
    "raftctl status --cont\tx": ["status", "--context", "x"],
    "raftctl status --context=pr\t": ["status", "--context=prod [eu]"],
    "raftctl snapshot verify my\tda\t": ["snapshot", "verify", "my backups/daily 1.snap"],
    "raftctl status >my\tda\t": ["status"],
    "raftnode r\t--config=my\tda\t": ["run", "--config=my backups/daily 1.snap"],
}
"""What is typed, and what the program then gets. A tab completes."""


@pytest.mark.parametrize("shell", SCRIPTS)
def test_each_shell_completes_what_exists(
    shell: str, cluster: FakeCluster, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each line is typed at a terminal and run: the program must get the very word, whatever is in it."""
    if shutil.which(shell) is None:
        pytest.skip(f"{shell} is not installed")
    fill(cluster, cli, monkeypatch)
    got = tmp_path / "got"
    for program in ("raftctl", "raftnode"):
        path = tmp_path / program
        path.write_text(
            f'#!/bin/sh\n[ $1 != completion ] || exec {shlex.join(python_module("raftctl"))} "$@"\n'
            f"printf '%s\\0' \"$@\" >{got}.part && mv {got}.part {got}\n"
        )
        path.chmod(0o755)
    (tmp_path / "start.bash").write_text("source <(raftctl completion bash)")
    (tmp_path / ".zshrc").write_text("autoload -U compinit; compinit -u; source <(raftctl completion zsh)")
    # Where this is missing, fish reads all manual pages of the machine in the background.
    (generated := tmp_path / ".local" / "share" / "fish" / "generated_completions").mkdir(parents=True)
    # What fish derives from the manual page must not make --context ambiguous.
    (generated / "raftctl.fish").write_text("complete -c raftctl -l contents")
    (tmp_path / "my backups").mkdir()
    (tmp_path / "my backups" / "daily 1.snap").touch()
    monkeypatch.chdir(tmp_path)
    environment = {
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "XDG_RUNTIME_DIR": str(tmp_path),
        "LC_ALL": "C.UTF-8",
    }
    with Terminal(program=(shell, *START[shell]), columns=200, environment=environment) as terminal:
        terminal.wait_for(lambda screen: bool(screen))  # the prompt
        for line, words in LINES.items():
            terminal.type(f"{line}\n")
            terminal.wait_for(lambda _: got.exists())
            assert got.read_text().split("\0")[:-1] == words
            got.unlink()
    assert not (tmp_path / "oops").exists(), "no key is a command"
