"""`snapshot save` requests a window of pieces, and resumes if something fails in the middle of one."""

import time
import zlib
from itertools import pairwise
from pathlib import Path

import msgspec
import pytest

from raftctl.output.progress import ProgressDisplay
from raftnode.client.connections.connection import Connection
from raftnode.wire import client as wire
from raftnode.wire.window import WINDOW_CHUNKS_MAX
from tests.raftctl.data_dirs import log_entries, make_snapshot
from tests.raftctl.scripted import SnapshotNode
from tests.support.fake_node import HANG_UP, SILENCE, Later

PIECE = 10
MIDDLE = 40 * PIECE


def shortened(piece, size=PIECE):
    return msgspec.structs.replace(piece, data=piece.data[:size], checksum=zlib.crc32(piece.data[:size]))


@pytest.fixture
def node(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr("raftctl.snapshots.download.PIECE_BYTES", PIECE)
    cluster.interfere = SnapshotNode(Path(make_snapshot(tmp_path / "store", log_entries(60)).path))
    assert len(cluster.interfere.data) > MIDDLE + WINDOW_CHUNKS_MAX * PIECE
    return cluster.interfere


def test_a_whole_window_is_requested_before_an_answer(node, tmp_path, cli):
    """The node withholds one piece until it has all requests of the window. It answers the later ones first."""
    last = MIDDLE + (WINDOW_CHUNKS_MAX - 1) * PIECE
    highest = []

    def withheld(piece):
        if last not in node.offsets:
            return None
        highest.append(max(node.offsets))
        return shortened(piece)

    node.spoil = lambda piece: Later(lambda: withheld(piece)) if piece.offset == MIDDLE else shortened(piece)
    assert cli(f"snapshot save {tmp_path}/backup").code == 0
    assert (tmp_path / "backup").read_bytes() == node.data
    assert highest == [last]
    assert node.offsets == [*range(0, len(node.data), PIECE), len(node.data)]


@pytest.mark.long
@pytest.mark.parametrize("fault", [HANG_UP, SILENCE, wire.Failed(0, wire.ErrorCode.BUSY, "busy"), "short"])
def test_a_fault_in_the_middle_of_a_window_costs_at_most_that_window(node, tmp_path, cli, fault):
    faults = [fault]

    def spoil(piece):
        if piece.offset != MIDDLE or not faults:
            return shortened(piece)
        return shortened(piece, 3) if faults.pop() == "short" else fault

    node.spoil = spoil
    assert cli(f"snapshot save {tmp_path}/backup").code == 0
    assert (tmp_path / "backup").read_bytes() == node.data
    assert len(node.offsets) <= len(node.data) // PIECE + WINDOW_CHUNKS_MAX + 3


@pytest.mark.long
@pytest.mark.parametrize("is_at_end", [False, True])
def test_a_slow_reader_keeps_the_lease(node, tmp_path, cli, clock, monkeypatch, is_at_end):
    """No piece is requested while the window shrinks, or after the last one."""
    slow_from = len(node.data) - WINDOW_CHUNKS_MAX * PIECE if is_at_end else MIDDLE
    requested_at = []
    real_send = Connection.send

    def send(connection, request):
        if isinstance(request, wire.ReadSnapshot):
            requested_at.append(time.monotonic())
        return real_send(connection, request)

    monkeypatch.setattr(Connection, "send", send)
    monkeypatch.setattr(ProgressDisplay, "at", lambda _, done: clock.advance(6 if done > slow_from else 0))
    node.spoil = shortened
    assert cli(f"snapshot save {tmp_path}/backup").code == 0
    assert (tmp_path / "backup").read_bytes() == node.data
    assert max(later - earlier for earlier, later in pairwise(requested_at)) < wire.SNAPSHOT_LEASE_S
