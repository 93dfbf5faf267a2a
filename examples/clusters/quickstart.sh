#!/usr/bin/env bash
# A tour of the toolkit: three real nodes on this machine, from the first command to a killed leader.
#
# Installs into .venv at the top of the checkout, works in a temporary directory that it removes at the end,
# and stops every process that it started. QUICKSTART_BASE_PORT sets the first of four ports.
set -euo pipefail

. "$(dirname "$0")/tour.bash"

status_field() {
  raftctl status -o json | python -c '
import functools, json, sys
print(functools.reduce(lambda value, key: value[key], sys.argv[1:], json.load(sys.stdin)))
' "$@"
}

say "Make a cluster of three nodes and start it."
run raftctl cluster init demo --name demo --nodes 3 --base-port "$port"
run raftctl cluster up demo

say "Every command finds the cluster through RAFTCTL_ENDPOINTS (or -e, or a saved context)."
run export RAFTCTL_ENDPOINTS="127.0.0.1:$port,127.0.0.1:$((port + 1)),127.0.0.1:$((port + 2))"
run raftctl wait --leader --timeout 10s
run raftctl status

say "Write and read. A write is acknowledged when it is on the disks of a majority."
run raftctl kv put greeting "hello, raft"
run raftctl kv put color blue
run raftctl kv get greeting

say "Look into the replicated log."
run raftctl log range 1 20

say "Take in a fourth node: a learner first, a voter when it has caught up."
run raftctl cluster add demo
run raftctl member list

say "Hand leadership to n4."
run raftctl member transfer n4

say "Take a snapshot; list the snapshots and what has happened."
run raftctl snapshot trigger
run raftctl snapshot list
run raftctl events list --type 'member.*'

say "Remove the fourth node again. It leads: another node takes over."
run raftctl cluster remove demo n4 --yes

say "Kill the leader's process without a warning."
leader=$(status_field leader name)
leader_pid=$(cat "demo/data/$leader/LOCK")
run kill -9 "$leader_pid"
case $leader in n1) other=n2 ;; *) other=n1 ;; esac
other_address="127.0.0.1:$((port + ${other#n} - 1))"
run raftctl wait --leader --health degraded --timeout 10s
run raftctl status

say "Nothing that was acknowledged is lost: ask another node."
run raftctl kv get greeting -e "$other_address"
expect "greeting" "hello, raft" "$(raftctl kv get greeting -e "$other_address")"
expect "color" "blue" "$(raftctl kv get color -e "$other_address")"

say "Start the killed node again."
run raftctl cluster up demo --node "$leader"
run raftctl wait --health healthy --timeout 20s
run raftctl status
expect "the health" "healthy" "$(status_field health)"

say "Stop the cluster."
run raftctl cluster down demo

say "The same with TLS: each node and client gets a certificate, and a context has the admin's."
unset RAFTCTL_ENDPOINTS
run raftctl cluster init secure --name secure --nodes 3 --base-port "$port" --tls
run raftctl cluster up secure
run raftctl whoami
run raftctl tls status --timeout 10s
run raftctl kv put greeting "hello, nobody else"

say "A client that may read, and not write, is told so."
run raftctl tls client anna --role reader -f secure/cluster.toml
run raftctl kv get greeting --credentials secure/pki/anna
status=0
run raftctl kv put greeting "hello from anna" --credentials secure/pki/anna || status=$?
expect "the exit code" 9 "$status"

say "And who has no certificate gets nothing."
status=0
run raftctl context set plain -e "127.0.0.1:$port"
run raftctl kv get greeting --context plain || status=$?
expect "the exit code" 9 "$status"
run raftctl cluster down secure
