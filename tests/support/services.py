"""Runs the programs of examples/services."""

import contextlib
import http.client
import json
import os
import re
import subprocess
import sys
from collections.abc import Mapping
from functools import cached_property
from pathlib import Path
from typing import Self

from tests.support.paths import ROOT
from tests.support.processes import READY_SECONDS
from tests.support.waiting import wait_until

SERVICES = ROOT / "examples" / "services"


class Program:
    """An example that runs in a separate process. Its output goes to `log`."""

    def __init__(self, log: Path, variables: Mapping[str, str], *command: str) -> None:
        self.log = log
        with self.log.open("wb") as output:
            self.process = subprocess.Popen(
                [sys.executable, *command],
                cwd=SERVICES,
                env=os.environ | variables,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def text(self) -> str:
        """Return all that it has printed."""
        return self.log.read_text()


class Service(Program):
    """flags.py under uvicorn, on a port that the system chooses."""

    def __init__(self, log: Path, variables: Mapping[str, str]) -> None:
        super().__init__(log, variables, "-m", "uvicorn", "flags:app", "--port", "0")

    @cached_property
    def port(self) -> int:
        """The port, once uvicorn listens."""
        wait_until(lambda: "Uvicorn running on" in self.text(), "uvicorn listens")
        return int(re.findall(r"running on http://127\.0\.0\.1:(\d+) ", self.text())[0])

    def ask(self, method: str, path: str, body: str | None = None) -> tuple[int, str]:
        """Return the status and the text of an answer."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=READY_SECONDS)
        with contextlib.closing(connection):
            connection.request(method, path, body)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def change(self, flag: str, value: str) -> None:
        """Change a flag, as often as it takes. The service must have the new value at once."""
        wait_until(lambda: self.ask("PUT", f"/flags/{flag}", value) == (200, value), "the flag changes")
        assert self.ask("GET", f"/flags/{flag}") == (200, value)

    def follows(self) -> bool:
        status, text = self.ask("GET", "/health")
        assert status == 200
        return bool(json.loads(text)["follows"])
