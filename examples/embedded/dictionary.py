"""A replicated dictionary, in which each node enters its process id. It takes the arguments of counter.py."""

import asyncio
import os
import sys

from raftnode.embedded import Machine, Node, command


class Dictionary(Machine):
    items: dict[str, str] = {}

    @command
    def put(self, key: str, value: str) -> None:
        self.items[key] = value

    @command
    def pop(self, key: str) -> str:
        return self.items.pop(key)  # The caller gets the KeyError.


async def main(directory: str, name: str, *members: str) -> None:
    async with Node(directory, Dictionary(), name=name, members=dict(each.split("=") for each in members)) as node:
        try:
            print("my last process was", await node.apply(Dictionary.pop, name))
        except KeyError:
            print("this is my first start")
        await node.apply(Dictionary.put, name, str(os.getpid()))
        while True:
            await node.refresh()  # Without this, the local copy may be behind.
            print(node.machine.items, flush=True)
            await asyncio.sleep(1)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
