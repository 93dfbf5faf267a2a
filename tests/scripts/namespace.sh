#!/bin/sh
# Runs a command in the mount namespace that `unshare` has made. Its changes of /etc, /opt, /run, /usr and /var go to
# DIR/root. The rest of the root file system is read-only, except for DIR.
#
# usage: unshare --mount namespace.sh DIR PATH COMMAND...
set -eu
folder=$1 path=$2
shift 2
[ "$(readlink /proc/self/ns/mnt)" != "$(readlink "/proc/$PPID/ns/mnt")" ]
mount --bind "$folder" "$folder"
for top in etc opt usr var; do
  mkdir -p "$folder/root/$top" "$folder/overlay/$top"
  mount -n -t overlay -o "index=off,lowerdir=/$top,upperdir=$folder/root/$top,workdir=$folder/overlay/$top" overlay "/$top"
done
mkdir -p "$folder/root/run"
mount -n --bind "$folder/root/run" /run
mount -n -o remount,bind,ro /
cd "$folder/home"
PATH=$path exec "$@"
