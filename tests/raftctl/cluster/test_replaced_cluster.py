"""A command stays with its first cluster if another one takes over the endpoints while it runs."""

from contextlib import ExitStack

import pytest

from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster
from raftctl.commands.events import commands as event_commands
from raftctl.commands.monitor.status import status
from raftnode.cli_common.errors import UsageError
from raftnode.wire import client as wire
from tests.support.fake_node import CLUSTER_ID
from tests.support.replacement import replaced


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    ["wait --voters 5", "top --count 3 --every 0.1s", "status --watch", "events tail --follow", "log tail --follow"],
)
def test_a_long_command_ends_and_names_both_clusters(cluster, cli, monkeypatch, command):
    # `events` begins to follow only after it has read the earlier events.
    owner, method = (event_commands, "_seconds_until") if command.startswith("events") else (Cluster, "statuses")
    real = getattr(owner, method)

    def replace_afterward(*arguments, **options):
        found = real(*arguments, **options)
        if not cluster.stopped:
            stack.enter_context(replaced(cluster))
        return found

    monkeypatch.setattr(owner, method, replace_afterward)
    with ExitStack() as stack:
        got = cli(command)
    assert (got.code, CLUSTER_ID in got.err, "beef" in got.err) == (2, True, True), got.err


def test_a_second_connection_of_a_command_writes_to_no_other_cluster(cluster):
    ctx = CommandContext(status, status.bind({}))
    with ctx.cluster() as first:
        first.statuses()
    with replaced(cluster) as requests, ctx.cluster() as second, pytest.raises(UsageError):
        second.write(b"")
    assert {type(request) for request in requests} == {wire.GetStatus}
