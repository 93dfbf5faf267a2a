"""What all clients together may make a node hold, and who is closed or waits above that. Time is simulated."""

from raftnode.daemon.network.buffer_budget import CONTENDED_FRAME_TIMEOUT, FRAME_TIMEOUT, GOING_MIN, BufferBudget
from raftnode.testing import Clock

BUDGET = 3_000_000
PIECE = 100_000


class Client:
    """A connection that sends pieces of one long frame as long as it is read."""

    def __init__(self, buffer_budget: BufferBudget) -> None:
        self.buffer_budget = buffer_budget
        self.held = 0
        self.waits = False
        self.closed = ""

    def set_over_budget(self, waits: bool) -> None:
        self.waits = waits

    def fail(self, counter: str, reason: str) -> None:
        assert counter == "clients_slow"
        self.closed = reason

    def send(self, size: int = PIECE) -> None:
        """Let a piece of the frame arrive."""
        if not (self.waits or self.closed):
            self.held += size
            self.buffer_budget.note_frame(self, self.held, begun=False)

    def end(self) -> None:
        """Let the rest of the frame arrive."""
        assert (self.waits, self.closed) == (False, "")
        self.held = 0
        self.buffer_budget.note_frame(self, 0, begun=True)


def test_a_frame_that_is_not_complete_in_time_closes_its_connection() -> None:
    """Even if a byte of it arrives now and then; and not if the bytes are of another frame each time."""
    clock = Clock()
    buffer_budget = BufferBudget(clock, BUDGET)
    slow, fast = Client(buffer_budget), Client(buffer_budget)
    for _ in range(int(FRAME_TIMEOUT)):
        assert not slow.closed
        slow.send(1)
        buffer_budget.note_frame(fast, 5, begun=True)
        clock.advance(1.0)
        buffer_budget.check()
    assert "not complete after 30 s" in slow.closed
    assert not fast.closed


def test_long_frames_of_honest_clients_end_one_after_the_other() -> None:
    """Thirty-two clients send more at once than there is room for: all come to an end, and nobody is closed."""
    clock = Clock()
    buffer_budget = BufferBudget(clock, BUDGET)
    clients, most = [Client(buffer_budget) for _ in range(32)], 0
    for _ in range(1000):
        for client in list(clients):
            client.send()
            most = max(most, buffer_budget.total)
            if client.held == 8 * PIECE:
                client.end()
                clients.remove(client)
        clock.advance(0.1)
        buffer_budget.check()
    assert (clients, buffer_budget.total, len(buffer_budget)) == ([], 0, 0)
    assert most <= 2 * BUDGET


def test_clients_that_send_no_more_give_way_to_those_that_wait() -> None:
    """Without this, others would wait for their half minute to end."""
    clock = Clock()
    buffer_budget = BufferBudget(clock, BUDGET)
    idle = [Client(buffer_budget) for _ in range(7)]
    for client in idle:
        client.send(BUDGET // 6)
    honest = Client(buffer_budget)
    honest.send()
    assert honest.waits
    for _ in range(int(CONTENDED_FRAME_TIMEOUT)):
        assert not any(client.closed for client in idle)
        clock.advance(1.0)
        buffer_budget.check()
    assert sum(bool(client.closed) for client in idle) == GOING_MIN
    honest.send()
    honest.end()


def test_small_requests_never_wait() -> None:
    """An operator is served whatever others hold."""
    buffer_budget = BufferBudget(Clock(), BUDGET)
    for _ in range(3):
        Client(buffer_budget).send(BUDGET // 2)
    small = Client(buffer_budget)
    small.send(200)
    assert not small.waits


def test_far_above_the_budget_the_oldest_is_closed() -> None:
    """Answers that nobody reads count as frames do."""
    clock = Clock()
    buffer_budget = BufferBudget(clock, BUDGET)
    readers = [Client(buffer_budget) for _ in range(9)]
    for reader in readers:
        clock.advance(0.1)
        buffer_budget.note_answers(reader, BUDGET // 2)
        assert buffer_budget.total <= 2 * BUDGET
    assert [bool(reader.closed) for reader in readers] == [True] * 5 + [False] * 4
    for reader in readers:
        buffer_budget.forget(reader)
    assert (buffer_budget.total, len(buffer_budget)) == (0, 0)


def test_a_long_frame_on_a_slow_link_may_take_long_but_not_stand_still() -> None:
    """8 MiB need 34 s at 2 Mbit/s."""
    clock = Clock()
    buffer_budget = BufferBudget(clock)
    client = Client(buffer_budget)
    for _ in range(2 * int(FRAME_TIMEOUT)):
        client.send()
        clock.advance(1.0)
        buffer_budget.check()
    assert not client.closed
    clock.advance(FRAME_TIMEOUT)
    buffer_budget.check()
    assert "a partial frame made no progress for 30 s" in client.closed
