"""Looks for the leader behind endpoints that may be load balancers.

A balancer chooses a node for each connection, and nothing on the wire distinguishes it from a forwarded port. So if the
leader's own address does not work, a round retires its connection to the endpoint's node, and dials again. Once the
leader has answered, the dispatcher uses a `MemberAddress`, so that every further connection checks its node.
"""

from collections.abc import Callable, Collection, Container, Iterable
from typing import Final

from raftnode.client.connections.liveness import may_be_balancer
from raftnode.client.connections.membership import find_leader
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import Answers, Round
from raftnode.client.dispatch.network import ClientNetwork
from raftnode.client.dispatch.redial import Redial, is_miss
from raftnode.client.errors import ConnectionFailed
from raftnode.wire.client import Failed, StatusResult

OWN_ADDRESS_WAIT_S: Final = 0.2
"""How long the members' own addresses may be silent before an endpoint is dialed again. A slow link adds to it."""


class BalancedRound(Round[StatusResult]):
    """Asks for statuses, and dials `endpoints` again until the leader answers. An endpoint's last answer counts.

    The `silent` addresses have had their chance in an earlier round. They are asked, but do not delay a redial.
    """

    def __init__(
        self,
        network: ClientNetwork,
        endpoints: Collection[str],
        addresses: Iterable[str],
        deadline: Deadline,
        *,
        enough: Callable[[Answers[StatusResult]], bool],
        head_start: float = 0.0,
        silent: Container[str] = (),
    ) -> None:
        super().__init__(addresses, deadline, enough=enough, head_start=head_start)
        self.left: set[str] = set()
        """The endpoints whose connection this round has given up, without an answer on a new one."""
        self._silent = silent
        self._network = network
        self._outage = network.guard.outage
        self._endpoints = endpoints
        self._knows_leader = False
        """Whether any answer has named a leader. A later answer at the same endpoint does not undo that."""
        self._others_wait: Deadline | None = None
        """Until when silent addresses delay a redial, or None before the first one is planned."""

    def on_answer(self, address: str, answer: StatusResult | Failed) -> None:
        super().on_answer(address, answer)
        self.left.discard(address)
        if isinstance(answer, Failed):
            return
        self._knows_leader |= answer.status.leader_address != ""
        if address in self._endpoints and answer.status.address != address:
            self._plan(address, answer.status.node_id)

    def on_failure(self, failure: ConnectionFailed) -> None:
        super().on_failure(failure)
        if self._may_be_balancer(failure.address) and is_miss(failure):
            self._plan(failure.address, failure.reason)

    def _may_be_balancer(self, address: str) -> bool:
        return address in self._endpoints and may_be_balancer(address, self._network.guard)

    def _plan(self, address: str, outcome: int | str) -> None:
        redial = self._redials[address]
        redial.plan(outcome)
        if self._others_wait is None:
            self._others_wait = self.deadline.capped(OWN_ADDRESS_WAIT_S + redial.try_s)

    def planned(self) -> list[Redial]:
        planned = super().planned()
        if not planned or not self._is_leader_hidden():
            return []
        if self._outage.is_long and not self._knows_leader:
            # There is probably no leader to find, so each round tries only one more node.
            kept = () if self._outage.stay.passed else self.answers.answers
            planned = [redial for redial in planned if redial.tries == 1 and redial.address not in kept]
        unsettled = [address for address in self.active if not self.answers.is_settled(address)]
        may_answer = any(address not in self._silent for address in [*unsettled, *self._waiting])
        if may_answer and self._others_wait is not None and not self._others_wait.passed:
            return []
        if self.welcomed.intersection(unsettled):
            return []
        return [r for r in planned if r.address in self.answers.answers or self._may_be_balancer(r.address)]

    def _is_leader_hidden(self) -> bool:
        """Return whether there may be a leader that only another connection to an endpoint can reach."""
        statuses = [answer.status for answer in self.answers.answers.values()]
        if find_leader(statuses) is not None:
            return False
        answered = {status.node_id for status in statuses}
        members = {member.id for status in statuses for member in status.members}
        if members and members <= answered:
            return False
        if not self._reaches_own_address():
            return True
        stopped = self.answers.not_listening
        followers = [status for status in statuses if status.leader_address]
        return any(s.leader_id not in answered and s.leader_address not in stopped for s in followers)

    def _reaches_own_address(self) -> bool:
        return any(answer.status.address == address for address, answer in self.answers.answers.items())

    def due(self) -> list[str]:
        due = super().due()
        for address in due:
            if (earlier := self.answers.answers.get(address)) is not None:
                self._network.retire(address, earlier.status.node_id)
                self.left.add(address)
                self._outage.stay = self._outage.pause()
        return due
