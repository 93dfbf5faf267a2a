"""The files and processes on this machine. Begin with target.py and processes.py.

target.py          chooses a command's endpoints, cluster id and credentials
overrides.py       finds the variables that beat the current context
contexts.py        reads and changes the saved contexts
credentials.py     loads the certificates and the token
node.py            finds the installed node, for commands that name no cluster
cluster_files.py   reads a cluster file, and finds its nodes' data and credentials
deployment.py      finds the cluster file that a node was deployed from
processes.py       starts and stops nodes, and waits until they answer
gateways.py        starts the gateways of `cluster up --gateway`
roster.py          finds a local cluster's members, and its nodes that the file lacks
removed_nodes.py   finds the nodes that are no longer members
growth.py          decides which files `cluster add` takes, and when to advise it
newcomer.py        chooses the node for `cluster add`, and checks its data directory
taken_ports.py     advises a new cluster if the ports of an unused one are taken
programs.py        what the commands that run a program share
process_tree.py    runs a program so that all its processes can be stopped in time
atomic_write.py    writes a file completely or not at all
cluster_edit.py    writes ids and new nodes into a cluster file
toml_edit.py       changes a TOML file, and keeps its comments and layout
"""
