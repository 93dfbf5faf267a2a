"""At its timeout, raftctl cluster up does not claim that nodes run which have ended."""

from pathlib import Path

import pytest

from raftctl.local.cluster_files import load_cluster_file
from raftctl.local.processes import wait_for_answers
from raftnode.cli_common.errors import UnknownOutcomeError
from raftnode.client.deadline import Deadline


def test_a_node_that_was_running_at_the_start_has_ended(made: Path) -> None:
    """It was shutting down, so the command did not start it."""
    file = load_cluster_file(str(made))
    with pytest.raises(UnknownOutcomeError) as caught:
        wait_for_answers(file.nodes[:1], file.given_id, [], Deadline(0.1), None)
    assert caught.value.why == "n1 started, but then exited"
