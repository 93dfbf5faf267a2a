"""Sockets, timers and signals around a replica. Begin with server.py, which assembles a node, and loop.py.

start.py             `raftnode run`; run.py is its process
reload.py            `raftnode config reload`
boot/                `raftnode run --cluster-file`, which also joins or forms a cluster
dev.py               `raftnode run --dev`, a temporary node
startup.py           opens a node's files; start_check.py finds what keeps it from starting
host.py              what a node needs from the program that it runs in
loop.py              the event loop that drives the replica
network/             connections to peers and clients
tls/                 who may connect
http/                metrics and probes
signals.py           catches signals from the start; controls.py acts on them in a running node
log.py               writes log lines
preload.py           loads all that a serving process may need later
refusal_counter.py   counts and logs the clients that a limit refuses
traffic_table.py     counts the requests, bytes and work of each client
notify.py            reports the node's state to systemd
details.py           describes the process and its machine for operators
pause_monitor.py     detects pauses of the process
deferred_unlink.py   removes old files without delaying the node
quota_file.py        keeps the members' quotas across a restart
"""
