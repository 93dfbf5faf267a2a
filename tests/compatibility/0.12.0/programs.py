"""A program for version 0.12.0: the list of clients, and a member by its IP address. Its argument is HOST:PORT."""

import json
import subprocess
import sys
from typing import Any

from raftnode.client import Client

ADDRESS = sys.argv[1]


def raftctl(*words: str, exit_code: int = 0) -> str:
    """Run a command that has to exit with this code, and return what it prints."""
    command = [sys.executable, "-P", "-m", "raftctl", *words, "-e", ADDRESS, "--timeout", "60s"]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True)
    assert done.returncode == exit_code, (words, done.returncode, done.stdout)
    return done.stdout


def report(*words: str) -> Any:
    return json.loads(raftctl(*words, "-o", "json"))


def find_this_program(client: Client) -> None:
    client.put("app/color", "red")
    found = report("clients")
    (row,) = (row for row in found["clients"] if row["program"] == "programs.py")
    assert (row["client"], row["via"], row["gateway"]) == (None, "n1", False)
    assert min(row["connections"], row["requests"], row["bytes_in"], row["bytes_out"]) > 0
    assert [server["missing"] for server in found["servers"]] == [None]
    assert raftctl("clients", "n1").split()[:4] == ["CLIENT", "PROGRAM", "HOST", "VIA"]


def name_the_member_to_replace() -> None:
    """An IP address names the only member there."""
    new = ("n2", "--address", "127.0.0.1:9", "--dry-run")
    assert report("member", "replace", ADDRESS.rpartition(":")[0], *new)["replaced"] == {"id": 1, "name": "n1"}
    raftctl("member", "replace", "node1", *new, exit_code=3)
    raftctl("member", "replace", "", *new, exit_code=2)


if __name__ == "__main__":
    with Client(ADDRESS, timeout=60) as shared:
        find_this_program(shared)
    name_the_member_to_replace()
