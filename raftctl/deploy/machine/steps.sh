#!/usr/bin/env bash
# The steps that `raftctl deploy` takes on a machine, as root. It is shell because it runs before the programs exist.
# The files of a step arrive in the working directory, along with this script. Every step may be repeated.
#
# common.bash and machine.bash are shared with scripted-bootstrap.sh, so that both set up a machine in the same way.
#
# A run that changes anything sends the file `run`, which names it. Its first step also has the file `hold`: that step
# takes the machine's lock, and keeps it for as long as lines arrive on standard input. See machines.py.
#
# usage: steps.sh NAME TIMEOUT STEP [ARGUMENT...]
set -euo pipefail
umask 022
PATH=$PATH:/usr/sbin:/sbin

here=$PWD work=$PWD checkout=$PWD
. "$here/common.bash"
. "$here/machine.bash"
. "$here/backups.bash"
name=$1 timeout=$2 step=$3
shift 3

gateway_dir=$sysroot/etc/raftnode-gateway
gateway_options=$sysroot/etc/default/raftnode-gateway
run_lock=$sysroot/run/raftctl-deploy.run
backup=$sysroot/var/lib/raftctl-backup.snap

raftnode() { "$python" -P -m raftnode "$@"; }
has_unit() {
  local state
  state=$(systemctl show --property LoadState --value "$1.service") || exit
  [ "$state" != not-found ]
}
launch() { # start or restart, the unit
  systemctl reset-failed "$2.service" 2>/dev/null || true
  timeout "$timeout" systemctl "$1" "$2.service" 2>/dev/null ||
    fail "$2 did not start" "$(journalctl --unit "$2.service" --lines 8 --output cat --no-pager)"
}
# systemctl stops nothing if it cannot disable the unit, as on a read-only disk. The step then fails at its end.
is_still_enabled=no
halt_unit() {
  if systemctl disable --quiet --now "$1"; then return; fi
  systemctl stop "$1"
  is_still_enabled=yes
}
halt() { if has_unit "$1"; then halt_unit "$1.service"; fi; }
update_service() { if [ "$python" = "$(packaged_python)" ]; then install_service; fi; }
check_stopped() {
  [ ! -e "$data/LOCK" ] || flock --nonblock "$data/LOCK" true ||
    fail "process $(cat "$data/LOCK") uses $data, and is not the service raftnode" "stop it"
}

# put-tls.sh is the script of `tls --install`, from tls_files.py.
put_tls() { (cd tls && tar -cf - -- *) | (cd "$1" && sh -e "$here/put-tls.sh"); } # the parent of the directory tls
put_settings() { # the file
  install -m 600 "$1" "$data/node.toml.part"
  chown --reference="$data" "$data/node.toml.part"
  sync "$data/node.toml.part"
  mv "$data/node.toml.part" "$data/node.toml"
}

is_our_lock() {
  cmp -s run "$run_lock" || return
  flock --nonblock --conflict-exit-code 75 "$run_lock" true
  [ $? = 75 ]
}
locked_out() { say "$1"; exit 75; }
take_lock() {
  # Two host names may lead to this machine.
  if is_our_lock; then return; fi
  (umask 077 && touch "$run_lock")
  exec 8<"$run_lock"
  # A run that has just ended may not have released it yet.
  flock --timeout 3 8 || locked_out "it is locked by $(head -n 1 "$run_lock")"
  cat run >"$run_lock"
}

step_report() { # "probe" to check that a new node could listen at its address
  base_python=$(find_base_python) || exit
  if [ ! -e "$data/identity.json" ] && [ -n "$address" ]; then
    check_mounted "$data"
    check_no_other_data
    if [ "${1:-}" = probe ] && ! systemctl is-active --quiet raftnode && ! has_line '^listen' "$data/node.toml"; then check_address; fi
  fi
  "$base_python" -IS report.py "$data" "$prefix" "$(package_format)" "$python"
}

step_install() {
  base_python=$(find_base_python) || exit
  install_package "$work/$1"
  python=$(packaged_python)
  if [ -d "$1" ]; then
    rm -rf "$wheels_root"/source{,.part}
    cp -R "$1" "$wheels_root/source.part"
    mv "$wheels_root"/source{.part,}
  fi
  # This shows that the programs run, even if no restart follows.
  : >defaults.toml
  raftnode config check --config defaults.toml >/dev/null
  if [ -e "$data/identity.json" ]; then install_service; fi
}

