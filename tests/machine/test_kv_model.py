"""The key-value machine against a plain dict, with snapshots taken and restored at any moment."""

from hypothesis import settings

from tests.machine.kv_model import KvComparison
from tests.support.scale import MODEL_EXAMPLES

TestKvComparison = KvComparison.TestCase
TestKvComparison.settings = settings(max_examples=MODEL_EXAMPLES, stateful_step_count=60, deadline=None)
