"""Explains why a new cluster of embedded nodes accepts no calls, for its program and for raftctl."""

from typing import Final

from raftnode.cli_common.advice import join, raftctl
from raftnode.cli_common.text import name_list, printable
from raftnode.wire.client import NodeStatus
from raftnode.wire.codes import dial_refusal
from raftnode.wire.hello import REJECT_INSTANCE

_SEE: Final = "see A LOST DIRECTORY in raftnode-embedded(7)"


def awaits_founders(status: NodeStatus) -> bool:
    """Return whether an embedded node has not met every founder. One of those may have acknowledged writes."""
    return status.machine is not None and bool(status.awaited_voters)


def unmet_founders(status: NodeStatus) -> tuple[str, str]:
    """Return the fact and the advice for a node that `awaits_founders()`."""
    awaited = [printable(name) for name in status.awaited_voters]
    names = name_list(awaited)
    fact = f"the new cluster accepts no calls until it has met {names}"
    if advice := _refusal_advice(status):
        return fact, advice
    start = f"start {names}; if the cluster has had data, some nodes have lost their directories: {_SEE}"
    gone = f"only if it has never had data, and {names} {'is' if len(awaited) == 1 else 'are'} gone for good"
    return fact, f"{start}; {gone}: " + join("; ", [raftctl("member remove", name) for name in awaited])


def _refusal_advice(status: NodeStatus) -> str:
    """Return the advice if an awaited founder runs, but it and this node refuse each other; else empty."""
    advice = ""
    for member in status.members:
        if member.name not in status.awaited_voters:
            continue
        name, code = printable(member.name), dial_refusal(status, member.id)
        if code == REJECT_INSTANCE:
            return f"{name} has the data of an earlier cluster: remove no member, and {_SEE}"
        if code:
            advice = (
                f"correct why the connection to {name} is refused: {printable(status.cannot_dial.get(member.id, code))}"
            )
    return advice
