"""What locks and leases have in common: the steps from the acquisition to the release, and the report of a loss."""

from collections.abc import Callable
from functools import partial

from raftnode.client.arguments import Duration, check_callback, check_seconds
from raftnode.client.errors import LeaseLost, LockLost
from raftnode.client.forks import this_process
from raftnode.client.locks.background_renewer import BackgroundRenewer, Work
from raftnode.client.locks.lease import TTL_S_MAX, now
from raftnode.client.locks.renewer import HeldKey
from raftnode.client.store import Store


def check_ttl(ttl: Duration) -> float:
    """Return a TTL that the client can renew, in seconds. Raises TypeError, ValueError."""
    if not 0 < (seconds := check_seconds("ttl", ttl)) <= TTL_S_MAX:
        raise ValueError(f"ttl must be a number of seconds above 0, and at most {TTL_S_MAX:g}, not {ttl}")
    return seconds


class BlockGuard:
    """Lets each process use the result of a client's `method` for one block at a time."""

    def __init__(self, method: str) -> None:
        self._method = method
        self._blocks: dict[tuple[int, int], object] = {}

    def begin(self) -> None:
        """Raise RuntimeError if another block of this process has not ended."""
        if self._blocks.setdefault(this_process(), block := object()) is not block:
            raise RuntimeError(f"this object is in use: call {self._method}() again for each thread, task or block")

    def end(self) -> None:
        """Allow the next block."""
        self._blocks.pop(this_process(), None)


class Holder[T: (LockLost, LeaseLost)]:
    """Holds a lock or a lease. A subclass names it, the method that acquires it, and the error for its loss."""

    _noun: str
    _verb: str
    _error: type[T]
    _renewer: BackgroundRenewer

    def __init__(self, store: Store, on_lost: Callable[[T], object] | None) -> None:
        if on_lost is not None:
            check_callback("on_lost", on_lost, may_await=not store.blocks)
        self._store = store
        self._on_lost: Callable[[T], object] | None = on_lost
        self._callbacks: dict[HeldKey, Callable[[T], object]] = {}
        """`on_lost` for the held key, until it is due. Only the thread that pops it calls it."""
        self._block = BlockGuard(self._noun)
        self._held: HeldKey | None = None
        self._process = this_process()

    def _checked(self) -> HeldKey:
        """Return what is held, for a write that depends on it. Raises the error if it is lost."""
        held = self._holding()
        if held.lease.is_lost(now()):
            raise self._lost(held, "")
        return held

    def _lost(self, held: HeldKey, when: str) -> T:
        return self._error(f"the {self._noun} {held.name} was lost{when}: {self._renewer.why_lost(held)}")

    def _holding(self) -> HeldKey:
        if (held := self._held) is None:
            advice = f"use it in a `with` block, or call {self._verb}()"
            raise self._error(f"this client does not hold the {self._noun}: {advice}")
        if self._process != this_process():
            raise self._error(f"this process is a fork of the process that holds the {self._noun}")
        return held

    async def _hold(self, renewer: BackgroundRenewer, acquire: Work[HeldKey | None]) -> HeldKey | None:
        """Run `acquire`, and begin to renew its result, if it has one."""
        self._block.begin()
        try:
            self._held, self._renewer, self._process = None, renewer, this_process()
            held = self._held = await renewer.acquire(acquire)
            if held is None:
                self._block.end()
                return None
            if self._on_lost is not None:
                self._callbacks[held] = self._on_lost
                renewer.guard(held, partial(self._stop, held), at_close=True)
            renewer.keep(held)
        except GeneratorExit:
            raise
        except BaseException:
            await self._release("")
            raise
        return held

    def _stop(self, held: HeldKey) -> None:
        """Report that it is lost or about to be. After `on_lost` it is not renewed, so that it cannot linger."""
        if (callback := self._callbacks.pop(held, None)) is not None:
            held.lease.give_up()
            self._renewer.remove(held)
            self._renewer.report(callback, self._lost(held, ""))

    async def _release(self, when: str) -> T | None:
        """Release what this process holds, if anything. Return the error if it was lost before."""
        if (held := self._let_go()) is None:
            return None
        renewer, callback = self._renewer, self._callbacks.pop(held, None)

        async def release() -> T | None:
            if await renewer.release(held):
                return None
            if callback is not None:
                renewer.report(callback, self._lost(held, ""))
            return self._lost(held, when)

        return await renewer.finish(release)

    def _let_go(self) -> HeldKey | None:
        """End the block and the renewals, and return the key to release. A fork leaves it to its parent."""
        held = self._held if self._process == this_process() else None
        if held is not None:
            self._renewer.remove(held)
        self._held = None
        self._block.end()
        return held


def end_block(lost: LockLost | LeaseLost | None, error: BaseException | None) -> None:
    """Raise a loss at the end of its block. If the block raises `error`, add the loss to it as a note."""
    if lost is None or isinstance(error, type(lost)):
        return
    if error is None:
        raise lost
    error.add_note(str(lost))
