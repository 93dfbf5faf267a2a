"""The raftnode program, as it runs in a container with 256 MiB."""

from raftnode.config import memory_limit

LIMIT = 256 << 20

if __name__ == "__main__":
    memory_limit.memory_limit = lambda: LIMIT
    from raftnode.__main__ import main

    main()
