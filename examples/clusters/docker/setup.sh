#!/usr/bin/env bash
# Makes the certificates and the data directories of all nodes in a cluster file, in the directory where it is. The service
# setup of compose.yaml runs it before the nodes start. What is there already stays as it is. A node that is added to the
# file later gets only its certificate, and must run `raftnode join`. The link pki/.service leads to the credentials of the
# service raftctl. They are not admin's, so that the service can revoke admin.
#
# usage: setup.sh DIR [USER]
#
#   DIR   where cluster.toml is; the rest goes there too
#   USER  who runs the nodes, and will own their directories (default, or if empty: the caller)
set -euo pipefail

. "$(dirname "$0")/../common.bash"

case ${1:-} in
  -h | --help) usage; exit ;;
  '') fail "where is the cluster file?" "name its directory: $script DIR" ;;
esac
cd "$1"
raftctl tls init
# Whatever fails below, the nodes must be able to read their files.
if [ -n "${2:-}" ]; then
  owner=$2
  trap '[ ! -d data ] || chown -R "$owner:" data' EXIT
fi
nodes=$(raftctl cluster list -f cluster.toml -o name)
for node in $nodes; do
  raftctl tls node "$node"
  # With exit code 6, the cluster has run, and the error says how this node joins it. The others must start all the same.
  raftnode format --cluster-file cluster.toml --name "$node" --data-dir "data/$node" --credentials "pki/$node" ||
    [ $? = 6 ]
  install -d -m 700 "data/$node/tls"
  install -m 600 "pki/$node"/* "data/$node/tls"
done
# Exit code 6 means that the name was revoked. It then gets no certificate.
raftctl tls client admin --role admin || [ $? = 6 ]
for name in compose compose{2..20}; do
  if raftctl tls client "$name" --role admin; then
    ln -sfn "$name" pki/.service
    exit
  else
    [ $? = 6 ]
  fi
done
fail "the service raftctl has no credentials" "see the errors above"
