#!/usr/bin/env bash
# Backs up a cluster, and proves that the backup can be restored. For cron(8), which mails what is printed. So it prints the
# name of the new file on standard output, and everything else on standard error. In a crontab:
#
#   PATH=/usr/local/bin:/usr/bin:/bin
#   15 3 * * *  RAFTCTL_CONTEXT=prod /usr/local/lib/raftctl/backup-cron.sh /srv/backups --keep 14 >/dev/null
#
# The proof is a throw-away cluster on this machine, which is made from the file, read, and compared with the live one; it
# needs as much room in TMPDIR as the backup. A file that fails the test is renamed to FILE.failed. Older backups are
# removed only after a new one has passed, so DIR grows while tests fail. Choose a machine that is no node, and copy
# common.bash along with this script.
#
# Where the nodes speak TLS, a certificate for this needs two roles:
#
#   raftctl tls client backup --role backup --role reader -f cluster.toml
#
# If the leader hangs or ends during the backup, another member gives it, and a line on standard error says so. If the
# cluster has no leader for 20 s, the script fails, and the older backups stay.
#
# The exit code is 0 only if there is a new backup that has passed, and was copied if you asked for that.
#
# usage: backup-cron.sh DIR [--keep N] [--copy-to REMOTE] [--no-compare]
#
#   DIR               where the backups are; it must exist, so that nothing is written beside a disk that is not mounted
#   --keep N          how many to keep (default: 14)
#   --copy-to REMOTE  copy the backups there with rclone(1), such as offsite:raft/prod; nothing is deleted or replaced there
#   --no-compare      restore and read the backup, and do not compare it: the role backup alone is enough for that
set -euo pipefail

. "$(dirname "$0")/common.bash"

directory=
keep=14
remote=
compare=--compare
while [ $# -gt 0 ]; do
  case $1 in
    --keep | --copy-to)
      [ -n "${2:-}" ] || fail "$1 needs a value" "see: $script --help"
      if [ "$1" = --keep ]; then keep=$2; else remote=$2; fi
      shift
      ;;
    --no-compare) compare=--no-compare ;;
    -h | --help) usage; exit ;;
    -*) fail "there is no option $1" "see: $script --help" ;;
    *)
      [ -z "$directory" ] || fail "give one directory, not $directory and $1" "see: $script --help"
      directory=$1
      ;;
  esac
  shift
done
[[ $keep =~ ^0*([1-9][0-9]{0,8})$ ]] || fail "--keep cannot be $keep" "give a number from 1 on"
keep=${BASH_REMATCH[1]}
[ -n "$directory" ] || fail "where are the backups to go?" "name a directory: $script /srv/backups"
[ -d "$directory" ] || fail "there is no directory $directory" "mount its disk, or make it if it is on none"
[ -w "$directory" ] || fail "$(id -un) cannot write to $directory" "run this as its owner"
[[ -z $remote || $remote == *:* || $remote == /* || $remote == ./* ]] ||
  fail "--copy-to $remote has no colon, so the copies would stay on this machine" \
    "for a remote of rclone, write NAME:PATH; for a directory, write $(quoted "./$remote")"
require flock ${remote:+rclone}

exec 9>"$directory/.lock"
flock --nonblock 9 || fail "another backup to $directory is under way" "if it hangs, find it: fuser $(quoted "$directory/.lock")"

# An election may be under way.
raftctl wait --leader --timeout 20s >/dev/null
file=$(raftctl snapshot save --to "$directory" -o name)

# Ask what saving the same snapshot again would remove. That copy would take one more place.
backups=("$directory"/*.snap)
plan=
unrotated=
if [ "${#backups[@]}" -gt "$keep" ]; then
  plan=$(raftctl snapshot save --to "$directory" --existing --keep $((keep + 1)) --dry-run -o jsonl) || unrotated=yes
fi

status=0
said=$(raftctl snapshot rehearse "$file" "$compare" 2>&1) || status=$?
if [ "$status" -ne 0 ]; then
  printf '%s\n' "$said" >&2
  # Anything else, such as a full disk, says nothing of the file.
  if [ "$status" -eq 3 ]; then
    mv "$file" "$file.failed"
    say "the backup cannot be relied on, and is now $file.failed"
  fi
  exit "$status"
fi

for old in "${backups[@]}"; do
  if [[ $plan == *'"would_remove":'*"/${old##*/}\""* && ! $old -ef $file ]]; then rm -f -- "$old" || unrotated=yes; fi
done
if [[ $plan =~ \"warnings\":\[(.*)\] ]]; then say "warning: ${BASH_REMATCH[1]}"; fi

if [ -n "$remote" ]; then
  # This also copies the backups that an earlier run could not. In a relative path, a colon would mean a remote.
  absolute=$(realpath "$directory")
  rclone copy --quiet --immutable --include '/*.snap' -- "$absolute" "$remote" ||
    fail "$file is a good backup, but was not copied to $remote" "check the remote: rclone lsl $(quoted "$remote")"
fi
[ -z "$unrotated" ] || fail "$file is a good backup, but older ones were not removed" "the next run tries again"
printf '%s\n' "$file"