# Prints the installed package as a tar archive. A Debian package is put together again, as by dpkg-repack.
step_package() {
  local path
  if [[ $python == "$wheels_root"/* ]]; then
    tar -C "$wheels_root/source" -cf - .
    return
  fi
  mkdir -p tree/DEBIAN
  dpkg-query --listfiles raftctl | while IFS= read -r path; do
    if [ ! -d "$path" ] && [ -e "$path" ]; then printf '%s\n' "${path#/}"; fi
  done | tar -C / -cf - --files-from - | tar -C tree -xf -
  dpkg-query --status raftctl | grep -v '^Status:' >tree/DEBIAN/control
  dpkg-query --control-path raftctl | while IFS= read -r path; do cp -p "$path" "tree/DEBIAN/${path##*.}"; done
  path=$(dpkg-query -W -f '${Package}_${Version}_${Architecture}.deb' raftctl)
  dpkg-deb --root-owner-group -Zgzip -z1 --build tree "$path" >&2
  tar -cf - "$path"
}

step_key() { if [ "$1" = node ]; then cat "$data/tls/node.key"; else cat "$gateway_dir/tls/client.key"; fi; }

step_certificate() {
  [ -d "$data" ] || install -d -m 700 "$data"
  put_tls "$data"
}

# The copy beside the backups survives the data directory. Prints a warning if only that copy fails.
step_record() { # "spare" to leave the data directory alone
  local problem
  [ "$1" = spare ] || step_certificate
  problem=$(put_spare_record 2>&1) || echo "the record has no copy beside the backups: ${problem//$'\n'/; }"
}
put_spare_record() { # The directory is private. Its owner, who copies the file to the remote, may change.
  local part=$backup_dir/deployment.json.new
  { [ -d "$backup_dir" ] || install -d -m 700 "$backup_dir"; } &&
    install -T -m 644 tls/deployment.json "$part" && sync "$part" && mv -T "$part" "${part%.new}"
}

step_gateway_certificate() { put_tls "$gateway_dir"; }

step_reload() {
  local process
  process=$(systemctl show --property MainPID --value raftnode.service) || return
  if [ "$process" = 0 ]; then return; fi
  # A node that was set up by hand may have its programs anywhere.
  if [ -n "$python" ]; then raftnode config reload --data-dir "$data"; else kill -HUP "$process"; fi
}

step_settings() { # "reload" to apply them now
  raftnode config check --config node.toml >/dev/null
  mkdir -p "$prefix"
  if [ -e "$data/node.toml" ]; then cat "$data/node.toml"; fi >previous.toml
  [ "$(<node.toml)" = "$(<previous.toml)" ] || cp previous.toml "$prefix/node.toml.before"
  put_settings node.toml
  if [ "${1:-}" = reload ] && ! step_reload; then
    put_settings previous.toml
    step_reload
    fail "the node refused the settings" "it has the previous ones again"
  fi
}

# Keeps the backup for `restore`, and checks all else that could fail after the old cluster has been stopped.
step_backup() {
  local disk=$data free
  raftctl snapshot verify backup.snap >/dev/null
  if [ -e node.toml ]; then raftnode config check --config node.toml >/dev/null; fi
  systemctl is-active --quiet raftnode || check_stopped
  chmod 600 backup.snap
  mv backup.snap "$backup"
  until [ -d "$disk" ]; do disk=$(dirname "$disk"); done
  [ -w "$disk" ] || fail "$disk is read-only" "repair the file system, or mount it again"
  free=$(df --block-size 1 --output=avail "$disk" | tail -n 1)
  [ "$free" -gt "$(stat -c %s "$backup")" ] ||
    fail "the disk of $data has only $((free >> 20)) MiB left" "make room for the backup beside the old data"
}

step_read_staged() { cat "$backup"; }

step_format() { raftnode format --cluster-file cluster.toml --name "$name" --data-dir "$data"; }

step_restore() {
  rm -rf "$data"/restore-*.part
  raftctl snapshot restore "$backup" -f cluster.toml --name "$name" --data-dir "$data" "$@"
}

step_join() { raftnode join --name "$name" --address "$address" --data-dir "$data" --timeout "$timeout" "$@"; }

step_start() {
  rm -f "$backup"
  install -D -m 644 cluster.toml "$prefix/cluster.toml"
  update_service
  systemctl enable --quiet raftnode.service
  launch start raftnode
}

step_restart() {
  update_service
  raftnode config check --data-dir "$data" >/dev/null
  launch restart raftnode
}

# The services also stay off after a reboot.
step_stop() {
  halt raftnode-gateway
  halt raftnode
  halt_backups
  check_stopped
}

# Moves the data away, and prints where it is. The settings and the certificate stay. The directory itself may be a mount
# point, so its files move one by one, and the link `aside` lets a repeated step continue.
step_set_aside() {
  local real aside
  check_stopped
  real=$(realpath "$data")
  if [ ! -d "$prefix/aside" ]; then
    aside=$real
    # A new data directory may have no other subdirectory.
    if mountpoint --quiet "$real"; then
      install -d -m 700 "$real/lost+found"
      aside=$real/lost+found/raftnode
    fi
    aside+=.old-$(date -u +%Y%m%dT%H%M%SZ)
    mkdir -m 700 "$aside"
    mkdir -p "$prefix"
    ln -sfn "$aside" "$prefix/aside"
  fi
  aside=$(readlink "$prefix/aside")
  # Without this file, no node starts on the rest.
  if [ -e "$real/identity.json" ]; then mv --backup=numbered -t "$aside" "$real/identity.json"; fi
  find "$real" -mindepth 1 -maxdepth 1 ! -name tls ! -name node.toml ! -name lost+found -exec mv --backup=numbered -t "$aside" {} +
  sync -f "$aside"
  rm "$prefix/aside"
  echo "$aside"
}

set_gateway_variable() { # its name, its value
  if has_line "^$1=" "$gateway_options"; then
    sed -i "s/^$1=.*/$1=$2/" "$gateway_options"
  else
    # An editor may have left the last line without its end.
    printf '\n%s=%s\n' "$1" "$2" >>"$gateway_options"
  fi
}

step_start_gateway() { # the options from gateway.toml
  has_unit raftnode-gateway || fail "the installed programs have no gateway" "add --upgrade"
  set_gateway_variable NODE "$address"
  if [ $# != 0 ]; then set_gateway_variable DEPLOYED_OPTIONS "'$*'"; fi
  systemctl enable --quiet raftnode-gateway.service
  launch restart raftnode-gateway
}

step_stop_gateway() { halt raftnode-gateway; }

# Prints what `raftctl recover` finds in the data directory. It exits with 3 if that is nothing.
step_examine() { raftctl recover "$data" -o json || [ $? = 3 ]; }

# Prints the data directory without its keys. tar exits with 1 if a running node has changed a file.
step_copy() {
  local code=0
  tar -C "$data/" --anchored --exclude ./tls --exclude ./lost+found --exclude ./events -chf - . || code=$?
  # 1: a file has changed during the copy. 2: a file cannot be read, which is TAR_FAILED in backups.py.
  [ $code != 2 ] || exit 74
  [ $code -le 1 ]
}

[ -d "$sysroot/run/systemd/system" ] || fail "this machine does not run systemd" "see USE CLOUD-INIT OR ANSIBLE in raft-operations(7)"
if [ -e hold ]; then take_lock; fi
# A step whose ssh connection broke may still be at work.
exec 9>"$sysroot/run/raftctl-deploy.lock"
flock --timeout "$timeout" 9 || fail "an earlier step is still at work" "wait for it"
[ ! -e run ] || is_our_lock || locked_out "this run has lost its lock, after a reboot or a broken connection"
# A download only reads. If its connection breaks, it may wait for hours, and must not block the next run.
case $step in copy | read_backup | read_staged | package) exec 9>&- ;; esac

prefix=$(find_prefix) is_packaged=yes package='' cluster_id=- address=''
python=$(find_python "$prefix") || python=''
data=$(unit_data)
# The machine of a node that is no longer in the cluster file gets neither that file, nor its node's two values.
if [ -e node.txt ]; then
  { read -r address; IFS= read -r data_dir; } <node.txt
  planned=$(planned_directory "$data_dir" "$name" "$prefix")
  [ "$data" = "$prefix/data/$name" ] || data=$(data_directory "$planned" "$name" "$prefix")
fi
data=${data:-$system_data}
check_paths

# The login shell may print something too, or run nothing at all.
printf '\nraftctl-deploy: begin\n'
"step_$step" "$@"
# This is STILL_ENABLED in runner.py.
[ $is_still_enabled = no ] || exit 73
printf '\nraftctl-deploy: done\n'
if [ -e hold ]; then
  exec 9>&-
  while read -r -t "$(<hold)"; do :; done
fi
