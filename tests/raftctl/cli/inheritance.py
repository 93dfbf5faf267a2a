"""Puts a test in the place of a program that `raftctl lock` runs."""

import os
from unittest.mock import patch

from raftctl.cli import registry
from raftctl.cli.context import CommandContext
from raftctl.locks.environment import environment_for


def run_program(*added: str, **options: object) -> None:
    """Take the environment of a program under a lock, whose cluster has gained these members."""
    lock = registry.load("lock")
    ctx = CommandContext(lock, lock.bind({"key": "k", **options}))
    with patch.object(CommandContext, "current_endpoints", (*ctx.target.endpoints, *added)):
        environment = environment_for(ctx, b"k", 1)
    os.environ.clear()
    os.environ.update(environment)
