"""The names that our commands and options have in other tools, and that users try."""

from typing import Final

OTHER_NAMES: Final = {
    "status": (
        "list|ls|topology|leader|info|cluster-info|stat|stats|state",
        "cluster|member status|info|state|leader",
        "member show|describe|get|inspect",
        "leader status|info|show|get|list",
        "show status",
        "describe",
        "describe|get|show member",
        "get nodes|node|no",
        "operator autopilot state",
        "status --cluster",
    ),
    "status *": ("describe|show members|nodes|node *",),
    "status --output wide": ("describe members|nodes|node|cluster",),
    "top": ("top nodes|node", "cluster top"),
    "clients": (
        "connections|connection|conns|sessions|session",
        "client $",
        "client|connection|connections|session|sessions list|ls",
        "get|list|ls|show|top clients|connections|sessions",
        "cluster clients|connections|sessions",
    ),
    "wait --leader": ("leader wait",),
    "whoami": ("auth whoami",),
    "doctor": ("alarm list", "cluster doctor"),
    "metrics": ("cluster metrics",),
    "cluster": ("endpoint|endpoints",),
    "cluster init": ("cluster create|new", "init", "create|init cluster"),
    "cluster up": ("cluster start|run", "start", "start cluster"),
    "cluster down": ("cluster stop", "stop", "stop cluster"),
    "cluster up --node *": ("start member|node|nodes *",),
    "cluster down --node *": ("stop member|node|nodes *",),
    "cluster scale": ("cluster resize|grow|expand",),
    "cluster delete": ("cluster rm|del|destroy",),
    "cluster restart": ("restart cluster $", "cluster reboot"),
    "cluster restart *": ("restart cluster *",),
    "cluster restore": ("restore cluster",),
    "cluster logs": ("cluster log",),
    "cluster list": ("cluster ls|ps",),
    "cluster plan": ("cluster diff",),
    "cluster plan -f *": ("diff -f=*|--filename=*",),
    "cluster health": ("cluster health --cluster", "member health"),
    "cluster verify": ("cluster hashkv", "cluster verify --cluster"),
    "cluster bench": ("check perf", "benchmark"),
    "member": ("members|node|nodes|peer|peers",),
    "member list": (
        "members|nodes|peers $",
        "member ls",
        "cluster|get|list|ls|show members|peers",
        "cluster|catalog|list|ls|show nodes",
        "operator raft list-peers",
    ),
    "member add": ("add member|node",),
    "member add --address *": ("cluster add --address=*|--peer-urls=*",),
    "member remove": ("member rm|delete|del", "remove", "delete|remove member|node|nodes", "force-leave"),
    "member remove *": ("operator raft remove-peer -address=*|-id=*", "rm|del member|node *"),
    "member replace": ("replace member|node",),
    "member promote *": ("promote member|node|learner *",),
    "member demote *": ("demote member|node *",),
    "member drain *": ("drain member|node *",),
    "member restart": ("member reboot",),
    "member restart *": ("restart * $", "restart member|node *"),
    "member drain": ("cordon", "member cordon"),
    "member undrain": ("uncordon", "member uncordon"),
    "member transfer": (
        "move-leader|transfer-leader",
        "leader|leadership transfer|move|change|switch|set|handover",
        "transfer|move|change|switch leader|leadership",
        "cluster|member leader transfer",
        "cluster transfer",
        "switchover|failover $",
        "member|cluster|leader switchover|failover $",
        "member|cluster move-leader|transfer-leader",
        "operator raft transfer-leader",
        "member transfer --force",
    ),
    "member transfer *": (
        "member transfer --candidate=*|-id=*|--to=*",
        "switchover|failover * --candidate=*",
        "member|cluster|leader switchover|failover * --candidate=*",
    ),
    # patronictl's argument is the cluster, not the new leader.
    "member transfer --help": ("switchover|failover *", "member|cluster|leader switchover|failover *"),
    "member step-down": (
        "step-down|stepdown",
        "cluster|leader|operator step-down|stepdown|resign",
        "member stepdown",
        "leader step down",
        "cluster|member leader step-down|stepdown",
    ),
    "log range": (
        "log list|ls|show|get|entries|entries_range|entries-range|log_entries_range",
        "log entries range",
        "log_entries_range|log-entries-range",
    ),
    "log range * *": ("log get|show * $",),
    "log info": ("log status", "info log"),
    "log tail --follow": ("log follow|watch",),
    "snapshot": ("snap", "backup list|ls|delete|remove|rm $", "remove snapshot|snapshots|backup|backups $"),
    "snapshot create": ("snapshot take|make|new", "create|take snapshot"),
    "snapshot save": ("snapshot backup", "backup", "backup create|save"),
    "snapshot restore": ("backup restore",),
    "snapshot list": ("snapshot ls", "snapshots $", "list|ls|show snapshots"),
    "snapshot inspect": ("snapshot status|info|show",),
    "events list": ("events ls|show", "get|list|ls|show events"),
    "events list --type leader.changed": ("history", "leader history"),
    "events tail": ("logs $",),
    "events tail --node *": ("logs *",),
    "events tail --follow --node *": ("logs * -f|--follow",),
    "events tail --follow": ("monitor", "events follow|watch|monitor", "get events -w|--watch"),
    "bundle create": ("bundle save|make", "debug"),
    "kv": ("key|keys",),
    "kv get": ("kv read|cat|show", "get|read", "kv get --print-value-only"),
    "kv list": (
        "kv ls|keys|scan|range",
        "keys $",
        "get|list|ls keys",
        "kv get|list --prefix|--recurse|--recursive|-recurse",
    ),
    "kv list *": ("kv get|list --prefix=*",),
    "kv list --keys-only": ("kv get -keys",),
    "kv list --start *": ("kv get * --from-key",),
    "kv watch": ("kv subscribe|follow|tail", "kv watch --prefix"),
    "kv put": ("kv set|write|insert|store|update", "set|write"),
    "kv put --expected-revision *": ("kv put -cas -modify-index=*",),
    "kv delete": ("kv del|rm|remove|unset", "delete|del|rm"),
    "kv cas": ("kv swap",),
    "kv incr": ("kv inc|increment",),
    "kv txn": ("kv transaction|multi|batch",),
    "kv history": ("kv versions|revisions",),
    "kv export": ("kv dump", "export"),
    "kv import": ("kv load",),
    "kv usage": ("kv du|size",),
    "lease list": ("lease ls", "get|list|ls leases", "leases $"),
    "lease show": ("lease timetolive|get|describe", "lease show --keys"),
    "lease revoke": ("lease delete|del|rm|remove",),
    "lease revoke *": ("delete|remove|revoke lease *",),
    "elect": ("leader elect|election",),
    "lock --wait *": ("lock -timeout=*",),
    "context": ("ctx",),
    "context list": ("context ls", "contexts $", "list|ls contexts", "config get-contexts|view"),
    "context set": ("context add|create|new", "config set-context"),
    "context delete": ("context rm|remove|del", "config delete-context"),
    "context use": ("context switch|select", "config use-context"),
    "context show": ("context current", "config current-context"),
    "config effective": ("config show|list|get $", "show-config $"),
    "tls init": ("tls ca create",),
    # Their argument is a cluster or a path, not a member.
    "status --help": (
        "list|ls|topology|leader *",
        "cluster status|info|state|leader *",
        "member leader *",
        "describe cluster *",
    ),
    # raftctl has nothing like these, though a command has such a word or a similar one, or would take it for a key.
    "": (
        "create|replace|update|inspect|gateway|client|token|usage|leave|locks",
        "get|delete|set|describe all|pod|pods|po|deployment|deployments|deploy|service|services|svc",
        "get|delete|set|describe namespace|namespaces|ns",
        "get|delete|set|describe secret|secrets|configmap|configmaps|cm|job|jobs|ingress|endpoints|pv|pvc|image|env",
    ),
    "--endpoint": ("--http-addr", "--server"),
    "--timeout": ("--command-timeout", "--request-timeout"),
    "--output": ("-w", "--write-out", "-f", "--format"),
    "--output wide": ("--detailed", "--wide", "--extended"),
    "--output json": ("--json",),
    "--output jsonl": ("--jsonl",),
    "--output yaml": ("--yaml",),
    "--watch": ("-w", "-W"),
    "--follow": ("-w", "--watch"),
    "--since": ("--from",),
    "--until": ("--to",),
    "--lines": ("--tail",),
    "--file": ("-f", "--from-file"),
    "--cluster-file": ("--file", "--filename"),
    "--address": ("--peer-urls",),
    "--revision": ("--rev",),
    "--count": ("--count-only",),
    "--keys-only": ("--keys",),
    "--prefix": ("--recurse", "--recursive", "-r"),
    "--consistency local": ("--stale", "--consistency=s"),
    "--consistency linearizable": ("--consistent", "--consistency=l"),
    "--dry-run": ("--dry-run=client", "--dry-run=server"),
}
"""Our commands, tasks and options, each with its names in other tools.

The name of a command is a pattern for the first words of a line. Of several that match, the first of the longest
counts:

- `a|b` is one of these words.
- `*` is any argument. It replaces the `*` in our command; without one there, it is dropped.
- `$` means that no argument follows directly.
- `-x` is an option anywhere in the line, which is dropped. `-x=*` has a value, which counts as the `*`.

The name of an option has no pattern. A long one also matches with one dash, as consul writes it.
"""

NOT_TYPOS: Final = ("--user", "--key")
"""Options of other tools that are one letter away from an unrelated one of ours."""

FILE_NAMES: Final = ("-f=*", "--cluster-file=*")
"""The option that names a cluster file."""

MEMBER_NAMES: Final = ("--node=*", "--member=*")
"""Options that users try in place of the argument MEMBER."""

NAME_NAMES: Final = ("--node=*", "--name=*")
"""Options that users try in place of the argument NAME of `cluster add` and `cluster remove`."""

SIZE_NAMES: Final = ("--nodes=*", "--replicas=*", "--size=*", "--count=*")
"""Options that users try for the number of nodes."""

LO_NAMES: Final = ("--from", "--start", "--lo")
HI_NAMES: Final = ("--to", "--end", "--hi")
"""Options that users try in place of the arguments LO and HI."""
