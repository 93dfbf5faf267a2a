#!/usr/bin/env bash
# Prepares one machine of a cluster: the programs, the node's data directory and its certificate. It starts nothing; its
# last lines say how to. Run it on each machine, with that machine's name:
#
#   machine 10.0.0.11:  ./bootstrap.sh n1
#   machine 10.0.0.12:  ./bootstrap.sh n2
#   machine 10.0.0.13:  ./bootstrap.sh n3
#
# Before that, write your addresses into the cluster.toml beside this script, the same on all three. The order of
# the machines does not matter, and none has to wait for another: a node that starts alone waits for a second one,
# and two of three elect a leader.
#
# The nodes speak TLS, so each needs a certificate. Make them on the machine from which you operate the cluster, where
# `pip install '.[tls]'` in a checkout has installed raftctl:
#
#   raftctl tls init -f cluster.toml
#   raftctl tls node n1 n2 n3 -f cluster.toml
#   raftctl tls client admin --role admin -f cluster.toml
#
# Then copy pki/n1 to the machine of n1, into pki/ beside its cluster file, and so on. pki/ca.key stays where it is.
#
# It makes these, and touches nothing else:
#
#   PREFIX/venv           a Python environment with raftnode and raftctl
#   PREFIX/cluster.toml   a copy of the cluster file
#   PREFIX/data/NAME      the node's data directory: its identity, its settings (node.toml), its certificate (tls/), log
#                         and snapshots. It is the data_dir in the cluster file, which may be elsewhere: /var/lib/raftnode
#
# Running it again is safe: the programs are installed again, which is how to upgrade them, and a data directory
# that is there already is left as it is.
#
# usage: bootstrap.sh NAME [OPTION...]
#
#   NAME                 which node of the cluster file this machine is: n1, n2 or n3
#   --prefix DIR         where everything goes (default: /opt/raft, or $RAFT_PREFIX)
#   --cluster-file FILE  the cluster file (default: the cluster.toml beside this script)
#   --credentials DIR    the node's certificate and key (default: pki/NAME beside the cluster file)
#   --join               the cluster runs already, and takes this node in; so it is without this option for a node that
#                        the cluster file calls a learner or an observer
#   --backup FILE        the cluster begins with the data in this file, which `raftctl snapshot save` wrote
#   --timeout SECONDS    how long to wait for the cluster that the node joins (default: 10)
#   --python PATH        use this Python, in which the programs are installed already: no venv, no pip. Without a checkout
#                        around it, this script takes the one that it was installed with.
#   --print-unit         print a systemd unit for the node, and do nothing else
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
checkout=$(cd "$here/../../.." && pwd)
. "$here/../common.bash"

prefix=${RAFT_PREFIX:-/opt/raft}
cluster_file=
credentials=
join=no
backup=
timeout=10
python=
name=
print_unit=no

while [ $# -gt 0 ]; do
  case $1 in
    --prefix | --cluster-file | --credentials | --backup | --timeout | --python)
      [ $# -ge 2 ] || fail "$1 needs a value" "see: bootstrap.sh --help"
      case $1 in
        --prefix) prefix=$2 ;;
        --cluster-file) cluster_file=$2 ;;
        --credentials) credentials=$2 ;;
        --backup) backup=$2 ;;
        --timeout) timeout=$2 ;;
        --python) python=$2 ;;
      esac
      shift 2
      ;;
    --join) join=yes && shift ;;
    --print-unit) print_unit=yes && shift ;;
    -h | --help) usage && exit 0 ;;
    -*) fail "there is no option $1" "see: bootstrap.sh --help" ;;
    *)
      [ -z "$name" ] || fail "one name is enough; there are $name and $1" "see: bootstrap.sh --help"
      name=$1 && shift
      ;;
  esac
done
installed=$checkout/../../../bin/python
[ -e "$checkout/pyproject.toml" ] || [ ! -x "$installed" ] || python=${python:-$(realpath -s "$installed")}
[ -n "$name" ] || fail "which node is this machine?" "give its name in the cluster file, such as: ./bootstrap.sh n1"
if [ -z "$cluster_file" ]; then
  cluster_file=$here/cluster.toml
  # A node that is prepared has a copy of the file that was used.
  if [ "$print_unit" = yes ] && [ -f "$prefix/cluster.toml" ]; then cluster_file=$prefix/cluster.toml; fi
