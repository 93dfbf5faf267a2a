#!/usr/bin/env bash
# Keeps a configuration file in step with keys, and reloads its service. In TEMPLATE, {{NAME}} stands for the value of the
# key PREFIX + NAME. With the prefix web/, `listen {{port}};` gets the value of web/port. PREFIX may be empty.
# systemd/config-from-keys.service runs it as a service.
#
# FILE is written at the start and after changes, with values of one revision, and replaced in one step. RELOAD runs only if
# FILE has changed, or if the last reload has failed. If a key is missing, FILE stays as it is. After such a failure, the
# script tries again at the next change. It needs python3, and common.bash beside it.
#
# usage: config-from-keys.sh PREFIX TEMPLATE FILE RELOAD...
set -euo pipefail

. "$(dirname "$0")/common.bash"

case ${1:-} in -h | --help) usage; exit ;; esac
is_update=false
if [ "${1:-}" = --update ]; then is_update=true; shift; fi
[ $# -ge 4 ] || fail "it needs PREFIX, TEMPLATE, FILE and RELOAD" "see: $script --help"
prefix=$1 template=$2 file=$3
[ -n "$file" ] || fail "FILE is empty" "a shell variable may be unset"
folder=$(dirname "$file")
[ -r "$template" ] || fail "cannot read $template" "check the path and its permissions"

if ! $is_update; then
  require python3 cmp "$4"
  [ -w "$folder" ] || fail "$(id -un) cannot replace $file" "create its directory, and let this user write to it"
  program=$(find_raftctl)
  # After revision 0 there is a change or a gap, if the prefix has a key. So the first run needs no new change.
  exec "$program" kv watch "$prefix" --after 0 --latest --keep-going -- "$0" --update "$@"
fi
shift 3

render() { # reads an export, in which a key's last line counts
  python3 -c '
import base64, json, os, re, sys

def field(line, name):
    return line[name].encode() if name in line else base64.b64decode(line[name + "_b64"])

prefix, values = os.fsencode(sys.argv[1]), {}
for line in list(map(json.loads, sys.stdin.buffer))[1:-1]:
    values[field(line, "key")] = None if line.get("op") == "delete" else field(line, "value")

def value(found):
    if values.get(prefix + found[1]) is None:
        sys.exit(f"{sys.argv[2]} needs the key {os.fsdecode(prefix + found[1])}, which does not exist")
    return values[prefix + found[1]]

with open(sys.argv[2], "rb") as template:
    sys.stdout.buffer.write(re.sub(rb"\{\{\s*(\S+?)\s*\}\}", value, template.read()))
' "$prefix" "$template"
}

# The names begin with a dot, because many services read all other files of a directory.
hidden=$folder/.${file##*/}
new=$hidden.new unloaded=$hidden.unloaded
trap 'rm -f "$new"' EXIT
keys=$(raftctl kv export "$prefix")
# The new file gets the old one's owner and mode, because values may be secret.
if [ -e "$file" ]; then cp -p "$file" "$new"; fi
render <<<"$keys" >"$new"
if ! cmp -s "$new" "$file"; then
  touch "$unloaded"
  sync "$new"
  mv "$new" "$file"
fi
if [ -e "$unloaded" ]; then
  "$@"
  rm "$unloaded"
  say "$file has the keys of revision $RAFT_REVISION or later, and was reloaded"
fi
