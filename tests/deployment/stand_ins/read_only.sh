#!/bin/bash
# Plays the program of its link's name on a read-only machine. Only the machine's /run can be changed.
program=${0##*/} target=$(realpath -m -- "${!#}")
if [[ $target == "$RAFT_ROOT"* && $target != "$RAFT_ROOT"/run/* ]]; then
  echo "$program: ${!#}: Read-only file system" >&2 && exit 1
fi
PATH=${PATH//"${0%/*}:"/} exec "$program" "$@"
