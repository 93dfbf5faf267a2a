# The steps of steps.sh for scheduled backups. The job itself is backup.py.
# shellcheck shell=bash disable=SC2154

backup_job=$sysroot/etc/raftnode-backup
backup_dir=$sysroot/var/lib/raftnode-backups
backup_unit=$sysroot/etc/systemd/system/raftnode-backup

print_backup_service() { # its user
  cat <<UNIT
# Each deployment replaces this file. Put your own changes into another one: systemctl edit raftnode-backup
[Unit]
Description=Backup of the Raft node
Documentation=man:raft-operations(7)
After=raftnode.service
ConditionPathExists=$python
RequiresMountsFor="$backup_dir"

[Service]
Type=oneshot
ExecStart="$python" -I "$backup_job/backup.py" "$data" "$backup_dir"
User=$1
StateDirectory=raftnode-backups
StateDirectoryMode=0700
UMask=0077
Nice=10
OOMScoreAdjust=500
CapabilityBoundingSet=
NoNewPrivileges=yes
PrivateDevices=yes
PrivateTmp=yes
ProtectHome=read-only
ProtectSystem=full
ReadOnlyPaths="$data"
UNIT
}

print_backup_timer() { # the schedule
  cat <<UNIT
# Each deployment replaces this file. To change it, edit backup.toml beside the cluster file.
[Unit]
Description=Scheduled backups of the Raft node

[Timer]
OnCalendar=$1
AccuracySec=1s
Persistent=yes

[Install]
WantedBy=timers.target
UNIT
}

# On a full disk, the job can record its failure only in a file that exists. The node ignores a file this old.
reserve_backup_status() {
  local status=$backup_dir/status.json
  [ ! -s "$status" ] || return 0
  echo '[0]' >status.json &&
    touch -d @0 status.json &&
    install -d -m 700 "$backup_dir" &&
    install -p -m 600 -T status.json "$status" &&
    chown --no-dereference --reference="$data" "$backup_dir" "$status"
}

# Installs the timer, and begins a first backup. Prints a line "next: TIME" for each next time, and any warnings.
step_schedule_backups() { # the schedule, and the remote if there is one
  local times owner
  if ! times=$(SYSTEMD_COLORS=0 systemd-analyze calendar --iterations=3 -- "$1" 2>&1) || [[ $times == *never* ]]; then
    fail "systemd finds no next time for the schedule '$1'" "correct backup.toml: see CALENDAR EVENTS in systemd.time(7)"
  fi
  # The report shows the job only with this file, so the next run repeats an interrupted step.
  rm -f "$data/tls/backup-status"
  mkdir -p "$backup_job" "${backup_unit%/*}" tls
  install -m 600 -t "$backup_job" job/*
  chown --reference="$data" "$backup_job"/*
  reserve_backup_status || echo "cannot write to $backup_dir: check that its disk is not full"
  owner=$(stat -L -c %U "$data")
  print_backup_service "$owner" >"$backup_unit.service"
  print_backup_timer "$1" >"$backup_unit.timer"
  systemctl daemon-reload
  systemctl enable --quiet raftnode-backup.timer
  systemctl restart raftnode-backup.timer
  printf '%s' "$backup_dir/status.json" >tls/backup-status
  chmod 600 tls/backup-status
  put_tls "$data"
  systemctl start --no-block raftnode-backup.service
  sed -nE 's/^ *(Next elapse|Iter.* #[0-9]+): (.*[^ ]) *$/next: \2/p' <<<"$times"
  [ -z "${2:-}" ] || type -P rclone >/dev/null || echo "the backups are not copied until you install rclone there"
}

halt_backups() {
  if [ -e "$backup_unit.timer" ]; then
    halt_unit raftnode-backup.timer
    systemctl stop raftnode-backup.service
  fi
}

# The backups stay.
step_stop_backups() {
  halt_backups
  rm -f "$data/tls/backup-status"
}

step_read_backup() { dd if="$backup_dir/$1" iflag=nofollow bs=1M status=none; }
