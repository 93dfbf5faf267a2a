"""Keeps the operator's files up to date: the ids in the cluster file, the contexts, and the targets for Prometheus."""

import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from raftctl.deploy.facts import Facts
from raftctl.deploy.settings import values_in
from raftctl.deploy.state import update_gitignore
from raftctl.local.atomic_write import whole_file
from raftctl.local.cluster_edit import unique_ids, write_ids
from raftctl.local.contexts import EndpointSource, changing_contexts, config_path
from raftctl.local.credentials import load_credentials
from raftctl.local.overrides import override_warning
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError
from raftnode.config.cluster_file import ClusterFile
from raftnode.wire.address import parse_address, same_address
from raftnode.wire.files import expand_home

TARGETS: Final = "targets.json"
GATEWAY_PORT: Final = 2379

OnSwitch = Callable[[list[str]], None] | None
"""Called with the warnings for the operator, after the cluster's own context has become current."""


def update_records(facts: Facts, *, dry_run: bool, on_switch: OnSwitch = None) -> tuple[str, ...]:
    """Make the records match a cluster that has a leader. Return the names of those that were out of date."""
    assert facts.view is not None, "there is a leader"
    file = facts.file
    ids = unique_ids(file, {member.name: member.id for member in facts.view.members})
    has_wrong_ids = file.id != facts.cluster_id or any(ids[node.name] != node.id for node in file.nodes)
    if has_wrong_ids and not dry_run:
        write_ids(file, facts.cluster_id, ids)
    changes = {
        f"the ids in {file.path.name}": has_wrong_ids,
        "the context": update_contexts(facts, dry_run=dry_run, on_switch=on_switch),
        ".gitignore": update_gitignore(file.path, dry_run=dry_run),
        TARGETS: _update_targets(facts, dry_run=dry_run),
    }
    return tuple(name for name, is_changed in changes.items() if is_changed)


def is_own_context(context: EndpointSource, file: ClusterFile) -> bool:
    """Return whether a context has credentials from the pki/ beside this file."""
    return Path(expand_home(context.credentials or "/")).resolve().parent == (file.path.parent / "pki").resolve()


def _may_be_for(context: EndpointSource, file: ClusterFile) -> bool:
    """Return False if the certificate of a context is for a cluster with another name."""
    try:
        own = load_credentials(context.credentials, context.token_file).credentials
    except CommandError:
        return True
    return own.owner is None or own.owner.cluster == file.name


def _follows_restore(context: EndpointSource, facts: Facts) -> bool:
    """Return whether a context belongs to a replaced cluster, and not to production beside a drill."""
    if context.cluster_id not in facts.state.old_ids or not _may_be_for(context, facts.file):
        return False
    hosts = {parse_address(address)[0] for address in context.endpoints}
    return is_own_context(context, facts.file) or any(place.host in hosts for place in facts.members)


def _endpoints(context: EndpointSource, facts: Facts) -> tuple[str, ...]:
    """Return a context's new endpoints. Those that no member has ever had stay, such as a tunnel or a balancer."""
    members = [place.address for place in facts.members]
    known = facts.state.addresses.union(members)
    kept = tuple(e for e in context.endpoints if not any(same_address(e, address) for address in known))
    if kept and kept == tuple(context.endpoints) and context.cluster_id in ("", facts.cluster_id):
        return kept
    return (*kept, *members)


def update_contexts(facts: Facts, *, dry_run: bool, on_switch: OnSwitch = None) -> bool:
    """Save a context with the cluster's name, and give the contexts of a replaced cluster the new id."""
    file = facts.file
    if facts.cannot_sign and facts.admin not in facts.certificates:
        return False
    admin = os.path.abspath(file.path.parent / "pki" / facts.admin)
    with changing_contexts(config_path(), dry_run=dry_run) as contexts:
        before, former = dict(contexts.saved), contexts.current
        for name, context in before.items():
            if _follows_restore(context, facts):
                contexts.saved[name] = context._replace(cluster_id=facts.cluster_id)
            if context.credentials and Path(expand_home(context.credentials)).resolve() in facts.revoked_admins:
                contexts.saved[name] = contexts.saved[name]._replace(credentials=admin)
        own = contexts.saved.get(file.name)
        # The credentials may have been lost with their directory.
        if own is None or (
            own.cluster_id == facts.cluster_id and own.credentials and not os.path.isdir(expand_home(own.credentials))
        ):
            own = EndpointSource((), credentials=admin)
            contexts.current = file.name
        if is_own_context(own, file) or own.cluster_id == facts.cluster_id:
            contexts.saved[file.name] = own._replace(endpoints=_endpoints(own, facts), cluster_id=facts.cluster_id)
    if on_switch and former != contexts.current:
        warnings: list[str] = []
        if former in before:
            reason = f"warning: the current context is now {file.name}, not {former}; to switch back"
            warnings.append(advise(reason, "context use", former))
        if overridden := override_warning(contexts):
            warnings.append(overridden)
        on_switch(warnings)
    return contexts.saved != before


def _update_targets(facts: Facts, *, dry_run: bool) -> bool:
    """Write the file for `file_sd_configs`. A machine that is off stays a target, so that its alert fires."""
    path = facts.file.path.with_name(TARGETS)
    before = read_targets(path)
    nodes, gateways = [], []
    for place in facts.members:
        host, report = place.address.rpartition(":")[0], facts.reports.get(place.host)
        values = values_in(report.settings) if report and report.identity else None
        if values is None:
            nodes += [target for target in _node_targets(before) if target.startswith(f"{host}:")]
        elif listen := values.get("http.listen"):
            bound, port = parse_address(listen)
            nodes.append(f"{host}:{port}" if bound in ("0.0.0.0", "::") else listen)
        if facts.state.has_gateways:
            gateways.append(f"{host}:{GATEWAY_PORT}")
    groups: list[dict[str, Any]] = [
        {"targets": nodes, "labels": {"job": "raft"}},
        {"targets": gateways, "labels": {"job": "raft-gateway", "__scheme__": "https"}},
    ]
    after = f"{json.dumps(groups, indent=2)}\n".encode()
    if after != before and not dry_run:
        with whole_file(str(path), replace=True, exact_mode=0o644) as write:
            write(after)
    return after != before


def read_targets(path: Path) -> bytes:
    """Return the content of a file of targets, or b"" if it is missing."""
    return path.read_bytes() if path.exists() else b""


def targets_advice(path: Path, before: bytes) -> list[str]:
    """Return the advice to copy the targets, if they differ from `before` and either version lists a node."""
    after = read_targets(path)
    if after != before and (_node_targets(before) or _node_targets(after)):
        return [f"{path} has changed; if you use Prometheus, copy the file there again"]
    return []


def _node_targets(content: bytes) -> list[str]:
    """Return the nodes in a file of targets; none if it is missing or damaged."""
    try:
        return [str(target) for target in json.loads(content)[0]["targets"]]
    except ValueError, LookupError, TypeError:
        return []
