"""Runs a command of raftctl with another default limit. Unlike --timeout, that limit counts from the last progress.

Only the backups' job and scripted-bootstrap.sh use it. An installed job outlives an upgrade, so keep this usage.

usage: python -m raftctl.deploy.patient SECONDS GROUP VERB [ARGUMENT...]
"""

import sys

from raftctl.cli import registry
from raftctl.main import main

if __name__ == "__main__":
    seconds = float(sys.argv.pop(1))
    registry.load(" ".join(sys.argv[1:3])).timeout = seconds
    main()
