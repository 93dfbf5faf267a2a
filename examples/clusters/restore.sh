#!/usr/bin/env bash
# Forms a new cluster from a backup, after the old one is lost or its data is wrong. Before that:
#
#   - stop every node of the old cluster, for good
#   - write a cluster file for the new one: with the same name, so that certificates stay valid, and a new id under [cluster]
#     that ends with the present time, as `date -u +prod@%Y%m%dT%H%M%SZ` prints it
#   - copy it and the same backup to each machine; `sha256sum FILE` must print the same on all
#
# Then run this on each machine, in any order, with its name in the cluster file:
#
#   restore.sh prod-20261123T031500.123Z.snap n1 --cluster-file cluster.toml
#
# The old node's data directory is moved aside, to a name that ends with .old-TIME; its settings, certificate and
# revocations are used again. If it ran with --credentials, tls in the new directory is a link to them. Nothing is moved
# unless the backup is whole and fits the cluster file. It uses the installed programs. If you run it again, it continues
# where it stopped. It fails if a voter has the new id, but its data did not begin from this backup. For a voter that
# joined later, it only warns.
#
# Writes that came after the backup are missing. The time in the id says where the new log begins, so that no revision or lock
# token is used again: see THE NEW ID in raft-operations(7). If the id lacks a usable time, the script prints a new id.
#
# usage: restore.sh FILE NAME [OPTION...]
#
# The options are those of scripted-bootstrap.sh. Here, --cluster-file cannot be empty.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
. "$here/common.bash"

case ${1:-} in -h | --help) usage; exit ;; esac
if [ $# -lt 2 ] || [[ $2 == -* ]]; then
  fail "which backup, and which node is this machine?" "give both, such as: $script FILE n1"
fi
backup=$1 name=$2
shift 2
[ -f "$backup" ] || fail "there is no backup $backup" "see what there is: ls -l $(quoted "$(dirname "$backup")")"

options=("$@")
prefix='' cluster_file='' credentials='' python='' package='' join=no
while [ $# -gt 0 ]; do
  case $1 in
    -h | --help) usage; exit ;;
    # These restore nothing, so the old data must stay.
    --check | --print-unit | --install-only) exec "$here/scripted-bootstrap.sh" "$name" --backup "$backup" "${options[@]}" ;;
    --join) join=yes ;;
    --prefix) prefix=${2:-} ;;
    --cluster-file)
      [ -n "${2:-}" ] || fail "--cluster-file needs a value" "a shell variable may be unset"
      cluster_file=$2
      ;;
    --credentials) credentials=${2:-} ;;
    --python) python=${2:-} ;;
    --package) package=${2:-} ;;
  esac
  shift
