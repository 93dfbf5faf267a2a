#!/usr/bin/env bash
# Turns the machines in a cluster file into a running cluster with TLS. Run it on your own machine, which has raftctl:
#
#   deploy.sh cluster.toml
#
# It checks all machines, builds the package, makes the CA and the certificates in pki/ beside the file, runs
# scripted-bootstrap.sh on the machines in parallel, waits until the nodes are up, and saves a context. A machine needs
# systemd, Python 3.11 or newer, and a login that has your ssh key and may use sudo without a password.
#
# Running it again continues after an interruption, starts stopped nodes, and adds the nodes that are new in the file.
# It never removes a member, formats over data, or restarts a node.
#
# usage: deploy.sh FILE [OPTION...]
#
#   --package PATH     install this result of packaging/build.sh (default: build one from the checkout, which needs PyPI)
#   --upgrade          also install it on the machines that already have a node; then run rolling-restart.sh
#   --gateway          also run an etcd gateway beside each node, on port 2379
#   --user LOGIN       log in as this user (default: as ssh chooses; ports and jump hosts go into ~/.ssh/config)
#   --check            check the machines, and change nothing
#   --timeout SECONDS  how long to wait for each step of the cluster (default: 300)
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
checkout=$(cd "$here/../.." && pwd)
. "$here/common.bash"

file='' package='' upgrade=no gateway=no login=() only_check=no timeout=300
ssh=(ssh -o BatchMode=yes -o ConnectTimeout=10 -o ServerAliveInterval=15)
while [ $# -gt 0 ]; do
  case $1 in
    -h | --help) usage && exit 0 ;;
    --upgrade) upgrade=yes ;;
    --gateway) gateway=yes ;;
    --check) only_check=yes ;;
    --package | --user | --timeout)
      [ $# -ge 2 ] || fail "$1 needs a value" "see: $script --help"
      case $1 in
        --package) package=$2 ;;
        --user) ssh+=(-l "$2") && login=(--user "$2") ;;
        --timeout) timeout=$2 ;;
      esac
      shift
      ;;
    -*) fail "there is no option $1" "see: $script --help" ;;
    *)
      [ -z "$file" ] || fail "one cluster file is enough; there are $file and $1" "see: $script --help"
      file=$1
      ;;
  esac
  shift
done
[ -n "$file" ] || fail "which cluster file?" "copy $here/three-node/cluster.toml, write your addresses into it, and name it"
[[ $timeout =~ ^[1-9][0-9]*$ ]] || fail "--timeout cannot be '$timeout'" "give a number of seconds"
[ -z "$package" ] || [ -e "$package" ] || fail "there is no package $package" "build one: packaging/build.sh"

# Runs on a machine as root. The files are in memory, where only root can read them, and are deleted afterward.
# shellcheck disable=SC2016
receiver='files=$(mktemp -d /run/raft-deploy.XXXXXX) || exit
trap "rm -rf $files" EXIT; trap "exit 1" HUP INT PIPE TERM
[ -d /run/systemd/system ] || { echo "this machine does not run systemd" >&2; exit 2; }
cd "$files" && tar -xmo && bash examples/clusters/scripted-bootstrap.sh "$@" --cluster-file cluster.toml'

as_root() { # the node's name, a command line for its machine
  "${ssh[@]}" -- "${host[$1]}" "\$([ \"\$(id -u)\" = 0 ] || echo sudo -n) $2"
}

# Runs scripted-bootstrap.sh on a node's machine, with the files in $work/NAME. No argument needs quotes.
bootstrap() { # the node's name, options
  tar -C "$work/$1" -ch . | as_root "$1" "sh -c '$receiver' sh $* --timeout $timeout"
}

