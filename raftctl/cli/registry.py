"""The command table. A command's module is loaded when the command is used."""

from collections.abc import Sequence
from importlib import import_module
from typing import Final, NamedTuple

from raftctl.cli.command import Command
from raftnode.command_line.parser import find_command


class Entry(NamedTuple):
    """What is known about a command without loading its module."""

    location: str
    """Its module in `raftctl.commands` and its function, such as "kv.writes:put"."""
    summary: str
    """Its line in a list of commands."""


COMMANDS: Final = {
    "status": Entry("monitor.status:status", "Show the cluster's health, its leader, and each member's lag"),
    "top": Entry("monitor.top:top", "Show members, throughput and recent events live"),
    "clients": Entry("monitor.clients:clients", "Show who is connected, and who causes the load"),
    "wait": Entry("wait:wait", "Wait until all given conditions are true"),
    "whoami": Entry("whoami:whoami", "Show your identity and permissions in the cluster"),
    "deploy": Entry("deploy:deploy", "Form, change, upgrade or restore a cluster over ssh"),
    "cluster init": Entry("cluster.init:init", "Create a cluster file and its data directories on this machine"),
    "cluster up": Entry("cluster.up:up", "Start the nodes of a cluster file, and wait for a leader"),
    "cluster add": Entry("cluster.members:add", "Add a node to a cluster on this machine, and start it"),
    "cluster remove": Entry("cluster.members:remove", "Remove a node from a cluster on this machine, and stop it"),
    "cluster restart": Entry("cluster.restart:restart", "Restart the nodes on this machine, one at a time"),
    "cluster down": Entry("cluster.local:down", "Stop the nodes of a cluster file that run on this machine"),
    "cluster list": Entry("cluster.local:list_nodes", "List the nodes of a cluster file and their local processes"),
    "cluster plan": Entry("cluster.apply:plan", "Show the steps that make the members match the cluster file"),
    "cluster apply": Entry("cluster.apply:apply", "Change the members to match the cluster file"),
    "cluster bench": Entry("cluster.bench:bench", "Measure throughput and latency"),
    "cluster health": Entry("cluster.health:health", "Check whether the cluster is healthy"),
    "cluster verify": Entry(
        "cluster.verify:verify", "Check that all members have the same configuration, log and keys"
    ),
    "member list": Entry("member.commands:list_members", "List the members: name, id, kind and address"),
    "member add": Entry("member.join:add", "Add a member, and make it a voter when it has caught up"),
    "member promote": Entry("member.commands:promote", "Promote a caught-up learner to voter"),
    "member demote": Entry("member.commands:demote", "Demote a voter to learner"),
    "member remove": Entry("member.commands:remove", "Remove a member"),
    "member replace": Entry("member.replace:replace", "Replace a voter with a new member"),
    "member transfer": Entry("member.commands:transfer", "Transfer leadership to a voter"),
    "member can-stop": Entry("member.commands:can_stop", "Check whether a member can be stopped safely"),
    "member drain": Entry("member.commands:drain", "Prepare a member to be stopped"),
    "member undrain": Entry("member.commands:undrain", "Let a drained member lead again"),
    "member update": Entry("member.update:update", "Change a member's address"),
    "member forget-gateway": Entry("member.forget_gateway:forget_gateway", "Forget a retired etcd gateway"),
    "log range": Entry("log.entries:range_", "Show the committed log entries LO to HI, both included"),
    "log tail": Entry("log.entries:tail", "Show or follow the last committed log entries"),
    "log info": Entry("log.overview:info", "Show where each member's log begins and ends"),
    "log verify": Entry("log.verify:verify", "Check a data directory for damage"),
    "log stats": Entry("log.overview:stats", "Count the log's entries and bytes by kind, operation and term"),
    "log export": Entry("log.export:export", "Write the log entries LO to HI, both included, as JSON lines"),
    "log diff": Entry("log.compare:diff", "Show the first entry in which two logs differ, and explain it"),
    "log bisect": Entry("log.compare:bisect", "Find the first entry in which two logs differ, with few requests"),
    "snapshot trigger": Entry("snapshot.commands:trigger", "Take a snapshot now, and return when it is durable"),
    "snapshot list": Entry(
        "snapshot.commands:list_snapshots", "List the snapshots that the members keep, newest first"
    ),
    "snapshot save": Entry("snapshot.save:save", "Save a backup of the cluster's state, for snapshot restore"),
    "snapshot inspect": Entry("snapshot.inspect:inspect", "Show what a snapshot contains"),
    "snapshot verify": Entry("snapshot.inspect:verify", "Check a snapshot file for damage"),
    "snapshot restore": Entry("snapshot.restore:restore", "Create a node of a new cluster from a snapshot file"),
    "snapshot rehearse": Entry("snapshot.rehearse:rehearse", "Test a backup by restoring it into a temporary cluster"),
    "events list": Entry("events.commands:list_events", "List what happened on the nodes, oldest first"),
    "events tail": Entry("events.commands:tail", "Show or follow the last events of the nodes"),
    "events explain": Entry("events.explain:explain", "Explain each incident, with its cause and its effects"),
    "kv get": Entry("kv.get:get", "Print a key's value"),
    "kv list": Entry("kv.list:list_keys", "List keys in byte order, with their values"),
    "kv watch": Entry("kv.watch:watch", "Show changes of keys as they happen, or run COMMAND for each"),
    "kv put": Entry("kv.writes:put", "Set a key to a value, and print the new revision"),
    "kv delete": Entry("kv.writes:delete", "Remove a key"),
    "kv cas": Entry("kv.writes:cas", "Set a key only if it has the expected value"),
    "kv incr": Entry("kv.writes:incr", "Add to the decimal number at a key and print the new number"),
    "kv txn": Entry("kv.txn:txn", "Change several keys atomically, if conditions are true"),
    "kv history": Entry("kv.history:history", "Show the recent changes of a key, oldest first"),
    "kv export": Entry("kv.export:export", "Export the keys of one revision to standard output"),
    "kv import": Entry("kv.import_:import_", "Import keys from an export, or from Consul or etcd"),
    "kv restore": Entry("kv.restore:restore", "Bring back the keys of the latest deletion under a prefix"),
    "kv usage": Entry("kv.usage:usage", "Show what fills the quota"),
    "lease list": Entry("lease:list_leases", "List the leases, with their owner and time left"),
    "lease show": Entry("lease:show", "Show a lease and its keys"),
    "lease revoke": Entry("lease:revoke", "End leases, and delete their keys"),
    "lock": Entry("lock:lock", "Run COMMAND on one host at a time, and exit with its exit code"),
    "elect": Entry("lock:elect", "Run COMMAND whenever this host is elected"),
    "context list": Entry("context:list_contexts", "List the saved contexts"),
    "context use": Entry("context:use", "Make a saved context the current one"),
    "context set": Entry("context:set_", "Save a context: a name for a cluster's endpoints"),
    "context delete": Entry("context:delete", "Delete a saved context"),
    "context show": Entry("context:show", "Show a context's endpoints and credentials"),
    "tls init": Entry("tls.init:init", "Create the CA that signs a cluster's certificates"),
    "tls node": Entry("tls.commands:node", "Issue certificates for nodes"),
    "tls gateway": Entry("tls.commands:gateway", "Issue certificates for etcd gateways"),
    "tls client": Entry("tls.commands:client", "Issue a certificate for a client"),
    "tls token": Entry("tls.token:token", "Issue a token for a program that cannot use a certificate"),
    "tls renew": Entry("tls.commands:renew", "Renew certificates: same names and roles, new keys"),
    "tls revoke": Entry("tls.revoke:revoke", "Revoke a client, a certificate or a token"),
    "tls status": Entry("tls.status:status", "Show how each node uses TLS, and who still connects without it"),
    "doctor": Entry("doctor:doctor", "Find what is wrong with a cluster, and say what to do next"),
    "bundle create": Entry("bundle:create", "Save diagnostics of all nodes in one file"),
    "recover": Entry("recover:recover", "Print the commands that save the data if a majority is lost"),
    "metrics": Entry("metrics:metrics", "Print the metrics of all nodes, in the Prometheus text format"),
    "config explain": Entry("context:explain", "Show where the endpoints come from"),
    "config effective": Entry("context:effective", "Show the settings that a running node uses, and their sources"),
    "completion": Entry("completion:completion", "Print the script that completes command lines in your shell"),
    "version": Entry("version:version", "Show the versions of this program, its protocol, and the nodes"),
}

