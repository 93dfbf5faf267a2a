"""Predicts the cluster's quota after a plan. It does no I/O."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from raftctl.cluster.quota import falling_quota
from raftctl.deploy.facts import Facts
from raftctl.deploy.settings import SettingsFile, values_in
from raftctl.deploy.steps import Do, Plan
from raftctl.output.text import format_bytes
from raftnode.config.memory_budget import memory_budget
from raftnode.config.settings import NodeSettings

NEW_VOTES: Final = (Do.PROMOTE, Do.REPLACE, Do.RESTORE)
NEW_LIMITS: Final = (Do.START, Do.RESTART, Do.SEND_SETTINGS, Do.RELOAD_SETTINGS)


def quota_notes(facts: Facts, plan: Plan, settings: Mapping[str, SettingsFile | None]) -> list[str]:
    """Return a warning if a new voter, a setting or a smaller machine lowers the quota."""
    if facts.view is None or (quota := facts.view.quota) is None:
        return []
    voters = {member.name for member in facts.view.members if member.kind == "voter"}
    limits = {m.address: m.status.quota.memory_limit_bytes for m in facts.view.members if m.status and m.status.quota}
    changing = [place for action in NEW_VOTES for place in plan.places(action)]
    changing += [place for action in NEW_LIMITS for place in plan.places(action) if place.name in voters]
    quotas = []
    for place in changing:
        report, wanted = facts.reports[place.host], settings.get(place.name)
        values = wanted.values if wanted else values_in(report.settings) or {}
        # Only a running node shows the limit of its cgroup.
        memory = min(filter(None, (report.memory_bytes, limits.get(place.address))), default=0)
        limited = {key: value for key, value in values.items() if key.endswith("_bytes")}
        if own := memory_budget(NodeSettings.from_values(Path("node.toml"), limited), memory).quota_bytes:
            quotas.append((own, place.name))
    after, name = min(quotas, default=(0, ""))
    if not (falls := falling_quota(quota.quota_bytes, after)):
        return []
    text = f"warning: {name} lowers the cluster's quota: {falls}; the data takes {format_bytes(quota.data_bytes)}"
    if after <= quota.data_bytes:
        text += f", and does not fit: give {name} more memory or a higher limits.quota_bytes"
    return [text]
