"""The raftnode program, as it runs without the extra `etcd`."""

import sys

from raftnode.__main__ import main

if __name__ == "__main__":
    sys.modules["ngh2"] = None
    main()
