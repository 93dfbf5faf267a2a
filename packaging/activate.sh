#!/bin/sh
# Makes the programs in packages/ beside this script the current ones, and creates the services' users. It runs after
# each installation.
#
# Python loads some modules long after its start, so an upgrade must not replace the files of a running node. Therefore
# each installation gets its own virtual environment, made of hard links, and the link `current` points to the newest one.
# An older environment is deleted by the first installation that finds no process in it.
#
# usage: activate PYTHON
set -eu
umask 022
PATH=$PATH:/usr/sbin
root=$(dirname "$0")
root=$(cd "$root" && pwd)

id raft >/dev/null 2>&1 ||
  useradd --system --user-group --home-dir /var/lib/raftnode --no-create-home --shell /usr/sbin/nologin raft
id raft-gateway >/dev/null 2>&1 ||
  useradd --system --user-group --home-dir /nonexistent --no-create-home --shell /usr/sbin/nologin raft-gateway
[ -d /etc/raftnode-gateway ] || install -d -m 700 -o raft-gateway -g raft-gateway /etc/raftnode-gateway

new=$(mktemp -d "$root/env.XXXXXX")
chmod 755 "$new"
# Without pip, this does not need Debian's python3-venv.
"$1" -I -m venv --without-pip "$new"
site=$(echo "$new"/lib/python3*/site-packages)
cp -al "$root/packages/." "$site"
# The node's user cannot write bytecode here. The lexers are many, and the programs do not use them.
"$new/bin/python" -I -m compileall -q -x /pygments/lexers/ "$site"
for program in raftctl raftnode; do
  printf '#!%s/bin/python\nfrom %s.__main__ import main\n\nmain()\n' "$new" "$program" >"$new/bin/$program"
  chmod 755 "$new/bin/$program"
done
sync -f "$new"
ln -sfn "${new##*/}" "$root/next"
mv -T "$root/next" "$root/current"

# This is not grep, whose exit code cannot tell a process that has ended from a failure to look.
"$new/bin/python" -I - <<'PYTHON'
import glob, os, shutil, sys

unused = set(glob.glob(glob.escape(os.path.dirname(sys.prefix)) + "/env.*")) - {sys.prefix}
for path in glob.glob("/proc/[0-9]*/cmdline") + glob.glob("/proc/[0-9]*/maps"):
    try:
        with open(path, "rb") as file:
            text = os.fsdecode(file.read())
    except OSError:
        continue  # The process has ended. In a container, even root cannot read the maps of other users.
    unused = {old for old in unused if old + "/" not in text}
for old in unused:
    shutil.rmtree(old)
PYTHON
