"""The clusters that `cluster up` runs on this machine. Begin with processes.py and cluster.py.

Processes:

    processes.py         starts nodes, and finds them by their locks
    waiting.py           waits until they answer, and one of them leads
    stopping.py          stops nodes and gateways
    gateways.py          starts the gateways of `cluster up --gateway`, and chooses their ports
    started_gateways.py  finds those gateways, for the advice of `doctor`
    taken_ports.py       finds free ports, and advises a new cluster if those of an unused one are taken

`cluster up`:

    startup.py           starts the nodes and gateways, and waits for a leader
    startable.py         decides which nodes can start here
    start_advice.py      explains a failed start

The cluster:

    cluster.py           asks the running nodes of a cluster file
    roster.py            finds the members, and the nodes that the file lacks
    removed_nodes.py     finds the nodes that are no longer members
    file_advice.py       tells a local file from a deployment's, and advises how its nodes join and leave
    disks.py             judges a data directory whose disk may have failed
    certificates.py      sets up TLS
    endpoints.py         lets the contexts follow the members

`cluster init`:

    new_directory.py     makes the directory, so that it is complete or has no cluster
    backup.py            checks and restores the backup of --restore

`cluster restart`:

    restart.py           restarts the nodes in turn
    restart_checks.py    refuses a restart that would not end well

`cluster add` and `cluster remove`:

    plan.py              checks and plans them
    steps.py             takes the steps of that plan
    newcomer.py          chooses the node that joins, and checks its data directory
    settings.py          gives that node the members' settings
    leaver.py            finds the node that leaves, and its directories
"""
