#!/bin/bash
# Plays the program of its link's name. It fails if $FAILING is that name, or NAME:N at the Nth call. Otherwise it runs
# the stand-in or the real program. It uses only builtins, because the PATH has only stubs.
name=${0##*/}
echo >>"$STUBS/calls/$name"
mapfile calls <"$STUBS/calls/$name"
if [[ $FAILING == "$name" || $FAILING == "$name:${#calls[@]}" ]]; then
  echo "$name: planted failure" >&2
  # 1 is the hardest code, because it also means "no". For tar, it means that the archive is whole, but a file has changed.
  if [ "$name" = tar ]; then exit 2; else exit 1; fi
fi
if [ -e "$STUBS/stand-ins/$name" ]; then PATH=$REAL_PATH exec "$STUBS/stand-ins/$name" "$@"; fi
program=$(PATH=$REAL_PATH type -P -- "$name") || exit 127
exec "$program" "$@"
