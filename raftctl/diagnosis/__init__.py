"""The checks of `raftctl doctor`. Begin with diagnose.py, which lists them.

    gather.py           collects the facts from the cluster
    event_reader.py     chooses and reads the events that the checks need
    load.py             measures the clients' load
    findings.py         the types of facts and findings, and their output
    shared.py           joins the findings that several members share, for a terminal
    diagnose.py         runs the checks, and prints the line for --check
    remedies.py         the next step for each way to run a node

The checks of a cluster:

    members.py          the problems that `status` also reports
    votes.py            the number of voters, and the failures that they tolerate
    nodes.py            machines, memory, disks, networks and clocks
    settings.py         settings that differ between nodes, or from their files
    event_checks.py     recorded elections, refusals and snapshots
    damage.py           damaged log segments and snapshots
    backups.py          backups
    gateways.py         the etcd gateways
    limits.py           clients that a node or a gateway has refused at a limit

The screen of `status MEMBER`, from the same facts and findings:

    member_figures.py   one member's figures and events
    member_report.py    lays them out

The checks of `doctor --data-dir`:

    node_directory.py   reads a data directory without its node
    directories.py      finds the problems in it
    past.py             finds damage in its retained past
    local_node.py       asks the node, if it runs
    healing.py          advises on damage under a running node
"""
