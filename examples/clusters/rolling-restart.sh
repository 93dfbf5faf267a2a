#!/usr/bin/env bash
# Restarts the nodes of a cluster one after the other, while clients go on reading and writing: after an upgrade of the
# programs, or for new settings that need a restart. Run it from any machine that reaches the nodes. It needs no
# cluster file; with one, `raftctl deploy` restarts the nodes that need it.
#
# A node is stopped only if the others are a quorum without it, and it has no damaged files or invalid settings. Otherwise
# the exit code is 6. Each voter is drained first, and the next node has its turn when the last one works again. The leader
# comes last, so leadership moves once.
#
# If it stops before the end, it says how to go on with the rest. A member that was drained already comes first, and is
# not drained afterwards.
#
# The cluster is the one that raftctl talks to: that of the current context, or of RAFTCTL_CONTEXT.
#
# usage: rolling-restart.sh [OPTION...] [NAME...]
#
#   NAME               restart these members only: names, ids or addresses
#   --restart COMMAND  how to restart a node, and return when the new process runs: a line for bash, with the node's $NAME,
#                      $HOST and $ADDRESS (host:port) (default: ssh "$HOST" sudo systemctl restart raftnode, and then
#                      the same for raftnode-gateway if it runs)
#   --since TIME       leave out nodes that were started after this time, such as 14:30 or "10 minutes ago"
#   --timeout SECONDS  how long a node may take to work again (default: 300)
set -euo pipefail

. "$(dirname "$0")/common.bash"

# shellcheck disable=SC2016 # expanded for each node
restart='ssh "$HOST" "set -e; sudo systemctl restart raftnode; if systemctl -q is-active raftnode-gateway; then sudo systemctl restart raftnode-gateway; fi"'
begun=$(date +%s%3N)
timeout=300
names=()

while [ $# -gt 0 ]; do
  case $1 in
    --restart | --since | --timeout)
      [[ ${2:-} == *[![:space:]]* ]] || fail "$1 needs a value" "see: $script --help"
      case $1 in
        --restart) restart=$2 ;;
        --since) begun=$(date -d "$2" +%s%3N) || fail "--since cannot be '$2'" "give a time as date(1) reads it" ;;
        --timeout) timeout=$2 ;;
      esac
      shift
      ;;
    -h | --help) usage; exit ;;
    -*) fail "there is no option $1" "see: $script --help" ;;
    *) names+=("$1") ;;
  esac
  shift
done
[[ $timeout =~ ^[1-9][0-9]*$ ]] || fail "--timeout cannot be '$timeout'" "give a number of seconds"
require python3

# Prints a line for each member: its name, its kind, its address, when it was started (in milliseconds since 1970, or 0 if
# it does not answer), and whether it is drained. Drained members come first, and the leader comes last.
members() {
  raftctl wait --leader --timeout "${timeout}s" >/dev/null || exit
  raftctl status --timeout 10s -o json | python3 -c '
import json, sys, time
now = int(time.time() * 1000)
status = json.load(sys.stdin)
leader = (status["leader"] or {}).get("name")
for m in sorted(status["members"], key=lambda m: (m["name"] == leader, not m["drained"])):
    started = 0 if m["uptime_ms"] is None else now - m["uptime_ms"]
    print(m["name"], m["kind"], m["address"], started, m["drained"])
'
}

found=$(members)
for i in "${!names[@]}"; do
  cut -d ' ' -f 1 <<<"$found" | grep -Fx -- "${names[i]}" >/dev/null && continue
  # raftctl finds the member with this id or address, or says why there is none.
  names[i]=$(raftctl status --timeout 10s -o name -- "${names[i]}") || exit $(($? == 3 ? 2 : $?))
done

unfinished=
when="When the members work,"
stopped() {
  local status=$? line='' word
  if [ "$status" -ne 0 ] && [ -n "$unfinished" ]; then
    # They may have been set for this run only.
    for word in RAFTCTL_{CONFIG,CONTEXT,ENDPOINTS,CREDENTIALS,TOKEN_FILE}; do
      if [ -n "${!word:-}" ]; then line+=" $word=$(quoted "${!word}")"; fi
    done
    since=$(date -u -d "@${begun%???}.${begun: -3}" +%FT%T.%3NZ)
    for word in "$0" --since "$since" --restart "$restart" --timeout "$timeout" "${names[@]}"; do
      line+=" $(quoted "$word")"
    done
    say "$unfinished. $when go on with:"
    printf ' %s\n' "$line" >&2
  fi
  exit "$status"
}
trap stopped EXIT

# Not from standard input, which ssh would read.
mapfile -t lines <<<"$found"
for line in "${lines[@]}"; do
  read -r name kind address started drained <<<"$line"
  if [ "${#names[@]}" -gt 0 ] && [[ " ${names[*]} " != *" $name "* ]]; then continue; fi
  if [ "$started" -gt "$begun" ]; then
    say "$name was restarted already"
    if [ "$drained" = True ]; then raftctl member undrain "$name"; fi
    continue
  fi
  unfinished="$name was not restarted"
  raftctl member can-stop "$name" >/dev/null
  if [ "$kind" = voter ] && [ "$drained" = False ]; then
    raftctl member drain "$name" --timeout "${timeout}s"
  fi
  host=${address%:*}
  host=${host#[}
  asked=$(date +%s%3N)
  unfinished="stopped at $name, which may still be drained"
  say "restarting $name"
  NAME=$name HOST=${host%]} ADDRESS=$address bash -c "$restart" </dev/null || {
    status=$?
    say "this failed for $name with exit code $status: $restart"
    if [ "$kind" = voter ]; then say "to give up, once $name runs: raftctl member undrain $name"; fi
    when="Put a line that restarts a node in place of COMMAND (see --help). Then" restart=COMMAND
    exit "$status"
  }
  raftctl wait --up "$name" --timeout "${timeout}s" >/dev/null
  started=$(members | awk -v name="$name" '$1 == name { print $4 }')
  [ "$started" -gt "$asked" ] ||
    fail "$name works, and it is still the old process" "--restart must return when the new one runs: $restart"
  if [ "$kind" = voter ]; then raftctl member undrain "$name"; fi
  unfinished=
done
say "all nodes have been restarted"
raftctl status
