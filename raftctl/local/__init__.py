"""The files and processes on this machine. Begin with target.py and processes.py.

target.py          chooses a command's endpoints, cluster id and credentials
overrides.py       finds the variables that beat the current context
contexts.py        reads and changes the saved contexts
credentials.py     loads the certificates and the token
admin.py           finds the administrator's credentials in a CA's directory
node.py            finds the installed node, for commands that name no cluster
cluster_files.py   reads a cluster file, and finds its nodes' data and credentials
deployment.py      finds the cluster file that a node was deployed from
processes.py       starts and stops nodes, and waits until they answer
stopping.py        checks that nodes can be stopped, and waits until they have ended
gateways.py        starts the gateways of `cluster up --gateway`, and chooses their ports
roster.py          finds a local cluster's members, and its nodes that the file lacks
removed_nodes.py   finds the nodes that are no longer members
file_advice.py     tells a local file from a deployment's, and advises how its nodes join and leave
newcomer.py        chooses the node for `cluster add`, and checks its data directory
leaver.py          finds the node for `cluster remove`, and its directories
endpoints.py       lets the contexts follow a local cluster's members
taken_ports.py     advises a new cluster if the ports of an unused one are taken
programs.py        what the commands that run a program share
process_tree.py    runs a program so that all its processes can be stopped in time
atomic_write.py    writes a file completely or not at all
scratch.py         gives a temporary directory that goes even after a signal
cluster_edit.py    writes ids and nodes into a cluster file, and deletes nodes
toml_edit.py       changes a TOML file, and keeps its comments and layout
"""
