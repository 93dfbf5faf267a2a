#!/usr/bin/env bash
# Exports keys into a compressed file, and removes the oldest ones. For cron(8), which mails what is printed. So it prints the
# name of the new file on standard output, and everything else on standard error. In a crontab:
#
#   PATH=/usr/local/bin:/usr/bin:/bin
#   45 3 * * *  RAFTCTL_CONTEXT=prod /usr/local/lib/raftctl/export-cron.sh /srv/exports --prefix users/ --keep 14 >/dev/null
#
# Unlike a backup (backup-cron.sh), an export can go back into a running cluster, in whole or in part:
#
#   gzip -dc FILE | raftctl kv import - --from users/17/
#
# Where the nodes speak TLS, the role reader is enough. Copy common.bash along with this script.
#
# The exit code is 0 only if there is a new file that `raftctl kv import` accepts. An export without keys causes a warning,
# because the prefix may be mistyped. It displaces only other empty exports, and is removed before any export with keys.
#
# usage: export-cron.sh DIR [--prefix PREFIX] [--keep N]
#
#   DIR              where the exports of this cluster and prefix are; it must exist
#   --prefix PREFIX  what the keys begin with (default, or if empty: all keys)
#   --keep N         how many to keep (default: 14)
set -euo pipefail

. "$(dirname "$0")/common.bash"

directory=
prefix=
keep=14
while [ $# -gt 0 ]; do
  case $1 in
    --prefix | --keep)
      [ $# -ge 2 ] || fail "$1 needs a value" "see: $script --help"
      printf -v "${1#--}" %s "$2"
      shift
      ;;
    -h | --help) usage; exit ;;
    -*) fail "there is no option $1" "see: $script --help" ;;
    *)
      [ -z "$directory" ] || fail "give one directory, not $directory and $1" "see: $script --help"
      directory=$1
      ;;
  esac
  shift
done
[[ $keep =~ ^[1-9][0-9]{0,8}$ ]] || fail "--keep cannot be $keep" "give a number from 1 on"
[ -n "$directory" ] || fail "where are the exports to go?" "name a directory: $script /srv/exports"
[ -d "$directory" ] || fail "there is no directory $directory" "mount its disk, or make it if it is on none"
[ -w "$directory" ] || fail "$(id -un) cannot write to $directory" "run this as its owner"
require flock gzip sed

# The progress of a long export is not worth a mail.
exec 2> >(while IFS= read -r line; do [[ $line =~ ^(exporting|checking|importing)[:\ ] ]] || printf '%s\n' "$line" >&2; done)
umask 077
exec 9>"$directory/.lock"
flock --nonblock 9 || fail "another export to $directory is under way" "if it hangs, find it: fuser $(quoted "$directory/.lock")"

count_keys() { gzip -dc "$1" | sed -n '$s/.*"keys":\([0-9]*\).*/\1/p'; } # from an export's last line

part=$directory/.export.part
trap 'rm -f "$part"' EXIT
raftctl kv export -- "$prefix" | gzip >"$part"
# The check reads all of it, and needs room for that in TMPDIR.
gzip -dc "$part" | raftctl kv import - --dry-run --if-absent --expiring skip >/dev/null
keys=$(count_keys "$part")
sync "$part"
file=$directory/keys-$(date -u +%Y%m%dT%H%M%S.%3NZ).jsonl.gz
mv "$part" "$file"
sync "$directory"

# The new file stays. A file with a later name was written while the clock was ahead, so it counts as the oldest.
earlier=() later=()
for each in "$directory"/keys-*Z.jsonl.gz; do
  if [[ $each < $file ]]; then earlier+=("$each"); elif [[ $each > $file ]]; then later+=("$each"); fi
done
# Empty exports go first. A file that cannot be read may have keys.
empty=() filled=()
for each in "${later[@]}" "${earlier[@]}"; do
  if [ "$(count_keys "$each" 2>/dev/null)" = 0 ]; then empty+=("$each"); else filled+=("$each"); fi
done
excess=$((${#empty[@]} + ${#filled[@]} + 1 - keep))
if [ "$keys" = 0 ]; then filled=(); fi
for each in "${empty[@]}" "${filled[@]}"; do
  [ "$excess" -gt 0 ] || break
  rm "$each"
  excess=$((excess - 1))
done
[ "$keys" != 0 ] || say "warning: $file has no keys, so all earlier exports with keys stay; check the cluster and --prefix"
printf '%s\n' "$file"