GROUPS: Final = {
    "cluster": "Create and run local clusters; check or change any cluster",
    "member": "List and change the members",
    "log": "Read, check and export the replicated log",
    "snapshot": "Take, list, save, check and restore snapshots",
    "events": "Show what happened on the nodes",
    "bundle": "Save diagnostics of all nodes in one file",
    "kv": "Read and write the key-value store",
    "lease": "List and revoke the leases of etcd's clients",
    "tls": "Issue, renew and revoke certificates",
    "context": "Manage contexts: named endpoints and credentials",
    "config": "Show effective settings and their sources",
}

LISTED_FIRST: Final = ("status", "top", "clients", "doctor", "member", "log", "snapshot", "events", "cluster")
"""The commands and groups with which `raftctl --help` begins, because they inspect and manage a cluster."""

BRIEFLY_LISTED: Final = ("whoami", "elect", "metrics", "completion", "version", "bundle", "lease", "context", "config")
"""The commands and groups that `raftctl` without arguments only names, so that its screen fits."""


def load(path: str) -> Command:
    """Return the command `path`, such as "kv get"."""
    module, _, name = COMMANDS[path].location.partition(":")
    found = getattr(import_module(f"raftctl.commands.{module}"), name)
    assert isinstance(found, Command), f"{module}:{name} is a command"
    return found


MONITORS: Final = ("doctor", "cluster health")
"""The commands that monitors run, with --check."""


def find(words: Sequence[str]) -> tuple[str, list[str]] | None:
    """Return the command at the start of `words` and the words that follow it."""
    return find_command(words, COMMANDS)
