"""Runs the command in its arguments as `raftctl lock` does. The first argument is the grace period in seconds."""

import os
import sys

from raftctl.local.process_tree import ProcessTree
from raftnode.client.locks.lease import now

if __name__ == "__main__":
    grace, *words = sys.argv[1:]
    try:
        with ProcessTree(words, os.environ, now() + 3600) as tree:
            while tree.wait(60) is None:
                pass
            tree.end(now() + float(grace))
    except OSError as error:
        sys.exit(f"{type(error).__name__}: {error}")
    print("the end", flush=True)
    sys.exit(tree.exit_code)
