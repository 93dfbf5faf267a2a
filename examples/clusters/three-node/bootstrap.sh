#!/usr/bin/env bash
# The earlier name of `scripted-bootstrap.sh --no-start`.
RAFT_SCRIPT=bootstrap.sh exec bash "$(dirname "$0")/../scripted-bootstrap.sh" --no-start "$@"
