"""A program with an embedded node, which the tests start in place of raftnode.

It serves one request on each connection to its door: a JSON array of a command's name and arguments, or ["read", key].
The answer is [outcome, value].
"""

import argparse
import asyncio
import hashlib
import json
import logging
import signal
from pathlib import Path

from raftnode.client import NotDone, OutcomeUnknown, Refused
from raftnode.embedded import Node
from tests.embedded.nodes import Registers


def door_of(data_dir: Path) -> str:
    """Return the name of the program's socket. A path could be too long, or lie on a full disk."""
    return f"\0raftnode-test-{hashlib.sha256(bytes(data_dir)).hexdigest()}"


async def answer(node: Node[Registers], name: str, *arguments: object) -> tuple[str, object]:
    try:
        if name != "read":
            return "ok", await node.apply(getattr(Registers, name), *arguments)
        await node.refresh()
        return "ok", node.machine.values.get(arguments[0]) if arguments else dict(node.machine.values)
    except (NotDone, Refused) as error:
        return "fail", str(error)
    except OutcomeUnknown as error:
        return "unknown", str(error)


async def main(data_dir: Path, **options: str | None) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(json.dumps(await answer(node, *json.loads(await reader.readline()))).encode())
        writer.close()

    async with (
        Node(data_dir, Registers(), name=data_dir.name, **options) as node,
        await asyncio.start_unix_server(serve, door_of(data_dir)),
    ):
        failed = asyncio.create_task(node.failed)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, failed.cancel)
        await asyncio.wait([failed])
        if not failed.cancelled():
            failed.result()


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("run")
    parser.add_argument("--data-dir", type=Path)
    for option in ("--join", "--address", "--credentials"):
        parser.add_argument(option)
    given = vars(parser.parse_args())
    del given["run"]
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    asyncio.run(main(**given))
