"""Finds the problems with the quota, for `status` and `doctor`.

They do not make a cluster degraded, because the rolling restart that raises the quota waits for a healthy cluster.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from raftctl.cluster.problems import Problem
from raftctl.cluster.view import View
from raftctl.output.text import escape_text, format_bytes
from raftnode.cli_common.advice import raftctl
from raftnode.cli_common.dev_advice import REPLACE_DEV
from raftnode.cli_common.text import name_list
from raftnode.wire.limits import nearly_fills

EXCEEDED: Final = "quota.exceeded"


def quota_problems(view: View) -> Iterator[Problem]:
    """Give a problem if the data is near the cluster's quota, and for each non-voter that is too small for the data."""
    if (quota := view.quota) is None:
        return
    size = f"the data takes {format_bytes(quota.data_bytes)}"
    small = {
        member.name: own.own_quota_bytes
        for member in view.members
        if member.status and (own := member.status.quota) and nearly_fills(quota.data_bytes, own.own_quota_bytes)
    }
    if not nearly_fills(quota.data_bytes, quota.quota_bytes):
        for name, limit in small.items():
            fact = f"{size}, and {name} has room for {format_bytes(limit)}, but only voters limit the data"
            yield Problem("quota.small-member", name, escape_text(fact), _advice(view, [name]), members=(name,))
        return
    fact = f"{size}, {quota.data_bytes * 100 // quota.quota_bytes}% of the quota of {format_bytes(quota.quota_bytes)}"
    names = tuple(sorted({quota.member, *small}))
    advice = _advice(view, names)
    if any(member.name == quota.member and member.status is None for member in view.members):
        advice += escape_text(f"; the quota of {quota.member} applies until it is restarted or removed")
    advice, usage = advice + "; see what fills the store", raftctl("kv usage")
    if quota.is_exceeded:
        yield Problem(
            EXCEEDED, quota.member, f"{fact}, so writes that add data are refused", advice, usage, members=names
        )
    else:
        yield Problem("quota.nearly-full", quota.member, fact, advice, usage, members=names)


def own_quotas(view: View) -> dict[str, int]:
    """Return the members' quotas by name, as far as they are known."""
    known = {m.name: m.status.quota.own_quota_bytes for m in view.members if m.status and m.status.quota}
    return ({view.quota.member: view.quota.quota_bytes} if view.quota else {}) | known


def falling_quota(before: int, after: int) -> str:
    """Return a change of the quota for a plan; empty unless it falls. 0 means no quota."""
    if not after or 0 < before <= after:
        return ""
    return f"{format_bytes(before) if before else 'none'} -> {format_bytes(after)}"


def _advice(view: View, names: Sequence[str]) -> str:
    if any(member.is_temporary for member in view.members):
        return "delete keys or revoke leases, because a restart deletes the data of a node with --dev; " + REPLACE_DEV
    restart = f"restart {name_list(names)} with more memory or a higher limits.quota_bytes"
    return escape_text(f"delete keys or revoke leases, or {restart}")
