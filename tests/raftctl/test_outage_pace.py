"""In an outage, only the commands that may run on many hosts slow down."""

from unittest import mock

import pytest

from raftnode.client.backoff import Outage
from raftnode.wire import client as wire


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "slows_down"), [("kv get k", False), ("kv watch --after 0", True), ("lock k -- true", True)]
)
def test_which_commands_note_an_outage(cluster, cli, command, slows_down):
    refusal = wire.Failed(0, wire.ErrorCode.REFUSED, "the end of the test")
    cluster.leader = 0
    cluster.interfere = lambda _, request: refusal if isinstance(request, wire.Watch) else None
    with mock.patch.object(Outage, "note", autospec=True, side_effect=Outage.note) as note:
        assert cli(f"--timeout 500ms {command}").code != 0
    assert note.call_args.args[0].is_on == slows_down
