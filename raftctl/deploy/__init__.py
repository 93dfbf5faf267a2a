"""Makes machines match the directory of a cluster file. Begin with session.py.

A run surveys, plans, asks for confirmation and acts, until no other plan follows:

    session.py          one run; it asks for confirmation without the locks of locks.py
    survey.py           locks and asks the machines, asks the nodes, and returns the `Facts` of facts.py
    plan.py             turns the facts into the steps of steps.py
    runner.py           takes the steps, here or on the machines

The planner does no I/O:

    standing.py         gives each machine its standing, which decides whether a run may touch it
    outsiders.py        refuses the steps that would touch a spared machine
    too_old.py          refuses to work beside nodes of a release that is too old, or to start them
    clocks.py           refuses wrong clocks
    read_only.py        refuses a new node on a read-only disk, and warns of an old one
    founding.py         plans a new cluster, empty or restored
    revisions.py        gathers the revisions that a restored cluster must exceed
    upkeep.py           plans the joins, removals and certificates of a cluster that exists
    rollout.py          plans its starts, reloads, restarts and upgrades
    quota.py            predicts the quota after a plan
    versions.py         reads a package's version, and refuses the package if it is too old

The operator's directory:

    site.py             the directory, and the ways to reach its machines and nodes
    state.py            deployed/state.json, and the record on each machine
    settings.py         node.toml and gateway.toml
    certificates.py     the certificates in pki/
    packages.py         finds, builds and keeps the packages
    records.py          updates the ids in the cluster file, the contexts, and the targets for Prometheus

The machines hold the truth about a deployment, and a directory is a working copy:

    publisher.py        gives the machines each change before the next step
    lineage.py          refuses a stale directory
    adoption.py         refreshes or rebuilds a directory from the machines
    reconstruction.py   derives the files for that from machines that have no record
    inheritance.py      takes over revocations, lost CAs and certificates from a backup or other copies
    sharing.py          adds the directory's revocations to the members' list
    forgotten_ca.py     refuses a restore that would trust a CA that those records have dropped
    lost_keys.py        finds the certificates of lost machines in those records, which a restore revokes
    omissions.py        names what else the record beside a backup has

The work on a machine:

    ssh.py              runs a script there as root
    machines.py         runs the steps of machine/steps.sh, and holds the machines' locks
    forwards.py         forwards the ports that this computer cannot reach
    ports.py            tries or forwards one port
    tunnel_advice.py    says how other commands can reach those ports
    unstopped.py        asks the ports of old nodes whose machines give no report, in a dry run
    machine/            the scripts that are sent there
    probation.py        watches a node with a new package, and puts the former one back if it fails

Backups:

    schedule.py         the settings of the scheduled job, machine/backup.py
    catalog.py          names and orders the backups that the machines keep
    retrieval.py        lists and fetches them
    backups.py          the data of a restored cluster: a backup, or the best surviving directory
    last_check.py       refuses to go on with a restore if an old node has come back

`tls --install`, which also serves machines that were set up by hand:

    tls_install.py      copies the files, and waits until the nodes and gateways use them
    tls_places.py       finds where each node and gateway keeps them
    tls_files.py        the shell commands that put them there
    tls_session.py      subjects these commands to the lock and the serial of a deployment

No list of finished steps is kept. After an interruption, a new survey shows what is left. state.py has only the facts
that a survey cannot show, such as that the cluster was formed.
"""
