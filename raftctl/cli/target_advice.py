"""Advice for a target that does not fit the nodes that answer: they have another cluster id, or other TLS."""

import os
from typing import Final

from raftctl.local.contexts import contexts_for, current_context
from raftctl.local.target import Flags, Target
from raftnode.cli_common.advice import advise, advise_shell
from raftnode.cli_common.errors import CommandError
from raftnode.cli_common.text import quote
from raftnode.client.errors import NoNodeAnswers, WrongCluster
from raftnode.client.variables import CREDENTIALS, PINNED

_OTHER_TLS: Final = ("E_TLS_CA", "E_TLS_NAME", "E_TLS_PLAIN", "E_TLS_REQUIRED")
"""The codes of the errors that the nodes of another cluster can cause before they show its id."""


def mismatch_advice(error: CommandError, flags: Flags, target: Target, deployment: str) -> str:
    """Return the advice for an error, or "" if the target may fit. `deployment` is its cluster file, if known."""
    cause = error.__cause__
    is_foreign = isinstance(cause, WrongCluster) or error.code in _OTHER_TLS
    if is_foreign and flags.endpoint and flags.context and (owner := target.id_origin.context):
        # Without the id, or with another context, the command would change the cluster that it has just refused.
        expected = f"context {owner} is for cluster {target.cluster_id}"
        return f"{expected}: check the address of -e and any tunnel behind it, or leave out -e"
    if isinstance(cause, WrongCluster):
        return _id_advice(cause, target, deployment)
    # A recreated cluster may have fewer nodes, so that most endpoints are silent.
    has_stranger = isinstance(cause, NoNodeAnswers) and any(failure.foreign for failure in cause.failures.values())
    if has_stranger and (owner := target.id_origin.context):
        return _recreated_advice(owner, "")
    # A misspelled directory should be corrected. Another context may have other rights.
    if is_foreign or (error.code == "E_TLS_FILES" and os.path.isdir(target.credentials)):
        return _credentials_advice(flags, target, is_plain=error.code == "E_TLS_PLAIN")
    if error.code == "E_TLS_FILES" and (owner := target.credentials_origin.context):
        # `cluster init --tls` saves a context, which outlives the cluster's directory.
        return advise(f"context {owner} names that directory; only if its cluster is gone", "context delete", owner)
    return ""


def _id_advice(cause: WrongCluster, target: Target, deployment: str) -> str:
    if (name := target.origin.context) and cause.is_mixed and not target.cluster_id:
        (_, most), _ = max(cause.found.items(), key=lambda found: len(found[1]))
        return advise(f"if context {name} means cluster {most}, save that", "context set", name, "--cluster-id", most)
    if target.id_origin.variable == PINNED:
        reason = f"{PINNED} has that id; check any tunnel; only if its cluster was recreated on purpose"
        return advise_shell(reason, f"unset {PINNED}")
    owner = target.id_origin.context
    if not owner:
        return ""
    if deployment:
        # Without its id, a drill's context would write through production's tunnel.
        return advise("check the deployment, and any tunnels to it", "deploy", deployment, "--dry-run")
    found = [cluster_id for _, cluster_id in cause.found]
    is_lasting = len(found) == 1 and not any(status.is_temporary for status in cause.statuses)
    return _recreated_advice(owner, found[0] if is_lasting else "")


def _recreated_advice(name: str, new_id: str) -> str:
    """Return the command that lets a context reach its recreated cluster. Without `new_id`, the next answer decides."""
    reason = f"check the addresses of context {name}, and any tunnel; only if its cluster was recreated on purpose"
    return advise(reason, "context set", name, "--cluster-id", new_id)


def _credentials_advice(flags: Flags, target: Target, *, is_plain: bool) -> str:
    given = flags.credentials
    from_environment = not given and os.environ.get(CREDENTIALS)
    fitting = contexts_for(target.endpoints, target.credentials, with_credentials=not is_plain)
    if fitting and not (is_plain and from_environment):
        has = "does without" if is_plain else "has"
        use = f"use --context {quote(fitting[0])} {'instead of --credentials' if given else 'for this command'}"
        if given and fitting[0] == (target.origin.context or current_context(target.endpoints)[0]):
            use = "leave out --credentials"
        return f"context {fitting[0]} {has} credentials for this address: {use}"
    if is_plain and not from_environment and (owner := target.credentials_origin.context):
        return advise(f"context {owner} has them", "context set", owner, "--credentials", "")
    return ""