fi
[ -f "$cluster_file" ] || fail "there is no cluster file $cluster_file" "name it with --cluster-file"
case $prefix in
  /*) ;;
  *) prefix=$PWD/$prefix ;;
esac
check_path() { # what it is, the path, what to do
  # These four have a meaning in a systemd unit, and no path needs them.
  case $2 in *[\"\\\$%]*) fail "the $1 $2 has one of the characters \" \\ \$ %" "$3" ;; esac
}
check_path prefix "$prefix" "choose another --prefix"

# The unit of ../systemd, with this node's paths. Its user is the owner of the data directory; before there is one, the
# user who prints the unit.
if [ "$print_unit" = yes ]; then
  installed=$prefix/venv/bin/python
  [ -x "$installed" ] || installed=${PYTHON:-python3}
  facts=$(python=${python:-$installed} read_node "$cluster_file" "$name" "$prefix")
  data=$(data_directory "$facts" "$name" "$prefix")
  check_path "data directory" "$data" "choose another data_dir in $cluster_file"
  if [ -n "$python" ]; then
    command="\"$python\" -P -m raftnode"
  else
    command="\"$prefix/venv/bin/raftnode\""
  fi
  while IFS= read -r line; do
    case $line in
      Description=*) line="Description=Raft node $name" ;;
      ExecStart=*) line="ExecStart=$command run --data-dir \"$data\"" ;;
      ExecReload=*) line="ExecReload=$command config reload --data-dir \"$data\"" ;;
      User=*) line="User=$(stat -c %U "$data" 2>/dev/null || id -un)" ;;
      After=*) line+=$'\n'"RequiresMountsFor=\"$data\"" ;;
      StateDirectory=*) line="ReadWritePaths=\"$data\"" ;;
      StateDirectoryMode=* | '# A node of a cluster as'* | '# and the owner of a node'*) continue ;;
    esac
    printf '%s\n' "$line"
  done <"$here/../systemd/raftnode.service"
  exit 0
fi

# 1. The programs. pip builds in the directory that it is given, so it gets a copy: the checkout stays clean.
mkdir -p "$prefix" || fail "cannot make $prefix" "choose another place with --prefix, or run this as its owner"
own_python=
if [ -n "$python" ]; then
  own_python=" --python $(quoted "$python")"
  raftnode="$(quoted "$python") -P -m raftnode"
else
  system_python=${PYTHON:-python3}
  "$system_python" -c 'import sys; sys.exit(sys.version_info < (3, 11))' ||
    fail "Python 3.11 or newer is needed" "name one: PYTHON=/usr/bin/python3.12 ./bootstrap.sh $name"
  # pip comes last, so an environment without it was interrupted.
  [ -x "$prefix/venv/bin/pip" ] || "$system_python" -P -m venv "$prefix/venv"
  source_copy=$(mktemp -d "$prefix/source.XXXXXX")
  trap 'rm -rf "$source_copy"' EXIT
  cp -R "$checkout"/{pyproject.toml,README.md,CHANGELOG.md,CONTRIBUTING.md,LICENSE,docs,examples,man,raftnode,raftctl} "$source_copy"
  "$prefix/venv/bin/python" -P -m pip install --quiet --disable-pip-version-check "${source_copy}[speed]"
  python=$prefix/venv/bin/python
  raftnode=$(quoted "$prefix/venv/bin/raftnode")
fi

# 2. The cluster file. What it says of this node is final once the data directory is there. The other members may change:
#    `raftctl cluster apply` gives the cluster those in the file.
facts=$(read_node "$cluster_file" "$name" "$prefix")
data=$(data_directory "$facts" "$name" "$prefix")
check_path "data directory" "$data" "choose another data_dir in $cluster_file"
{ read -r identity && read -r kind && read -r address && read -r voters && read -r endpoints; } <<<"$facts"
if [ -e "$data/identity.json" ]; then
  owner=$("$python" -P -c 'import json, sys; print(json.load(open(sys.argv[1]))["content"]["node_name"])' "$data/identity.json")
  [ "$owner" = "$name" ] ||
    fail "$data belongs to $owner, not to $name" \
      "is this the machine of $name? If it is, and $owner never ran here, empty that directory; else choose another data_dir"
fi
if [ -e "$data/identity.json" ] && [ -e "$prefix/cluster.toml" ] && [ "$identity" != "$(read_node "$prefix/cluster.toml" "$name" "$prefix" | sed -n 1p)" ]; then
  fail "$name is formatted already, and $cluster_file says something else of it than $prefix/cluster.toml" \
    "for a new cluster choose another --prefix; if the node has moved, correct its address in both files"
fi
[ "$cluster_file" -ef "$prefix/cluster.toml" ] || cp "$cluster_file" "$prefix/cluster.toml"

# 3. Its certificate. One that is there already stays: a renewed one is copied over it, and taken up without a restart.
credentials=${credentials:-$(dirname "$cluster_file")/pki/$name}
check_certificate() { # its directory, what to do if it is another node's
  local owner
  owner=$("$python" -P -c '
import sys
from raftnode.wire.tls import Credentials, CredentialsError
try:
    print(Credentials(sys.argv[1]).owner.name)
except CredentialsError as error:
    sys.exit(str(error))
' "$1") || fail "the certificate in $1 cannot be used" "copy pki/$name from the machine of the authority there again"
  [ "$owner" = "$name" ] ||
    fail "the certificate in $1 is that of $owner, not of $name; nothing was formatted" \
      "if this is the machine of $owner, run this again with that name; otherwise $2"
}
if [ -e "$data/tls/node.key" ] && [ ! -e "$data/identity.json" ]; then
  check_certificate "$data/tls" "move that directory away"
fi
if [ ! -e "$data/tls/node.key" ]; then
  [ -f "$credentials/node.key" ] ||
    fail "there is no certificate for $name in $credentials, and without one the node does not start" \
      "on the machine of the authority, run: raftctl tls node $name; copy its pki/$name to that path, and run this again"
  check_certificate "$credentials" "give --credentials with the directory of $name"
  install -d -m 700 "$data" "$data/tls"
  # node.key comes last, so that what was interrupted is done again.
  install -m 600 "$credentials"/* "$data/tls/"
elif [ "$credentials/access.toml" -nt "$data/tls/access.toml" ]; then
  # Clients that were revoked while this node was off.
  install -m 600 "$credentials/access.toml" "$data/tls/"
fi

# 4. The data directory. Its own name is in its identity: nothing is ever made over another node or cluster.
if [ -e "$data/identity.json" ]; then
  echo "changed: false  $name is in $data" >&2
elif [ "$kind" != voter ] || [ "$join" = yes ]; then
  options=(--timeout "$timeout")
  if [ "$kind" = observer ]; then options+=(--observer); fi
  "$python" -P -m raftnode join --cluster "$voters" --name "$name" --address "$address" --data-dir "$data" \
    "${options[@]}"
elif [ -n "$backup" ]; then
  restore_node "$backup" "$prefix/cluster.toml" "$name" "$data" >&2
else
  "$python" -P -m raftnode format --cluster-file "$prefix/cluster.toml" --name "$name" --data-dir "$data"
fi

# 5. What to do next.
cat <<NEXT

$name is ready in $prefix. Start it, here and on the other machines, in the foreground:

  $raftnode run --data-dir $(quoted "$data")

or as a service:

  $(quoted "$0") $name --prefix $(quoted "$prefix")$own_python --print-unit | sudo tee /etc/systemd/system/raftnode.service
  sudo systemctl daemon-reload && sudo systemctl enable --now raftnode

When most of the voters run, from the machine that has pki/admin:

  export RAFTCTL_ENDPOINTS=$endpoints RAFTCTL_CREDENTIALS=pki/admin
  raftctl wait --leader
  raftctl status
NEXT
if [ "$join" = yes ]; then
  printf '\nAnd there, to give it a vote:\n\n  %s\n' "raftctl member add $name --address $address"
fi
