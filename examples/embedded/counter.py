"""A replicated counter: python counter.py DIRECTORY NAME a=HOST:PORT b=HOST:PORT c=HOST:PORT"""

import asyncio
import sys

from raftnode.embedded import Machine, Node, command


class Counter(Machine):
    value: int = 0

    @command
    def add(self, by: int) -> int:
        self.value += by
        return self.value


async def main(directory: str, name: str, *members: str) -> None:
    async with Node(directory, Counter(), name=name, members=dict(each.split("=") for each in members)) as node:
        while True:
            print(await node.apply(Counter.add, 1), flush=True)
            await asyncio.sleep(1)


asyncio.run(main(*sys.argv[1:]))
