"""No bytes make a reader raise what it does not promise, or keep memory; the long run is `python -m tests.fuzz`."""

from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raftnode.wire.frame import FrameDecoder, FrameError
from tests.fuzz.edits import inputs
from tests.fuzz.run import feed_all
from tests.fuzz.target import Target
from tests.fuzz.targets import targets
from tests.support.scale import FUZZ_EXAMPLES, FUZZ_INPUTS, SECONDS_MAX

pytestmark = pytest.mark.timeout(SECONDS_MAX)

SEED = 1


@pytest.fixture(scope="module")
def every() -> Iterator[dict[str, Target]]:
    """Give every target by its name."""
    with targets() as found:
        named = {target.name: target for target in found}
        assert len(named) == len(found)
        yield named


@pytest.mark.long
def test_every_reader_takes_mutated_bytes(every: dict[str, Target]) -> None:
    """Frames, messages, a live node, and every file: only the documented errors, and no growth of memory."""
    assert len(every) > 40
    _, failures = feed_all(every.values(), FUZZ_INPUTS, SEED, lambda fed: None)
    assert not failures, "\n".join(map(str, failures))


@settings(max_examples=FUZZ_EXAMPLES, deadline=None, suppress_health_check=list(HealthCheck))
@given(data=st.data())
def test_no_edits_of_right_bytes_make_a_reader_fail(every: dict[str, Target], data: st.DataObject) -> None:
    """The same targets and seeds, edited by hypothesis, which makes the edits few and small where it finds some."""
    target = every[data.draw(st.sampled_from(sorted(every)), label="target")]
    target.reset()
    for given_bytes in data.draw(inputs(target), label="inputs"):
        target.run(given_bytes)


@settings(max_examples=FUZZ_EXAMPLES // 3, deadline=None)
@given(pieces=st.lists(st.binary(max_size=60), max_size=12))
def test_frames_do_not_depend_on_how_the_bytes_arrive(pieces: list[bytes]) -> None:
    """One stream in any pieces gives the same frames, or the same refusal."""
    whole = FrameDecoder(bytes_max=500)
    try:
        expected = whole.feed(b"".join(pieces))
    except FrameError:
        expected = None
    decoder, found = FrameDecoder(bytes_max=500), list[bytes]()
    try:
        for piece in pieces:
            found += decoder.feed(piece)
    except FrameError:
        assert expected is None
    else:
        assert found == expected
