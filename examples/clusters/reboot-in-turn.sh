#!/usr/bin/env bash
# Reboots a node's machine when no other machine reboots and the cluster can do without it. Run it on all machines at the
# same time, for example after an upgrade of the kernel.
#
# A lock would expire while its machine is down, so the turn is a key that stays: ops/reboot. After the start, --done
# deletes it; systemd/raft-rebooted.service runs that. If a machine does not come back, no other one reboots. To let them
# continue without it: raftctl kv delete ops/reboot
#
# usage: reboot-in-turn.sh [--done | --reboot COMMAND] NAME
#
#   NAME              the member on this machine
#   --done            wait until the member is up, and end its turn
#   --reboot COMMAND  how to reboot: a line for bash (default: systemctl reboot)
set -euo pipefail

. "$(dirname "$0")/common.bash"

key=ops/reboot
reboot='systemctl reboot'
is_done=false

case ${1:-} in
  --done) is_done=true; shift ;;
  --reboot)
    [[ ${2:-} == *[![:space:]]* ]] || fail "$1 needs a value" "see: $script --help"
    reboot=$2
    shift 2
    ;;
  -h | --help) usage; exit ;;
esac
[[ $# -eq 1 && $1 == [!-]* ]] || fail "give the name of one member, after the options" "see: $script --help"
name=$1

# Repeats a command until it succeeds, unless its error needs a person. Prints only the first error.
patiently() {
  local error code has_failed=false
  while true; do
    error=$("$@" 2>&1 >/dev/null) && return || code=$?
    case $code in
      4 | 5 | 6 | 7 | 8) $has_failed || printf '%s\n%s: waiting\n' "$error" "$script" >&2 ;;
      *) printf '%s\n' "$error" >&2; return "$code" ;;
    esac
    has_failed=true
    sleep 1
  done
}

# The key holds the member's name, so that --done may identify the member in another way, such as by its address.
own_name() { raftctl status "$name" --timeout 10s -o name; }

# The turn may already be ours: the script was interrupted, or an answer was lost.
take_turn() {
  local holder own
  holder=$(raftctl kv get "$key" --raw 2>/dev/null) && [ "$holder" = "$name" ] && return
  own=$(own_name) || return
  [ "$holder" = "$own" ] || raftctl kv cas "$key" --absent "$own"
}

# A deletion that has timed out may still arrive. With the revision, it cannot end the next machine's turn.
end_turn() {
  local revision holder own=$name
  revision=$(raftctl kv get "$key" -o jsonl | sed 's/.*"revision":\([0-9]*\).*/\1/') &&
    holder=$(raftctl kv get "$key" --raw) || return $(($? == 3 ? 0 : $?))
  [ "$holder" = "$own" ] || own=$(own_name) || return
  [ "$holder" != "$own" ] || raftctl kv delete "$key" --expected-revision "$revision"
}

if $is_done; then
  patiently raftctl wait --up "$name" --timeout 1h
  patiently end_turn
  exit
fi
# This refuses a wrong name before it can block the other machines.
patiently raftctl member can-stop "$name"
patiently take_turn
patiently raftctl member can-stop "$name"
say "rebooting $name"
bash -c "$reboot" || {
  code=$?
  say "the reboot failed; try again, or end the turn: $(quoted "$0") --done $(quoted "$name")"
  exit $code
}
