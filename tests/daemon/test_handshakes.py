"""Handshakes in small portions: members' first, and what has begun before the next one begins."""

import asyncio

from raftnode.daemon.tls.handshakes import STEPS_PER_ITERATION, Handshakes


class Caller:
    """Notes its name when its turn has come."""

    def __init__(self, name: str, served: list[str]) -> None:
        self.name, self._served = name, served

    def shake_hands(self) -> None:
        self._served.append(self.name)


class Client:
    """Waits for its second step as soon as it has made the first."""

    def __init__(self, handshakes: Handshakes) -> None:
        self.steps = 0
        self._handshakes = handshakes

    def shake_hands(self) -> None:
        self.steps += 1
        if self.steps < 2:
            self._handshakes.add(self, is_member=False, has_begun=True)


def test_each_turn_of_the_loop_makes_a_few_steps_members_first() -> None:
    """A thousand clients do not keep a member waiting, nor the loop from its other work."""

    async def main() -> None:
        handshakes = Handshakes()
        served: list[str] = []
        for number in range(1000):
            handshakes.add(Caller(f"client {number}", served), is_member=False)
        gone = Caller("gone", served)
        handshakes.add(gone, is_member=True)
        handshakes.add(Caller("member", served), is_member=True)
        handshakes.forget(gone)
        assert served == []
        for turn in range(1, 4):
            await asyncio.sleep(0)
            assert len(served) == turn * STEPS_PER_ITERATION
        assert served[:3] == ["member", "client 999", "client 998"]
        handshakes.add(Caller("another member", served), is_member=True)
        await asyncio.sleep(0)
        assert served[3 * STEPS_PER_ITERATION] == "another member"
        while len(handshakes):
            await asyncio.sleep(0)
        assert len(served) == 1002

    asyncio.run(main())


def test_a_crowd_that_comes_at_once_gets_in_one_after_the_other() -> None:
    """Each made its first step before anybody made a second: when their time was over, nobody had got in."""

    async def main() -> None:
        handshakes = Handshakes()
        clients = [Client(handshakes) for _ in range(1000)]
        for client in clients:
            handshakes.add(client, is_member=False)
        for _ in range(100):
            await asyncio.sleep(0)
        assert sum(client.steps for client in clients) == 100 * STEPS_PER_ITERATION
        assert sum(client.steps == 1 for client in clients) <= 1

    asyncio.run(main())


def test_who_needs_many_steps_holds_up_nobody_else() -> None:
    """Bytes that come one by one want a step each; a client that comes meanwhile is served at once."""

    async def main() -> None:
        handshakes = Handshakes()

        class Slow(Caller):
            def shake_hands(self) -> None:
                handshakes.add(self, is_member=False, has_begun=True)

        for _ in range(100):
            handshakes.add(Slow("slow", []), is_member=False, has_begun=True)
        client = Client(handshakes)
        handshakes.add(client, is_member=False)
        await asyncio.sleep(0)
        assert client.steps == 1
        for _ in range(2 * 100 // STEPS_PER_ITERATION):
            await asyncio.sleep(0)
        assert client.steps == 2

    asyncio.run(main())
