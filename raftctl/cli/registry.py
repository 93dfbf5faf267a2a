"""Every command and its module, which is loaded when the command is used."""

from collections.abc import Container, Sequence
from importlib import import_module
from types import CodeType
from typing import Final

from raftctl.cli.command import Command

COMMANDS: Final = {
    "status": "status:status",
    "top": "top:top",
    "wait": "wait:wait",
    "whoami": "whoami:whoami",
    "cluster init": "cluster.init:init",
    "cluster up": "cluster.local:up",
    "cluster down": "cluster.local:down",
    "cluster list": "cluster.local:list_nodes",
    "cluster plan": "cluster.apply:plan",
    "cluster apply": "cluster.apply:apply",
    "cluster bench": "cluster.bench:bench",
    "cluster health": "cluster.health:health",
    "cluster verify": "cluster.verify:verify",
    "member list": "member.commands:list_members",
    "member add": "member.join:add",
    "member promote": "member.commands:promote",
    "member demote": "member.commands:demote",
    "member remove": "member.commands:remove",
    "member replace": "member.join:replace",
    "member transfer": "member.commands:transfer",
    "member can-stop": "member.commands:can_stop",
    "member drain": "member.commands:drain",
    "member undrain": "member.commands:undrain",
    "member update": "member.update:update",
    "log range": "log.entries:range_",
    "log tail": "log.entries:tail",
    "log info": "log.overview:info",
    "log verify": "log.overview:verify",
    "log stats": "log.overview:stats",
    "log export": "log.entries:export",
    "log diff": "log.compare:diff",
    "log bisect": "log.compare:bisect",
    "snapshot trigger": "snapshot.commands:trigger",
    "snapshot list": "snapshot.commands:list_snapshots",
    "snapshot save": "snapshot.save:save",
    "snapshot inspect": "snapshot.commands:inspect",
    "snapshot verify": "snapshot.commands:verify",
    "snapshot restore": "snapshot.restore:restore",
    "snapshot rehearse": "snapshot.rehearse:rehearse",
    "events list": "events.recorded:list_events",
    "events tail": "events.recorded:tail",
    "events explain": "events.explain:explain",
    "kv get": "kv.get:get",
    "kv list": "kv.list:list_keys",
    "kv watch": "kv.watch:watch",
    "kv put": "kv.writes:put",
    "kv delete": "kv.writes:delete",
    "kv cas": "kv.writes:cas",
    "kv incr": "kv.writes:incr",
    "kv txn": "kv.txn:txn",
    "kv history": "kv.history:history",
    "kv export": "kv.export:export",
    "kv import": "kv.import_:import_",
    "lock": "lock.commands:lock",
    "elect": "lock.commands:elect",
    "context list": "context:list_contexts",
    "context use": "context:use",
    "context set": "context:set_",
    "context delete": "context:delete",
    "context show": "context:show",
    "tls init": "tls.init:init",
    "tls node": "tls.commands:node",
    "tls client": "tls.commands:client",
    "tls token": "tls.commands:token",
    "tls renew": "tls.commands:renew",
    "tls revoke": "tls.commands:revoke",
    "tls status": "tls.status:status",
    "doctor": "doctor:doctor",
    "bundle create": "bundle:create",
    "recover": "recover:recover",
    "metrics": "metrics:metrics",
    "config explain": "context:explain",
    "config effective": "context:effective",
    "completion": "completion:completion",
    "version": "version:version",
}

GROUPS: Final = {
    "cluster": "Make, start, stop and check clusters on this machine.",
    "member": "List and change the members.",
    "log": "Read, check and export the replicated log.",
    "snapshot": "Take, list, save, check and restore snapshots.",
    "events": "Show what happened on the nodes.",
    "bundle": "Save what all nodes say in one file.",
    "kv": "Read and write the key-value store.",
    "tls": "Make certificates, and show who uses them.",
    "context": "Save the endpoints of clusters under names.",
    "config": "Show what commands and nodes are set to, and why.",
}


def load(path: str) -> Command:
    """Return the command `path`, such as "kv get"."""
    module, _, name = COMMANDS[path].partition(":")
    found = getattr(import_module(f"raftctl.commands.{module}"), name)
    assert isinstance(found, Command), f"{COMMANDS[path]} is a command"
    return found


def docstring(path: str) -> str:
    """Return a command's help without running its module, which may import half of raftctl."""
    from importlib.abc import InspectLoader
    from importlib.util import find_spec

    module, _, name = COMMANDS[path].partition(":")
    full_name = f"raftctl.commands.{module}"
    loader = getattr(find_spec(full_name), "loader", None)
    assert isinstance(loader, InspectLoader), f"{module} is a module"
    code = loader.get_code(full_name)
    assert code is not None, f"{module} is written in Python"
    (function,) = (part for part in code.co_consts if isinstance(part, CodeType) and part.co_name == name)
    return str(function.co_consts[0])


MONITORS: Final = ("doctor", "cluster health")
"""The commands that monitors run, with --check."""


def find(words: Sequence[str], commands: Container[str] = COMMANDS) -> tuple[str, list[str]] | None:
    """Return the command at the start of `words` and the words that follow it."""
    for length in (2, 1):
        path = " ".join(words[:length])
        if len(words) >= length and path in commands:
            return path, list(words[length:])
    return None
