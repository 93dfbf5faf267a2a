"""The boot line, `raftnode run --cluster-file`: the same command for every node at every start. Begin with decision.py.

decision.py   what a node without data does, given the answers of the others; no I/O
witness.py    what it answers to them; no I/O
survey.py     asks the other nodes
port.py       serves its port and its HTTP probes while it waits
local.py      answers systemd and `config reload` while it waits
waiting.py    repeats the decision, and carries it out, until the node has data
line.py       the command: checks existing data, or waits for it, and runs the node
outline.py    how the cluster file can stop a node that has data
file_address.py  what a node with data logs if the file gives it another address than the cluster has
joining.py    whether a running node has finished its join, and when it asks for its vote; no I/O
member.py     what the running node does in addition: it asks for its vote, and exits if it was removed
"""
