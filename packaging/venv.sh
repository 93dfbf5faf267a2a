#!/usr/bin/env bash
# Prints the checkout's virtual environment, and creates it if necessary. The README and the scripts use it.
#
# That is .venv, unless .venv has another version of Python. It may then run nodes of an earlier release, so it stays as
# it is, and gets a subdirectory. PYTHON chooses the interpreter for a new environment.
set -euo pipefail
checkout=$(cd "$(dirname "$0")/.." && pwd)
. "$checkout/raftctl/deploy/machine/common.bash"

venv=$checkout/.venv
if [ -e "$venv/pyvenv.cfg" ] && ! has_version "$venv/bin/python" "$python_version"; then venv+=/$python_version; fi
# pip comes last, so an environment without it was interrupted.
if [ ! -x "$venv/bin/pip" ]; then
  python=$(python_with_version "$python_version")
  "$python" -m venv "$venv" >/dev/null || fail "$python cannot make a virtual environment" "$venv_advice"
fi
printf '%s\n' "$venv"
