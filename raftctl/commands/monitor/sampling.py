"""The thread that asks the nodes for the live screen. A silent node may delay it, but never the drawing."""

import threading
import time
from typing import Final, NamedTuple

from raftctl.cli.time_range import Range
from raftctl.cluster.top_report import Sample, Sampler
from raftctl.cluster.view import View
from raftctl.commands.monitor.member import Examination, Examiner
from raftctl.events.routine import Routine
from raftctl.events.stream import EventStream, StreamedEvent
from raftnode.cli_common.errors import CommandError, Unreachable
from raftnode.config.values import rfc3339

EVENTS_MAX: Final = 100


class Remark(NamedTuple):
    """A message about the events, such as a gap, and when it came."""

    ts: str
    text: str


class SamplingThread(threading.Thread):
    """Keeps the newest sample and the last events, until the process ends. `wide`: also the routine events."""

    def __init__(self, sampler: Sampler, examiner: Examiner, every: float, *, wide: bool = False) -> None:
        super().__init__(daemon=True)
        self.latest: tuple[float, Sample] | None = None
        """The newest sample, and when it was complete."""
        self.member: str | None = None
        """The member whose page is open. The thread then examines the cluster instead of taking samples."""
        self.examined: tuple[float, Examination] | None = None
        """The newest examination, and when it began."""
        self.silence: tuple[float, Unreachable] | None = None
        """When the nodes stopped answering, and why; None if one answers."""
        self.failure: Exception | None = None
        """What ended the thread."""
        self.events: tuple[StreamedEvent | Remark, ...] = ()
        """The last events, newest first."""
        self.is_wide = wide
        self.folded = 0
        """How many routine events were left out."""
        self.events_missing = ""
        """Why events are missing."""
        self.is_paused = False
        self._is_due = threading.Event()
        """Set to ask the nodes at once, even during a pause."""
        self._sampler = sampler
        self._examiner = examiner
        self._every = every
        self._stream = EventStream(sampler.cluster, "", None, Range(), say=self._remark)
        self._sources: set[int] = set()
        self._routine = Routine()

    def examine(self, member: str | None) -> None:
        """Open a member's page, or with None that of all members. Either gets new figures at once."""
        self.member, self.examined = member, None
        self._is_due.set()

    def toggle_pause(self) -> None:
        """Stop asking the nodes, or resume."""
        self.is_paused = not self.is_paused
        if not self.is_paused:
            self._is_due.set()

    def run(self) -> None:
        """Ask the nodes, and raise nothing."""
        try:
            while True:
                self._is_due.clear()
                begun = time.monotonic()
                self._ask(begun)
                if not self._is_due.wait(begun + self._every - time.monotonic()) and self.is_paused:
                    self._is_due.wait()
        except Exception as error:
            self.failure = error

    def _ask(self, begun: float) -> None:
        try:
            if self.member is None:
                self._take_sample()
            else:
                self._sampler.begin_round()
                self.examined = (begun, self._examiner.take(self._sampler.cluster))
                self.silence = None
        except Unreachable as error:
            self.silence = (self.silence[0] if self.silence else begun, error)

    def _take_sample(self) -> None:
        sample = self._sampler.take()
        self.latest = (time.monotonic(), sample)
        self.silence = None
        try:
            self._read_events(sample.view)
            self.events_missing = ""
        except CommandError as error:
            self._sources = set()
            self.events_missing = f"events are missing: {error.what}"

    def _read_events(self, view: View) -> None:
        """Read the new events; the first time, the newest of each type. Raises CommandError."""
        self._sampler.limit_more()
        answering = {m.id for m in view.members if m.status is not None}
        if answering != self._sources:
            self._stream.find_members(view)
            found = self._stream.read_newest(EVENTS_MAX)
            self._sources = answering
        else:
            found, _ = self._stream.wait(0.0)
        for item in found:
            if not isinstance(item, StreamedEvent):
                self._remark(item.text)
            elif not self.is_wide and self._routine.covers(item.event):
                self.folded += 1
            else:
                self._add(item)

    def _remark(self, text: str) -> None:
        self._add(Remark(rfc3339(time.time()), text))

    def _add(self, item: StreamedEvent | Remark) -> None:
        self.events = (item, *self.events)[:EVENTS_MAX]
