"""The files and programs on this machine. Begin with target.py.

target.py          chooses a command's endpoints, cluster id and credentials
overrides.py       finds the variables that beat the current context
contexts.py        reads and changes the saved contexts
credentials.py     loads the certificates and the token
admin.py           finds the administrator's credentials in a CA's directory
node.py            finds the installed node, for commands that name no cluster
cluster_files.py   reads a cluster file, and finds its nodes' data and credentials
deployment.py      finds the cluster file that a node was deployed from
programs.py        what the commands that run a program share
process_tree.py    runs a program so that all its processes can be stopped in time
atomic_write.py    writes a file completely or not at all
scratch.py         gives a temporary directory that goes even after a signal
cluster_edit.py    writes ids and nodes into a cluster file, and deletes nodes
toml_edit.py       changes a TOML file, and keeps its comments and layout
"""
