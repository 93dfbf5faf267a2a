"""Decides whether the vote of a removed member was given again. It does no I/O.

`member replace` records in the new member whose place it takes. Other commands record nothing, so their votes are
counted: each fills the vacancy of another voter while there is one, and else the vacancy in question.

    remove n3, add n4                 n4 has the vote of n3
    remove n2, remove n3, add n4      n4 may have either vote
"""

from collections.abc import Mapping, Set
from typing import NamedTuple


class Claims(NamedTuple):
    """The nodes that got a vote after a voter's removal without a record of whose it was: their names by their ids."""

    certain: dict[int, str]
    """No other vote was vacant."""
    possible: dict[int, str]
    """Another vote was vacant too."""


def claims_on_vote(
    old: int,
    left_at: int,
    *,
    promoted: Mapping[int, Mapping[int, str]],
    unseated: Mapping[int, Set[int]],
    replaced: Mapping[int, int],
    before: float,
) -> Claims:
    """Return who may have got the vote that the node `old` lost at the index `left_at`, up to the index `before`.

    `promoted`, `unseated` and `replaced` are those of `Removals`.
    """
    claims = Claims({}, {})
    accounted = {old, *replaced.values()}
    voteless: set[int] = set()
    vacancies = 0
    for index in sorted(promoted.keys() | unseated.keys()):
        if index >= before:
            break
        losers = set(unseated.get(index, ())) - voteless
        winners = promoted.get(index, {})
        # A record explains only a node's first vote.
        unexplained = [node for node in sorted(winners) if node not in replaced or node in voteless]
        voteless = (voteless | losers).difference(winners)
        vacated = len(losers - accounted)
        vacancies += max(0, vacated - len(unexplained))
        # The first of them have swapped places with the losers.
        for node in unexplained[vacated:]:
            if index > left_at:
                (claims.possible if vacancies else claims.certain)[node] = winners[node]
            vacancies = max(0, vacancies - 1)
    return claims