# Runs a function for each node at the same time. Each line of its messages begins with the node's name.
in_parallel() { # the function, what to do if it fails, the nodes
  local node failed=()
  local -A jobs=()
  # Each job gets a process group, which the trap can end as a whole.
  set -m
  for node in "${@:3}"; do
    { "$1" "$node" 2>&1 >"$work/$node.out" | sed -u "s/^\(scripted-bootstrap.sh: \)\?/$node: /" >&2; } &
    jobs[$node]=$!
  done
  set +m
  for node in "${@:3}"; do wait "${jobs[$node]}" || failed+=("$node (${host[$node]})"); done
  [ ${#failed[@]} = 0 ] || fail "failed on ${failed[*]}" "$2"
}

check_machine() {
  if ! as_root "$1" true </dev/null; then
    echo "this must work without asking for a password or a host key: ssh ${host[$1]} sudo -n true" >&2
    return 2
  fi
  bootstrap "$1" --check
}
install_programs() { bootstrap "$1" --install-only --package "${sent[$1]}" && rm "$work/$1/${sent[$1]}"; }
start_node() { bootstrap "$1" --no-wait; }
join_node() { bootstrap "$1" --no-wait --join; }
has_gateway_unit() { as_root "$1" "systemctl cat raftnode-gateway.service" </dev/null; }
start_gateway() {
  as_root "$1" "sh -e" <<SCRIPT
[ -e /etc/default/raftnode-gateway ] || echo 'NODE=${address[$1]}' >/etc/default/raftnode-gateway
systemctl enable --quiet --now raftnode-gateway.service
SCRIPT
}

add_package() { # the node's name
  local format python_version machine path=$package output=$checkout/dist options=()
  read -r format python_version machine _ <<<"${facts[$1]}"
  if [ -z "$path" ]; then
    [ -x "$checkout/packaging/build.sh" ] || fail "there is no checkout to build the package from" "give --package"
    if [ "$format" != deb ] || ! type -P dpkg-deb >/dev/null; then options=(--wheels); fi
    [ -w "$checkout" ] || output=$(dirname "$file")/dist
    path=$("$checkout/packaging/build.sh" "${options[@]}" --python-version "$python_version" --machine "$machine" --output "$output")
  elif [ -f "$path" ] && [ "$format" != deb ]; then
    fail "$1 cannot install a Debian package" "give a directory of wheels: packaging/build.sh --wheels"
  fi
  if [ -f "$path" ]; then sent[$1]=raftctl.deb; else sent[$1]=wheels; fi
  ln -s "$(realpath "$path")" "$work/$1/${sent[$1]}"
}

# Prints the cluster's name and id, then the id, name, address and kind of each node.
rows() { # the key of the nodes in raftctl's JSON
  "$base_python" -c '
import json, sys
found = json.load(sys.stdin)
print(found["cluster"]["name"], found["cluster"].get("effective_id", found["cluster"]["id"]))
for node in sorted(found[sys.argv[1]], key=lambda node: node["id"]):
    print(node["id"], node["name"], node["address"], node["kind"])
' "$1"
}
read_members() {
  raftctl member list --timeout 10s >/dev/null && members=$(raftctl member list --timeout 10s -o json | rows members)
}
member_kind() { awk -v name="$1" 'NR > 1 && $2 == name { print $4 }' <<<"$members"; }
founders() { awk 'NR == 1 || $4 == "voter"' <<<"$1"; }

# 1. Read the file.
require ssh tar
base_python=$(system_python) || exit
# With -o json, an error would be JSON too.
raftctl cluster list -f "$file" >/dev/null
wanted=$(raftctl cluster list -f "$file" -o json 2>/dev/null | rows nodes)
pki=$(realpath -s "$(dirname "$file")")/pki
work=$(mktemp -d)
# shellcheck disable=SC2154 # the loop sets job
trap 'for job in $(jobs -p); do kill -- "-$job" 2>/dev/null || true; done; rm -rf "$work"' EXIT
nodes=() old=() new=() joining=() forming=() endpoints=''
declare -A host=() address=() kind=() facts=() sent=()
{
  read -r cluster _
  while read -r _ node its_address its_kind; do
    address[$node]=$its_address kind[$node]=$its_kind
    machine=${address[$node]%:*} && machine=${machine//[\[\]]/}
    [[ " ${host[*]} " != *" $machine "* ]] ||
      fail "two nodes are on $machine" "give each its own machine; for a cluster on one machine, see: raftctl cluster init --help"
    nodes+=("$node") && host[$node]=$machine && endpoints+=${endpoints:+,}${address[$node]}
    mkdir -p "$work/$node/examples/clusters"
    ln -s "$here"/{scripted-bootstrap.sh,common.bash,machine.bash,systemd} "$work/$node/examples/clusters/"
    cp "$file" "$work/$node/cluster.toml"
  done
} <<<"$wanted"
export RAFTCTL_ENDPOINTS=$endpoints RAFTCTL_CREDENTIALS=$pki/admin
unset RAFTCTL_CONTEXT RAFTCTL_TOKEN_FILE

# 2. Check all machines before any is changed.
say "checking ${nodes[*]}"
in_parallel check_machine "nothing was changed; correct the cause, and run this again" "${nodes[@]}"
cluster_id=
for node in "${nodes[@]}"; do
  # A login script may have printed something before.
  facts[$node]=$(tail -n 1 "$work/$node.out")
  found=${facts[$node]##* }
  if [ "$found" = - ]; then new+=("$node") && continue; fi
  [ "${cluster_id:=$found}" = "$found" ] ||
    fail "${old[0]} and $node have the data of different clusters: $cluster_id and $found" "nothing was changed; correct $file"
  old+=("$node")
done
[ -z "$cluster_id" ] || [ -d "$pki/admin" ] ||
  fail "the cluster exists, and $pki has no certificate admin" "name the cluster file that has the cluster's pki/ beside it"
if [ $only_check = yes ]; then say "all machines are ready; new nodes: ${new[*]:-none}" && exit 0; fi

# 3. Make the package and the certificates, and install the package.
receiving=()
for node in "${nodes[@]}"; do
  read -r _ _ _ version found <<<"${facts[$node]}"
  if [ $upgrade = yes ] || [ "$version" = - ] || [ "$found" = - ]; then
    add_package "$node"
    receiving+=("$node")
  fi
done
quietly() { "$@" >"$work/said" 2>&1 || { cat "$work/said" >&2 && exit 2; }; }
if [ ${#new[@]} -gt 0 ]; then
  say "making certificates in $pki"
  if [ -z "$cluster_id" ]; then quietly raftctl tls init -f "$file"; fi
  [ -d "$pki/admin" ] || quietly raftctl tls client admin --role admin -f "$file"
  for node in "${new[@]}"; do
    quietly raftctl tls node "$node" -f "$file"
    mkdir "$work/$node/pki"
    ln -s "$pki/$node" "$work/$node/pki/"
  done
fi
again="correct the cause, and run this again: it continues where it stopped"
in_parallel install_programs "$again" "${receiving[@]}"

# 4. Start the nodes that have data. They know whether a node without data is new, or has lost its disk.
members=$wanted
if [ -n "$cluster_id" ]; then
  in_parallel start_node "$again" "${old[@]}"
  read_members || fail "the nodes run, but this machine cannot ask them" "see why: raftctl doctor -e $endpoints --credentials $(quoted "$pki/admin")"
fi
for node in "${new[@]}"; do
  if [ "$(member_kind "$node")" != voter ]; then
    joining+=("$node")
  elif [ "$(founders "$members")" = "$(founders "$wanted")" ]; then
    forming+=("$node")
  else
    fail "$node is a voter without data, and $file is not the file that formed the cluster" \
      "to let it join as a new member, first run: raftctl member remove $node; if no node leads, deploy the earlier file first"
  fi
done

# 5. Form the cluster, and let the other nodes join it. They take turns, because the leader gives out ids in order.
in_parallel start_node "$again" "${forming[@]}"
say "waiting for a leader"
raftctl wait --leader --timeout "${timeout}s" >/dev/null
for node in "${joining[@]}"; do in_parallel join_node "$again" "$node"; done
read_members
for node in "${nodes[@]}"; do
  [ -n "$(member_kind "$node")" ] ||
    fail "$node was removed from the cluster, and its machine still has its data" "delete it from $file, or see RECOVER FROM A DEAD DISK in raft-operations(7)"
  if [ "${kind[$node]} $(member_kind "$node")" = "voter learner" ]; then
    raftctl member add "$node" --address "${address[$node]}" --timeout "${timeout}s" >&2
  fi
  raftctl wait --up "$node" --timeout "${timeout}s" >/dev/null
done
others=$(awk 'NR > 1 { print $2 }' <<<"$members" | grep -vxF "$(printf '%s\n' "${nodes[@]}")" || true)
[ -n "$others" ] || raftctl wait --health healthy --timeout "${timeout}s" >/dev/null

# 6. Save a context, unless its name is taken by one with other credentials.
read -r _ cluster_id <<<"$members"
saved=$(raftctl context list -o json | "$base_python" -c '
import json, os, sys
for context in json.load(sys.stdin)["contexts"]:
    if context["name"] == sys.argv[1]:
        print("same" if os.path.realpath(context["credentials"] or "/") == os.path.realpath(sys.argv[2]) else "other")
' "$cluster" "$pki/admin")
context=(-e "$endpoints" --cluster-id "$cluster_id" --credentials "$pki/admin")
case $saved in
  '') raftctl context set "$cluster" "${context[@]}" --use >&2 ;;
  same) raftctl context set "$cluster" "${context[@]}" >&2 ;;
  other) say "the context $cluster has other credentials, and was left alone; save another: raftctl context set NAME -e $endpoints --credentials $(quoted "$pki/admin")" ;;
esac

# 7. Start the gateways.
if [ $gateway = yes ]; then
  say "starting the gateways"
  in_parallel has_gateway_unit "the installed programs have no gateway; add --upgrade" "${nodes[@]}"
  for node in "${nodes[@]}"; do raftctl tls gateway "$node" -f "$file" --install "${login[@]}" >/dev/null; done
  in_parallel start_gateway "see why with journalctl --unit raftnode-gateway there, and run this again" "${nodes[@]}"
  say "clients of etcd connect to each machine's port 2379, with a certificate from: raftctl tls client NAME --role writer"
elif [ ${#new[@]} -gt 0 ] && [ ${#old[@]} -gt 0 ] && [ -d "$pki/${old[0]}-gateway" ]; then
  say "no gateway was started for ${new[*]}; to start one, run this again with --gateway"
fi

raftctl status
for node in $others; do say "$node is a member, but not in $file; to remove it: raftctl member remove $node"; done
if [ $upgrade = yes ]; then
  say "running nodes and gateways keep their version until they restart: $(quoted "$here/rolling-restart.sh")"
elif [ -n "$package" ] && [ ${#receiving[@]} -lt ${#nodes[@]} ]; then
  say "machines that already had a node keep their programs; --upgrade installs the package there too"
fi
