#!/usr/bin/env bash
# Moves the keys of a prefix to another cluster while programs still write them. It misses no change, or fails and says so.
#
#   1. move-prefix.sh old new users/ move.d --follow    copies the keys, then each change, until Ctrl-C
#   2. Stop the programs that write these keys, then press Ctrl-C.
#   3. move-prefix.sh old new users/ move.d             copies the last changes, and ends
#   4. Start the programs with the new cluster. Later: raftctl kv delete --prefix users/ --context old
#
# It can be interrupted and run again at any time. It starts raftctl twice for each put, so it suits a few changes a second.
# The changes of one transaction arrive one by one. A key gets its time to live, or that of its lease, but no program renews
# it in the new cluster. Locks do not exclude each other across the two clusters, and a copied change would overwrite or delete
# a lock in the new one: keep to the order of the steps. Copy common.bash along with this script.
#
# usage: move-prefix.sh FROM TO PREFIX DIR [--follow]
#
#   FROM, TO  the contexts of the two clusters: raftctl context list
#   PREFIX    what the keys begin with; if empty: all keys
#   DIR       a directory for this move only, which gets the export and the state
#   --follow  go on copying changes
set -euo pipefail

. "$(dirname "$0")/common.bash"

# Each context has the credentials for its cluster.
unset RAFTCTL_CREDENTIALS RAFTCTL_TOKEN_FILE
GAP=75

copy_deletion() {
  raftctl kv delete "$RAFT_KEY" --hex --if-exists --context "$to" --timeout 30s
}

# A change does not show its time to live, so this takes the key's present one. If that is newer, its own change follows.
copy_put() {
  local found status
  while true; do
    status=0
    found=$(raftctl kv get "$RAFT_KEY" --hex -o json --context "$from" --timeout 30s 2>&1) || status=$?
    [ "$status" -ne 0 ] || break
    [ "$status" -eq 3 ] || { printf '%s\n' "$found" >&2; exit "$status"; }
    # A missing context has that exit code too.
    found=$(raftctl kv list "$RAFT_KEY" --hex --keys-only --limit 1 -o name --context "$from" --timeout 30s 2>/dev/null) ||
      { status=$?; say "cannot read the keys of $from"; exit "$status"; }
    [ "$found" = "$RAFT_KEY" ] || { copy_deletion; return; }
  done
  [[ $found =~ \"ttl_ms\":([0-9]+) ]] || fail "$from did not report the time to live of a key" "run this script again"
  raftctl kv put "$RAFT_KEY" --hex --file - --ttl "${BASH_REMATCH[1]}ms" --context "$to" --timeout 30s
}

case ${1:-} in
  -h | --help) usage; exit ;;
  --apply) # one change, from raftctl kv watch --hex
    from=$2 to=$3
    case $RAFT_OP in
      put) copy_put ;;
      delete) copy_deletion ;;
      *) exit "$GAP" ;;
    esac >/dev/null
    exit
    ;;
esac
case "$#${5:-}" in
  4) options=(--once) ;;
  5--follow) options=() ;;
  *) fail "it needs FROM, TO, PREFIX and DIR" "see: $script --help" ;;
esac
from=$1 to=$2 prefix=$3 directory=$4
[[ -n $from && -n $to && -n $directory ]] || fail "FROM, TO or DIR is empty" "a shell variable may be unset"
hex=$(printf %s "$prefix" | od -An -v -tx1 | tr -d ' \n')
keys=$directory/keys.jsonl state=$directory/state.json

require flock
umask 077
mkdir -p "$directory"
exec 9>"$directory/.lock"
flock --nonblock 9 || fail "this move is under way already" "find it: fuser $(quoted "$directory/.lock")"

move="$from $to $hex"
if [ ! -e "$keys" ]; then
  found=$(raftctl kv list "$hex" --hex --count --limit 1 --context "$to")
  [ "$found" = 0 ] || fail "$to already has keys that begin with $prefix" \
    "see them: raftctl kv list $(quoted "$prefix") --context $(quoted "$to")"
  printf '%s\n' "$move" >"$directory/move"
  raftctl kv export "$hex" --hex --context "$from" >"$keys.part"
  sync "$keys.part" "$directory/move"
  mv "$keys.part" "$keys"
fi
[ "$(cat "$directory/move")" = "$move" ] || fail "$directory belongs to another move" "name another directory"
if [ ! -e "$state" ]; then raftctl kv import "$keys" --context "$to" >&2; fi

revision=$(tail -n 1 "$keys" | sed 's/.*"revision":\([0-9]*\).*/\1/')
status=0
raftctl kv watch "$hex" --hex --after "$revision" --state "$state" "${options[@]}" --context "$from" \
  -- "$0" --apply "$from" "$to" || status=$?
[ "$status" -ne "$GAP" ] || fail "$from has forgotten changes that were not copied yet" \
  "begin again: rm -r $(quoted "$directory") && raftctl kv delete --prefix $(quoted "$prefix") --context $(quoted "$to")"
[ "$status" -eq 0 ] || exit "$status"
found=$(raftctl kv list "$hex" --hex --count --limit 1 --context "$to")
[ "$found" != 0 ] || say "warning: $to has no key that begins with $prefix; check the prefix and the contexts"
say "$to has all changes of $prefix that were made before this run"
