# What the tours have in common; they source it. Installs into .venv at the top of the checkout, unless that was done since
# pyproject.toml has changed, and goes to a temporary directory, where raftctl also saves its contexts. At the end it stops
# every node whose cluster.toml is there, and the process $background. These variables change it:
#
#   QUICKSTART_BASE_PORT  the first of four ports; without it a free place is looked for
#   QUICKSTART_PYTHON     a Python in which the programs are installed already: no venv, no pip

if [ "$(uname -s)" != Linux ]; then
  echo "error: $(basename "$0") needs Linux, because it starts nodes on this machine" >&2
  echo "Run it in a Linux container. What works on this system: docs/reference/conventions.md#macos" >&2
  exit 2
fi

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
if [ -z "${QUICKSTART_PYTHON:-}" ] && [ ! -e "$root/pyproject.toml" ]; then
  # These are the copies that were installed together with the programs.
  QUICKSTART_PYTHON=$(realpath -s "$root/../../../lib/raftctl/current/bin/python")
  [ -x "$QUICKSTART_PYTHON" ] || QUICKSTART_PYTHON=$(realpath -s "$root/../../../bin/python")
elif [ -z "${QUICKSTART_PYTHON:-}" ]; then
  venv=$("$root/packaging/venv.sh")
  QUICKSTART_PYTHON=$venv/bin/python
  if [ ! "$venv/tour" -nt "$root/pyproject.toml" ]; then
    "$QUICKSTART_PYTHON" -m pip install --quiet --disable-pip-version-check --editable "$root"
    # pip installs no manual pages with --editable.
    for page in "$root"/man/*; do
      mkdir -p "$venv/share/man/man${page##*.}"
      ln -sf "$page" "$venv/share/man/man${page##*.}/"
    done
    touch "$venv/tour"
  fi
fi
PATH=$(dirname "$QUICKSTART_PYTHON"):$PATH
export PATH

work=$(mktemp -d "${TMPDIR:-/tmp}/raft quickstart.XXXXXX")
cd "$work"
export RAFTCTL_CONFIG=$work/contexts.toml
unset RAFTCTL_ENDPOINTS RAFTCTL_CONTEXT RAFTCTL_CREDENTIALS RAFTCTL_TOKEN_FILE

background=
cleanup() {
  status=$?
  if [ -n "$background" ]; then kill "$background" 2>/dev/null && wait "$background" || true; fi
  for file in */cluster.toml; do
    if [ -f "$file" ]; then raftctl cluster down -f "$file" --kill >/dev/null 2>&1 || true; fi
  done
  if [ "$status" -ne 0 ]; then
    echo "$(basename "$0") failed with exit code $status; the nodes' logs are in $work" >&2
  else
    rm -rf "$work"
  fi
  exit "$status"
}
trap cleanup EXIT

say() { printf '\n# %s\n' "$1"; }
run() {
  local word line='$'
  for word in "$@"; do
    case $word in
      *[!A-Za-z0-9_./:,=@%+-]* | '') line+=" '$word'" ;;
      *) line+=" $word" ;;
    esac
  done
  printf '%s\n' "$line"
  "$@"
}
expect() {
  if [ "$2" != "$3" ]; then
    echo "expected $1 to be '$2', and it is '$3'" >&2
    return 1
  fi
}

# Four ports in a row that nobody uses now.
port=${QUICKSTART_BASE_PORT:-$(python - <<'PYTHON'
import random
import socket

for base in [7001, *random.sample(range(20000, 32000), 50)]:
    sockets = [socket.socket() for _ in range(4)]
    try:
        for offset, candidate in enumerate(sockets):
            candidate.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            candidate.bind(("127.0.0.1", base + offset))
    except OSError:
        continue
    else:
        print(base)
        break
    finally:
        for candidate in sockets:
            candidate.close()
PYTHON
)}
