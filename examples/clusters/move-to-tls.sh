#!/usr/bin/env bash
# Moves a running cluster from plain connections to TLS, to another CA, and back to plain connections, while a
# client writes all the time.
#
# It prints each command before it runs it. On three machines the commands are the same, except that you reload the nodes
# with systemctl reload. Like quickstart.sh, it leaves nothing behind but .venv.
set -euo pipefail

. "$(dirname "$0")/tour.bash"

# Writes 1, 2, 3 and so on, a few a second, with whatever the current context says, until the file `stop` is there.
write_on() {
  local number=0
  while [ ! -e stop ]; do
    number=$((number + 1))
    raftctl kv put number "$number" >/dev/null 2>last-error || cat last-error >>failures
    echo "$number" >written
    sleep 0.3
  done
}

reload() { # with a mode
  local node
  for node in n1 n2 n3; do
    run sed -i "s/^#*\[tls\]/[tls]/; s/^#*mode = .*/mode = \"$1\"/" "demo/data/$node/node.toml"
    run kill -HUP "$(cat "demo/data/$node/LOCK")"
  done
}

# Waits until `tls status` says, of every node, what a Python expression on `s` asks for.
wait_until() {
  for _ in {1..100}; do
    if raftctl tls status --timeout 10s -o json 2>/dev/null |
      python -c 'import json, sys; s = json.load(sys.stdin); sys.exit(not eval(sys.argv[1]))' "$1" 2>/dev/null; then
      return
    fi
    sleep 0.5
  done
  raftctl tls status --timeout 10s >&2 || true
  echo "this did not become true: $1" >&2
  return 1
}

endpoints="127.0.0.1:$port,127.0.0.1:$((port + 1)),127.0.0.1:$((port + 2))"

say "A cluster without TLS, and a client that writes all the time."
run raftctl cluster init demo --name demo --nodes 3 --base-port "$port"
run raftctl cluster up -f demo/cluster.toml
run raftctl context set demo -e "$endpoints"
: >failures
write_on &
background=$!

say "1. Make certificates for the nodes and for the clients."
run raftctl tls init -f demo/cluster.toml
run raftctl tls node n1 n2 n3 -f demo/cluster.toml
run raftctl tls client admin --role admin -f demo/cluster.toml

say "2. Install them on the nodes, and admit clients with and without TLS."
run raftctl tls node n1 n2 n3 --install -f demo/cluster.toml
reload optional
wait_until 'all(n["mode"] == "optional" and not n["plain_links"] for n in s["nodes"])'

say "3. Give the clients their certificates, until all of them use TLS."
run raftctl context set demo -e "$endpoints" --credentials demo/pki/admin
wait_until 's["complete"]'
run raftctl tls status --timeout 10s

say "4. Require TLS."
reload required
wait_until 'all(n["mode"] == "required" for n in s["nodes"])'
run raftctl tls status --timeout 10s
status=0
run raftctl context set plain -e "$endpoints"
run raftctl kv get number --context plain || status=$?
expect "the exit code without a certificate" 9 "$status"

say "5. Rotate the CA: trust both, sign with the new one, then forget the old one."
run raftctl tls init --rotate trust --install -f demo/cluster.toml
run raftctl tls init --rotate sign --install -f demo/cluster.toml
run raftctl tls renew --all --install -f demo/cluster.toml
run raftctl tls init --rotate forget --install -f demo/cluster.toml
run raftctl tls status --timeout 10s

say "And back: first admit both, then take the certificates from the clients, then turn TLS off."
reload optional
wait_until 'all(n["mode"] == "optional" for n in s["nodes"])'
run raftctl context set demo --credentials ""
wait_until 'all(n["clients"] == 0 for n in s["nodes"])'
reload off
run raftctl wait --health healthy --timeout 20s
run raftctl tls status --timeout 10s

touch stop
wait "$background"
background=
expect "the list of failures" "" "$(<failures)"
expect "the last number" "$(<written)" "$(raftctl kv get number)"
say "None of $(<written) writes has failed."
run raftctl cluster down -f demo/cluster.toml