done
prefix=${prefix:-$(find_prefix)}
case $prefix in
  /*) ;;
  *) prefix=$PWD/$prefix ;;
esac
if [ -z "$cluster_file" ]; then
  cluster_file=$here/three-node/cluster.toml
  options+=(--cluster-file "$cluster_file")
fi
python=${python:-$(find_python "$prefix" || true)}
# Use the installed programs, so that nothing needs PyPI. If they are not under the prefix, raftctl is on the PATH.
if [ -n "$python" ] && [ -z "$package" ]; then
  check_programs "$python"
  options+=(--python "$python")
fi
# This checks the options and the Python for an installation, and changes nothing.
"$here/scripted-bootstrap.sh" "$name" "${options[@]}" --print-unit >/dev/null
reader=${python:-$(system_python)}
facts=$(python=$reader read_node "$cluster_file" "$name" "$prefix")
old=$(data_directory "$facts" "$name" "$prefix")
kind=$(sed -n 2p <<<"$facts")
data=$(sed -n 6p <<<"$facts")
check_mounted "$data"
# The machine's copy of the old cluster file may name another directory.
if [ ! -e "$old/identity.json" ]; then
  earlier=$(python=$reader recorded_directory "$name" "$prefix")
  if [ -e "$earlier/identity.json" ] && [[ $data != "$earlier"/* ]] && ! mountpoint --quiet "$earlier"; then old=$earlier; fi
fi
if [ -d "$old" ] && ! { [ -r "$old" ] && [ -w "$(dirname "$old")" ]; }; then
  fail "$(id -un) cannot move $old aside" "run this with sudo"
fi
credentials=${credentials:-$(dirname "$cluster_file")/pki/$name}
# A node that runs with --credentials records that directory.
recorded=tls
if [ -f "$old/tls-path" ]; then recorded=$(<"$old/tls-path"); fi
[[ $recorded == /* ]] || recorded=$old/$recorded
find_certificate() { # prints the directory with the node's TLS files
  local directory
  for directory in "$recorded" "$old/tls" "$credentials"; do
    if [ -e "$directory/node.key" ]; then printf '%s\n' "$directory"; return; fi
  done
  fail "there is no certificate for $name in $recorded" "give its directory with --credentials"
}
shared_id() { # prints the id in the cluster file, if the data directory has the same
  "$reader" -P -c '
import json, sys, tomllib
with open(sys.argv[2], encoding="utf-8-sig") as file:
    wanted = tomllib.loads(file.read())["cluster"].get("id")
try:
    with open(sys.argv[1], "rb") as identity:
        found = json.load(identity)["content"]["cluster_id"]
except (OSError, ValueError, KeyError, TypeError) as error:
    print(f"warning: {sys.argv[1]} is damaged, so it counts as old data: {error}", file=sys.stderr)
else:
    print(found if found == wanted else "")
' "$old/identity.json" "$cluster_file"
}
id_of_backup() {
  raftctl snapshot inspect "$backup" -o json | "$reader" -P -c 'import json, sys; print(json.load(sys.stdin)["cluster_id"])'
}
check_backup() {
  say "checking $backup"
  local said code=0 dry_run=(raftctl snapshot restore "$backup" -f "$cluster_file" --name "$name" --data-dir "$data.new" --dry-run)
  if [ "$kind" = voter ]; then
    # The nodes that are restored already answer only a caller with a certificate.
    said=$(RAFTCTL_CREDENTIALS=$tls "${dry_run[@]}" 2>&1 >/dev/null) || code=$?
    [ -z "$said" ] || printf '%s\n' "${said//"$data.new/revoked.json"/"$old/revoked.json"}" >&2
    [ $code = 0 ] || exit "$code"
  else
    # It joins the others, and gets its data from them. E_KIND says so, after the id has passed.
    raftctl snapshot verify "$backup" >/dev/null
    said=$("${dry_run[@]}" 2>&1) || code=$?
    [[ $said == *E_KIND* ]] || { printf '%s\n' "$said" >&2; exit "$code"; }
  fi
}

cluster_id=''
if [ -e "$old/identity.json" ]; then
  tls=$(find_certificate)
  cluster_id=$(shared_id)
fi
if [ -n "$cluster_id" ]; then
  raftctl snapshot verify "$backup" >/dev/null
  backup_id=$(id_of_backup)
  # This fails, because the cluster file still has the id of the backup's cluster.
  if [ "$cluster_id" = "$backup_id" ]; then check_backup; fi
  say "$name already has the id in $cluster_file, so its data stays; to restore again, set a new id"
elif [ -e "$old/identity.json" ]; then
  stop="kill \"\$(cat $(quoted "$old/LOCK"))\""
  if [ -d /run/systemd/system ] && systemctl is-active --quiet raftnode; then stop="systemctl disable --now raftnode"; fi
  require flock mountpoint
  flock --nonblock "$old/LOCK" true ||
    fail "the old $name still runs" "stop the other nodes of its cluster, and this one: $stop"
  ! mountpoint --quiet "$old" ||
    fail "$old is a mount point, and cannot be moved aside" \
      "name a directory on that disk as data_dir in $cluster_file, such as $old/new, and move node.toml, revoked.json and tls there"
  # The new directory begins with the settings, the certificate and the revocations.
  rm -rf "$data.new"
  install -d -m 700 "$data.new" ||
    fail "$(id -un) cannot create $data, the data_dir of $name in $cluster_file" \
      "run this with sudo, or write data_dir = \"$old\" there; nothing was moved"
  trap 'rm -rf "$data.new"' EXIT
  # A node that joins gets the revocations from the voters.
  if [ "$kind" = voter ] && [ $join = no ] && [ -e "$old/revoked.json" ]; then cp -a "$old/revoked.json" "$data.new"; fi
  check_backup
  if [ -e "$old/node.toml" ]; then cp -a "$old/node.toml" "$data.new"; fi
  if [[ $tls == "$old"/* ]]; then
    cp -a "$tls" "$data.new/tls"
  elif [ "$tls" = "$recorded" ]; then
    # A copy would miss later renewals and revocations.
    ln -s "$tls" "$data.new/tls"
  fi
  trap - EXIT
  aside=$old.old-$(date -u +%Y%m%dT%H%M%SZ)
  say "moving the old data to $aside"
  mv "$old" "$aside"
fi
if [ ! -e "$data" ] && [ -d "$data.new" ]; then mv "$data.new" "$data"; fi
# The cluster file may name another directory, which exists already.
for file in revoked.json tls node.toml; do
  if [ -e "$data.new/$file" ] && [ ! -e "$data/identity.json" ] && [ ! -e "$data/$file" ]; then mv "$data.new/$file" "$data"; fi
done
exec "$here/scripted-bootstrap.sh" "$name" --backup "$backup" "${options[@]}"
