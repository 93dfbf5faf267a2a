#!/usr/bin/env bash
# The earlier form of `raftctl deploy FILE --no-restart`. It ends with the cluster's status.
#
# usage: deploy.sh FILE [--package PATH] [--upgrade] [--gateway] [--user LOGIN] [--check] [--timeout SECONDS]
#
# --check is --dry-run. The exit code is 2 for a failure, and that of `raftctl wait` after a timeout.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/common.bash"

file='' previous='' options=(--no-restart)
for word; do
  case $previous:$word in
    --package:* | --user:* | --timeout:*) ;;
    *:-h | *:--help) usage; exit ;;
    *:--check) word=--dry-run ;;
    *:[!-]*) if [ -z "$file" ]; then file=$word; continue; fi ;;
  esac
  options+=("$word") previous=$word
done
[ -n "$file" ] || fail "which cluster file?" "see: $script --help"
if [[ " $* " != *' --package '* && -x $here/../../packaging/build.sh ]]; then options+=(--package "$(realpath "$here/../..")"); fi

said=$(mktemp)
trap 'rm -f "$said"' EXIT
if ! raftctl deploy "$file" "${options[@]}" 2>&1 | tee "$said" >&2; then
  case $(grep '^error: ' "$said") in
    *'[E_CONDITION,'*) exit 3 ;;
    *'[E_UNREACHABLE, exit 7'*) exit 4 ;;
    *'[E_NO_LEADER,'*) exit 5 ;;
    *'[E_TIMEOUT,'*) exit 7 ;;
    *) exit 2 ;;
  esac
fi
[[ " $* " != *' --check '* ]] || exit 0
endpoints=$(raftctl cluster list -f "$file" -o json | grep -oP '"address": *"\K[^"]+' | paste -sd ,)
RAFTCTL_TOKEN_FILE='' raftctl status -e "$endpoints" --credentials "$(dirname "$file")/pki/admin"
