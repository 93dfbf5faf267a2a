#!/usr/bin/env bash
# Makes this machine a member of a cluster: installs the programs and the certificate, creates the data directory, and
# starts the service raftnode. It is for cloud-init and Ansible, in place of `raftctl deploy`. Run it as root on each
# machine, in any order, with that machine's name in the cluster file:
#
#   scripted-bootstrap.sh n1 --cluster-file cluster.toml --credentials pki/n1 --package raftctl.deb
#
# It returns when the cluster has a leader and the node is up. The voters in the file form the cluster; learners and
# observers join it. Running it again is safe, also after an interruption. It never formats over data, and never restarts
# a running node: after an upgrade, rolling-restart.sh does that.
#
# A rebuilt machine, which has lost its data, needs --join after `raftctl member remove NAME --keep-certificate`.
# Without --join, it is formatted if no other node answers, and may form a second cluster. For a script that runs at
# every boot, see THE BOOT LINE in raftnode(8).
#
# The machine needs a python3.15: see PYTHON ON THE MACHINES in raft-operations(7). With --prefix, PYTHON may name it.
#
# The data is in /var/lib/raftnode, unless the cluster file has another absolute path. /etc/raftnode has a copy of that
# file. A machine that was installed under /opt/raft keeps its data there.
#
# usage: scripted-bootstrap.sh NAME [OPTION...]
#
#   --cluster-file FILE  the cluster file (default: the machine's copy, or else three-node/cluster.toml)
#   --credentials DIR    the node's certificate and key (default: pki/NAME beside the cluster file)
#   --package PATH       install this result of packaging/build.sh (default: use the installed programs, or build them
#                        from the checkout, which needs PyPI)
#   --join               join a running cluster; a voter gets its vote when it has caught up
#   --replace MEMBER     with --join: take the vote of this member, which is down; see replace-dead-node.sh
#   --backup FILE        form the cluster from this file of `raftctl snapshot save`; see restore.sh
#   --timeout SECONDS    how long to wait for the cluster, and then for the node (default: 300, or while it catches up)
#   --no-wait            return when the node runs; a voter that joins then needs `raftctl member add`
#   --no-start           prepare the machine, and print how to start the node
#   --install-only       install the programs, and do nothing else
#   --check              change nothing; print the package format, the Python version, the architecture, the installed
#                        version and the id of the cluster whose data is here, with - for none
#
# Without root or systemd:
#
#   --prefix DIR         keep the programs in DIR/venv, and the data in DIR/data/NAME unless the cluster file has a
#                        data_dir (default: $RAFT_PREFIX, or /opt/raft)
#   --python PATH        install nothing: this Python has the programs
#   --background         start a process, which `raftctl cluster down -f PREFIX/cluster.toml` stops
#   --print-unit         print a systemd unit with these paths, and do nothing else
#
# An empty --credentials, --package, --prefix or --python means its default. An empty --cluster-file means the machine's copy.
set -euo pipefail
# The service's user must be able to read what root installs.
umask 022

here=$(cd "$(dirname "$0")" && pwd)
checkout=$(cd "$here/../.." && pwd)
. "$here/common.bash"
require_linux "a node" "run this script on the machine of the node"
. "$here/machine.bash"

name='' cluster_file='' credentials='' package='' replaced='' backup='' prefix='' python='' deb_version=''
join=no background=no goal=member timeout=300 is_fixed=no has_file_option=no
while [ $# -gt 0 ]; do
  case $1 in
    -h | --help) usage; exit ;;
    --join) join=yes ;;
    --background) background=yes ;;
    --no-wait | --no-start | --install-only | --check | --print-unit) goal=${1#--} ;;
    --cluster-file | --credentials | --package | --replace | --backup | --timeout | --prefix | --python)
      [ $# -ge 2 ] || fail "$1 needs a value" "see: $script --help"
      case $1:$2 in
        --replace:) fail "the member to replace is empty" "a shell variable may be unset; see: raftctl member list" ;;
        --backup:) fail "--backup is empty" "a shell variable may be unset; for an empty cluster, leave the option out" ;;
      esac
      case $1 in
        --cluster-file) cluster_file=$2 has_file_option=yes ;;
        --credentials) credentials=$2 ;;
        --package) package=$2 ;;
        --replace) replaced=$2 ;;
        --backup) backup=$2 ;;
        --timeout) timeout=$2 is_fixed=yes ;;
        --prefix) prefix=$2 ;;
        --python) python=$2 ;;
      esac
      shift
      ;;
    -*) fail "there is no option $1" "see: $script --help" ;;
    *)
      [ -z "$name" ] || fail "one name is enough; there are $name and $1" "see: $script --help"
      name=$1
      ;;
  esac
  shift
