#!/bin/sh
# Gives this host a virtual IP address for as long as the script runs. With raftctl elect, one host has it at a time:
#
#   raftctl elect vip/web --ttl 6s --grace 1s -- ./virtual-address.sh 10.0.0.100/24 eth0
#
# systemd/virtual-address.service runs that line as a service.
#
# It needs ip(8), and root or CAP_NET_ADMIN. If arping(8) is installed, it tells the neighbors that the address has moved.
# If the whole host or raftctl was frozen, the address can stay for 3 seconds after another host has it.
#
# usage: virtual-address.sh ADDRESS/BITS DEVICE
set -eu

case ${1:-} in -h | --help) exec sed -n '2,/^# usage/s/^# \{0,1\}//p' "$0" ;; esac
if [ $# -ne 2 ]; then
  sed -n 's/^# usage/usage/p' "$0" >&2
  exit 2
fi
address=$1
device=$2

# The system removes the address after 3 seconds, unless it is set again. So it also disappears if this script is killed.
hold() {
  ip address replace "$address" dev "$device" valid_lft 3 preferred_lft 3
}

trap 'exit 0' TERM INT HUP
hold
trap 'ip address delete "$address" dev "$device"' EXIT
if command -v arping >/dev/null; then
  arping -q -U -c 2 -I "$device" "${address%/*}" &
fi
while true; do
  # A shell runs a trap at once only in `wait`.
  sleep 1 &
  wait $!
  hold
done
