#!/usr/bin/env bash
# Makes a machine a working member of a cluster with nobody there: from cloud-init, Ansible or an image's first boot.
# The same line does on every machine, in any order, with that machine's name in the cluster file:
#
#   scripted-bootstrap.sh n1 --cluster-file five-node-two-sites/cluster.toml
#
# It prepares the machine as three-node/bootstrap.sh does, starts the node, and returns when the cluster has a leader that
# finds the node in order. The voters in the file form the cluster; learners and observers wait for it, and join it.
# Later, a new voter joins with --join: it gets its vote when it has caught up.
#
# As root on a machine with systemd, it makes a user raft for the node, and the service raftnode. Elsewhere the node is a
# process in the background, which `raftctl cluster down -f PREFIX/cluster.toml` stops. For that, each node in the cluster
# file must have a data_dir.
#
# Running it again is safe, also after an interruption: it goes on with what is missing. A node that runs is not restarted;
# after an upgrade, rolling-restart.sh does that.
#
# usage: scripted-bootstrap.sh NAME [OPTION...]
#
#   --background         start a process in the background, also where there is systemd
#   --replace MEMBER     with --join: the node gets the vote of this member, which is down; see replace-dead-node.sh
#   --timeout SECONDS    how long to wait for the cluster, and then for the node (default: 300)
#
# and the options of three-node/bootstrap.sh: --prefix, --cluster-file, --credentials, --join, --backup, --python.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
. "$here/common.bash"

case ${1:-} in
  -h | --help) usage && exit 0 ;;
  '' | -*) fail "which node is this machine?" "begin with its name in the cluster file, such as: $script n1" ;;
esac
name=$1 && shift
prefix=${RAFT_PREFIX:-/opt/raft}
python=
join=no
replaced=
timeout=300
options=()
background=no
if [ ! -d /run/systemd/system ] || [ "$(id -u)" != 0 ]; then background=yes; fi

while [ $# -gt 0 ]; do
  case $1 in
    -h | --help) usage && exit 0 ;;
    --background) background=yes ;;
    --join) join=yes && options+=("$1") ;;
    *)
      [ $# -ge 2 ] || fail "there is no option $1 without a value" "see: $script --help"
      case $1 in
        --prefix) prefix=$2 ;;
        --python) python=$2 ;;
        --timeout) timeout=$2 ;;
        --replace) replaced=$2 ;;
      esac
      if [ "$1" != --replace ]; then options+=("$1" "$2"); fi
      shift
      ;;
  esac
  shift
done
[[ $timeout =~ ^[1-9][0-9]*$ ]] || fail "--timeout cannot be '$timeout'" "give a number of seconds"

say "preparing $name in $prefix"
"$here/three-node/bootstrap.sh" "$name" --timeout "$timeout" "${options[@]}" >/dev/null
python=${python:-$prefix/venv/bin/python}
facts=$(read_node "$prefix/cluster.toml" "$name" "$prefix")
{ read -r _ && read -r kind && read -r address && read -r _ && read -r endpoints && read -r planned; } <<<"$facts"
data=$(data_directory "$facts" "$name" "$prefix")

say "starting $name"
if [ "$background" = yes ]; then
  [ "$data" -ef "$planned" ] ||
    fail "$name is in $data, and its data_dir in $prefix/cluster.toml is $planned" \
      "write data_dir = $(quoted "$data") into both cluster files; or stop the node, and move the directory"
  raftctl cluster up -f "$prefix/cluster.toml" --node "$name" --no-wait >&2
else
  id raft >/dev/null 2>&1 || useradd --system --home-dir "$prefix" --no-create-home --shell /usr/sbin/nologin raft
  chown -R raft: "$data"
  "$here/three-node/bootstrap.sh" "$name" "${options[@]}" --print-unit >/etc/systemd/system/raftnode.service
  systemctl daemon-reload
  systemctl enable --now raftnode
fi

# A node's certificate lets it ask the others, and add itself.
export RAFTCTL_ENDPOINTS=$endpoints RAFTCTL_CREDENTIALS=$data/tls
unset RAFTCTL_CONTEXT RAFTCTL_TOKEN_FILE
say "waiting for the cluster"
raftctl wait --up "$name" --timeout "${timeout}s" >/dev/null
if [ -n "$replaced" ]; then
  if raftctl wait --up "$replaced" --timeout 0 >/dev/null 2>&1; then
    replace="$(quoted "$python") -P -m raftctl member replace $replaced $name --address $address"
    fail "$replaced works, and was not replaced" \
      "if it has to go all the same: $replace -e $endpoints --credentials $(quoted "$data/tls")"
  fi
  raftctl member replace "$replaced" "$name" --address "$address" --timeout "${timeout}s" --yes >&2
elif [ "$join" = yes ] && [ "$kind" = voter ]; then
  raftctl member add "$name" --address "$address" --timeout "${timeout}s" >&2
fi
say "$name works"
raftctl status
