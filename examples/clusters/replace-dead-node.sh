#!/usr/bin/env bash
# Puts this machine in the place of one whose disk or whole machine is gone. Run it on the new machine, with the name of the
# dead member and a new name. First write the new node into the cluster file in place of the dead one, and copy its
# certificate to pki/NEW beside that file (raftctl tls node NEW -f cluster.toml):
#
#   replace-dead-node.sh n3 n4 --cluster-file cluster.toml
#
# The new node joins as a learner, and gets a copy of the data. When it has caught up, the two are exchanged in one change.
# So it is safe at any time, and it can be run again: it goes on where it stopped. A member that still works is refused.
#
# It revokes the certificates of the dead node and its gateway, and starts no new gateway. With ssh,
# `raftctl deploy FILE --remove DEAD` does all of this.
#
# Never start the dead node again, should its disk come back: it is a member no more, and the others refuse it.
#
# usage: replace-dead-node.sh DEAD NEW [OPTION...]
#
# The options are those of scripted-bootstrap.sh.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
. "$here/common.bash"

case ${1:-} in -h | --help) usage; exit ;; esac
if [ $# -lt 2 ] || [[ $1 == -* || $2 == -* ]]; then
  fail "which member is dead, and what is the new one's name?" "give both, such as: $script n3 n4"
fi
dead=$1 new=$2
shift 2
exec "$here/scripted-bootstrap.sh" "$new" --join --replace "$dead" "$@"