done

# 1. Check everything that can be checked without the programs.
[ -n "$name" ] || fail "which node is this machine?" "give its name in the cluster file, such as: $script n1"
[[ $timeout =~ ^[1-9][0-9]*$ ]] || fail "--timeout cannot be '$timeout'" "give a number of seconds"
[ -z "$package" ] || [ -e "$package" ] || fail "there is no package $package" "build one: packaging/build.sh"
if [ -d "$package" ]; then
  for wheel in "$package"/raftctl-[0-9]*.whl; do
    if [ -f "$wheel" ]; then check_version "${wheel##*/raftctl-}" "$package"; fi
  done
elif [ -n "$package" ] && deb_version=$(dpkg-deb --field "$package" Version 2>/dev/null); then
  check_version "$deb_version" "$package"
fi
[ -z "$backup" ] || [ -f "$backup" ] || fail "there is no backup $backup" "check the path"
if [ -z "$prefix" ] && [ $background = yes ]; then prefix=${RAFT_PREFIX:-/opt/raft}; fi
prefix=${prefix:-$(find_prefix)}
[[ $prefix == /* ]] || prefix=$PWD/$prefix
if [ ! -d /run/systemd/system ] || [ "$EUID" != 0 ]; then background=yes; fi
if [ "$prefix" = "$system_prefix" ] && [ $background = yes ] && [ "$goal" != print-unit ]; then
  fail "only root can install the service" "run this with sudo, or give --prefix with a directory of your own"
fi
is_packaged=no
if [ "$prefix" = "$system_prefix" ]; then
  is_packaged=yes
elif [ "$prefix" = /opt/raft ] && [ $background = no ] && { [ -n "$package" ] || packaged_python >/dev/null; }; then
  is_packaged=yes
fi
[ $is_packaged = yes ] || [ ! -f "$package" ] ||
  fail "a Debian package cannot be installed in $prefix" "give a directory of wheels: packaging/build.sh --wheels"
# A copy of this script in a virtual environment uses the programs there.
if [ -z "$python$package" ] && [ -e "$checkout/../../../pyvenv.cfg" ]; then python=$(realpath -s "$checkout/../../../bin/python"); fi
if [ -z "$cluster_file" ] && [ -f "$prefix/cluster.toml" ]; then
  cluster_file=$prefix/cluster.toml
elif [ -z "$cluster_file" ]; then
  [ $has_file_option = no ] || fail "--cluster-file is empty, and $prefix has no copy" "a shell variable may be unset"
  cluster_file=$here/three-node/cluster.toml
fi
[ -f "$cluster_file" ] || fail "there is no cluster file $cluster_file" "name it with --cluster-file"
credentials=${credentials:-$(dirname "$cluster_file")/pki/$name}

base_python=${python:-$(find_base_python)} || exit
facts=$(python=$base_python read_node "$cluster_file" "$name" "$prefix")
{ read -r _; read -r kind; read -r address; read -r voters; read -r endpoints; read -r planned; } <<<"$facts"
data=$(data_directory "$facts" "$name" "$prefix")
check_paths
check_python
if [ "$goal" = print-unit ]; then
  if [ $is_packaged = yes ]; then python=${python:-$(packaged_python || true)}; fi
  print_unit
  exit
fi

if [ ! -e "$data/identity.json" ] && [ "$goal" != install-only ]; then check_mounted "$data"; fi
if [ ! -e "$data/identity.json" ] && [ -z "$backup" ]; then check_no_other_data; fi
cluster_id=-
if [ -e "$data/identity.json" ]; then
  found=$("$base_python" -P -c '
import json, sys, tomllib
with open(sys.argv[1], "rb") as identity, open(sys.argv[2], encoding="utf-8-sig") as file:
    own, cluster = json.load(identity)["content"], tomllib.loads(file.read())["cluster"]
fits = cluster.get("name") == own["cluster_name"] and cluster.get("id") in (None, own["cluster_id"])
print(own["node_name"], own["cluster_name"], own["cluster_id"], fits)
' "$data/identity.json" "$cluster_file") || fail "cannot read $data/identity.json" "see why: raftctl doctor --data-dir $(quoted "$data")"
  read -r owner cluster cluster_id fits <<<"$found"
  [ "$owner" = "$name" ] ||
    fail "$data belongs to $owner, not to $name" \
      "is this the machine of $name? If it is, and $owner never ran here, empty that directory; else choose another data_dir"
  [ "$fits" = True ] ||
    fail "$name is formatted already, for the cluster $cluster with the id $cluster_id" \
      "correct the name or the id in the cluster file, or use another machine"
  if [ -e "$prefix/cluster.toml" ] && [ "$address" != "$(python=$base_python read_node "$prefix/cluster.toml" "$name" "$prefix" | sed -n 3p)" ]; then
    fail "$name is formatted already, with another address than $address" \
      "if the node has moved, correct its address in $prefix/cluster.toml too"
  fi
fi
if [ "$goal" = check ]; then
  # With its own settings, a node may listen elsewhere, for example behind NAT.
  if [ "$cluster_id" = - ] && ! has_line '^listen' "$data/node.toml"; then check_address; fi
  version=-
  if python=$(find_python "$prefix"); then version=$("$python" -P -c 'import raftnode; print(raftnode.__version__)'); fi
  platform=$("$base_python" -c 'import os, sys; print("%d.%d" % sys.version_info[:2], os.uname().machine)')
  echo "$(package_format) $platform $version $cluster_id"
  exit 0
fi
[ "$goal" = install-only ] || [ -e "$data/tls/node.key" ] || [ -f "$credentials/node.key" ] ||
  fail "there is no certificate for $name in $credentials, and without one the node does not start" \
    "on the machine of the CA, run: raftctl tls node $name; copy its pki/$name to that path, and run this again"

# 2. The programs. A run whose ssh connection broke may still be at work, so runs take turns.
require flock
mkdir -p "$prefix" || fail "cannot make $prefix" "choose another place with --prefix, or run this as its owner"
[ -w "$prefix" ] || [ -e "$prefix/cluster.toml" ] ||
  fail "$(id -un) cannot write to $prefix" "choose another place with --prefix, or run this as its owner"
existing=$data
until [ -e "$existing" ]; do existing=$(dirname "$existing"); done
if [ "$goal" != install-only ] && [ ! -w "$existing" ]; then
  [ "$data" != "$prefix/data/$name" ] || fail "$(id -un) cannot write to $data" "run this as the owner of $existing"
  fail "$(id -un) cannot write to $data, the data_dir of $name in $cluster_file" \
    "run this with sudo; or, if $name has never run here, delete the data_dir lines from that file to use $prefix/data/$name"
fi
exec 9<"$prefix"
flock --timeout "$timeout" 9 || fail "another $script is at work in $prefix" "wait for it, and run this again"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
install_programs
check_programs "$python"
if [ "$goal" = install-only ]; then exit 0; fi
restores=no given=${RAFTCTL_CREDENTIALS:-}
# A restore also keeps the revocations in that directory.
if [ -e "$credentials/node.key" ]; then given=$credentials; fi
if [ -n "$backup" ] && [ "$kind" = voter ] && [ $join = no ] && [ ! -e "$data/identity.json" ]; then
  restores=yes
  # A refusal must name the operator's file, and come before that replaces the machine's copy.
  said=$(RAFTCTL_CREDENTIALS=$given raftctl snapshot restore "$backup" -f "$cluster_file" --name "$name" --data-dir "$data" --dry-run 2>&1) ||
    { code=$?; printf '%s\n' "$said" >&2; exit $code; }
fi
cat "$cluster_file" >"$work/cluster.toml"
if [ $background = yes ]; then
  # `raftctl cluster up` and `down` need a data_dir for each node, so the machine's copy states this script's default.
  "$python" -P -c '
import pathlib, sys, tomlkit, tomllib
path = pathlib.Path(sys.argv[1])
text = path.read_text(encoding="utf-8-sig")
if not all("data_dir" in node for node in tomllib.loads(text)["node"]):
    document = tomlkit.parse(text)  # It keeps the comments.
    for node in document["node"]:
        node.setdefault("data_dir", "data/" + node["name"])
    path.write_text(tomlkit.dumps(document), encoding="utf-8")
' "$work/cluster.toml"
fi
cmp -s "$work/cluster.toml" "$prefix/cluster.toml" || install -m 644 "$work/cluster.toml" "$prefix/cluster.toml"

# 3. The certificate. One that is there already stays.
check_certificate() { # its directory, what to do if it is another node's
  local owner
  owner=$("$python" -P -c '
import sys
from raftnode.wire.tls import Credentials, CredentialsError
try:
    print(Credentials(sys.argv[1]).owner.name)
except CredentialsError as error:
    sys.exit(str(error))
' "$1") || fail "the certificate in $1 cannot be used" "copy pki/$name from the machine of the CA there again"
  [ "$owner" = "$name" ] ||
    fail "the certificate in $1 is that of $owner, not of $name; nothing was formatted" \
      "if this is the machine of $owner, run this again with that name; otherwise $2"
}
update_access() { # Clients may have been revoked while this node was off.
  if [ "$credentials/access.toml" -nt "$data/tls/access.toml" ]; then
    install -m 600 "$credentials/access.toml" "$data/tls/"
    chown --reference="$data" "$data/tls/access.toml"
  fi
}
if [ ! -e "$data/tls/node.key" ]; then
  check_certificate "$credentials" "give --credentials with the directory of $name"
  install -d -m 700 "$data" "$data/tls"
  # node.key comes last, so that an interrupted copy is repeated.
  install -m 600 "$credentials"/* "$data/tls/"
  chown -R --reference="$data" "$data/tls"
else
  [ -e "$data/identity.json" ] || check_certificate "$data/tls" "move that directory away"
  # A restore first reads the revocations of both files.
  [ $restores = yes ] || update_access
fi

# 4. The data directory. This script takes the next steps that the commands print, so it leaves those lines out.
if [ -e "$data/identity.json" ]; then
  echo "changed: false  $name is in $data" >&2
elif [ "$kind" != voter ] || [ $join = yes ]; then
  options=(--timeout "$timeout")
  if [ "$kind" = observer ]; then options+=(--observer); fi
  "$python" -P -m raftnode join --cluster "$voters" --name "$name" --address "$address" --data-dir "$data" "${options[@]}" 2>&1 |
    sed '/^start it: /d; /^if it replaces /d; /^otherwise, /d' >&2
elif [ -n "$backup" ]; then
  RAFTCTL_CREDENTIALS=$given raftctl snapshot restore "$backup" -f "$cluster_file" --name "$name" --data-dir "$data" 2>&1 |
    sed '/^when every node is restored /d' >&2
  update_access
else
  "$python" -P -m raftnode format --cluster-file "$prefix/cluster.toml" --name "$name" --data-dir "$data"
fi
if [ -n "$backup" ] && [ "$kind" = voter ]; then
  # The cluster's id does not show where the data began, but the instance id does. A node that has joined a restored
  # cluster has only an index there.
  other=$("$python" -P -c '
import json, sys
from raftnode.storage import data_dir
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.snapshot_file import read_head
backup = read_head(sys.argv[2], RealFilesystem())
with open(sys.argv[1], "rb") as identity:
    origin = data_dir.origin_of(json.load(identity)["content"]["instance_id"])
if origin.isdigit():
    print("warning: this node joined a restored cluster, and does not know from which backup it began", file=sys.stderr)
elif f"-{backup.term}-{backup.checksum:08x}" not in origin:
    print("another backup" if origin else "no backup")
' "$data/identity.json" "$backup") || fail "cannot compare $data with $backup" "check the file: raftctl snapshot verify $(quoted "$backup")"
  [ -z "$other" ] ||
    fail "$backup is not restored: the data in $data began from $other" \
      "if the other nodes have the right data, stop this one and replace it: see replace-dead-node.sh --help
  to discard the data and the writes of all nodes: stop them, write a new id with the current time into $cluster_file, and run restore.sh on each"
fi

# 5. The service.
replacement="raftctl member replace $(quoted "$replaced") $name --address $address"
if [ "$goal" = no-start ]; then
  start="$(node_command) run --data-dir $(quoted "$data")"
  if [ $is_packaged = yes ]; then
    install_service
    start="sudo systemctl enable --now raftnode"
  fi
  printf '%s is ready in %s. Start it:\n\n  %s\n\n' "$name" "$data" "$start"
  printf 'When most of the voters run, from the machine that has pki/admin:\n\n'
  printf '  %s\n' "export RAFTCTL_ENDPOINTS=$endpoints RAFTCTL_CREDENTIALS=pki/admin" "raftctl status"
  if [ -n "$replaced" ]; then
    printf '  %s\n' "$replacement"
  elif [ $join = yes ]; then
    printf '  %s\n' "raftctl member add $name --address $address"
  fi
  exit 0
elif [ $background = yes ]; then
  [ "$data" -ef "$planned" ] ||
    fail "$name is in $data, and its data_dir in $prefix/cluster.toml is $planned" \
      "write data_dir = $(quoted "$data") into both cluster files; or stop the node, and move the directory"
  raftctl cluster up -f "$prefix/cluster.toml" --node "$name" --no-wait >&2
else
  install_service
  systemctl is-enabled --quiet raftnode.service || systemctl enable --quiet raftnode.service
  systemctl start raftnode.service || fail "$name did not start" "$(journalctl --unit raftnode.service --lines 8 --output cat --no-pager)"
fi
exec 9<&-
if [ "$goal" = no-wait ]; then
  if [ -n "$replaced" ]; then say "this run removes no member; continue with: $replacement"; fi
  exit 0
fi

# 6. The membership. A node's certificate lets it ask the others, and add itself.
export RAFTCTL_ENDPOINTS=$endpoints RAFTCTL_CREDENTIALS=$data/tls
unset RAFTCTL_CONTEXT RAFTCTL_TOKEN_FILE
# Without --timeout, the limit counts from the node's last progress.
patiently() { # the whole command
  if [ $is_fixed = no ]; then
    "$python" -P -c 'from raftctl.main import patiently; patiently()' "$timeout" "${@:2}"
  else
    "$@" --timeout "${timeout}s"
  fi
}
check_down() { # the member to replace
  local said code=0
  said=$(raftctl wait --up "$1" --timeout 0 2>&1) || code=$?
  [ $code != 0 ] || fail "$replaced works, and was not replaced" \
    "if it has to go all the same: $(quoted "$python") -P -m $replacement -e $endpoints --credentials $(quoted "$data/tls")"
  # With exit code 3, it is not up, or not a member.
  if [ $code != 3 ]; then
    say "cannot tell whether $replaced works, so it was not replaced"
    printf '%s\n' "$said" >&2
    exit $code
  fi
}
say "waiting for the cluster"
raftctl wait --up "$name" --timeout "${timeout}s" >/dev/null
if [ -n "$replaced" ]; then
  # `wait` might take an IP address for the new node, so ask which member would go. If that fails, the replacement
  # itself says why.
  leaver=$(raftctl member replace "$replaced" "$name" --address "$address" --dry-run -o json 2>/dev/null | "$python" -P -c '
import json, sys
member = json.load(sys.stdin)["replaced"]
print(member["id"] if member else "")
' 2>/dev/null) || leaver=$replaced
  if [ -n "$leaver" ]; then check_down "$leaver"; fi
  patiently raftctl member replace "$replaced" "$name" --address "$address" --yes >&2
elif [ $join = yes ] && [ "$kind" = voter ]; then
  patiently raftctl member add "$name" --address "$address" >&2
fi
say "$name works"
raftctl status
