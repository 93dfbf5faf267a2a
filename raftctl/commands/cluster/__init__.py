"""raftctl cluster: creates, checks and measures a cluster. Begin with init.py.

init.py     init: writes a cluster file, and formats data directories on this machine
up.py       up: starts those nodes
restart.py  restart: restarts them in turn
members.py  add and remove: change the nodes of that cluster
local.py    down and list: finds them by the locks on their data directories
apply.py    plan and apply: changes the members to those of the file
health.py   health: a verdict for scripts and monitors
verify.py   verify: checks that all members have the same data
bench.py    bench: measures the cluster's speed
"""
