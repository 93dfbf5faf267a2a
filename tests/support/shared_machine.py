"""A key-value machine for several threads: those of a scripted cluster, and the test's own.

A real node uses its machine from one thread, so `KvMachine` has no lock, and a read beside a write can fail.
"""

import functools
import threading

from raftnode.machine.kv.machine import KvMachine


def _locked(method):
    @functools.wraps(method)
    def call(self, *arguments):
        with self.lock:
            return method(self, *arguments)

    return call


class SharedMachine(KvMachine):
    """Hold `lock` to make several calls as one, or to use a watch or `times`."""

    def __init__(self, **limits: int) -> None:
        super().__init__(**limits)
        self.lock = threading.RLock()

    apply = _locked(KvMachine.apply)
    check = _locked(KvMachine.check)
    evaluate = _locked(KvMachine.evaluate)
    query = _locked(KvMachine.query)
    record = _locked(KvMachine.record)
    revisions = _locked(KvMachine.revisions)
