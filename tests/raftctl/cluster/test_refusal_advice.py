"""The next step of an error fits the refusal."""

import pytest
from msgspec.structs import replace

from raftctl.cluster.errors import explain
from raftctl.output.text import duration
from raftnode.client.errors import failed_error
from raftnode.machine.kv.plans import check_least_ttl
from raftnode.machine.protocol import CommandRefused
from raftnode.replica.requests.replies import refusal
from raftnode.wire import kv
from raftnode.wire.client import ErrorCode, Failed
from raftnode.wire.codes import Refusal
from tests.support.printed_commands import wrong_commands


def next_step(failed: Failed) -> str:
    return explain(failed_error(failed)).next_step


@pytest.mark.parametrize("code", list(Refusal))
def test_every_refusal_has_its_own_next_step(code: Refusal) -> None:
    """A new code may not fall through to the advice for unknown codes."""
    kind = ErrorCode.NO_SPACE if code is Refusal.QUOTA else ErrorCode.REFUSED
    advice = next_step(Failed(1, kind, "what: why", reason_code=code.value))
    assert advice != next_step(Failed(1, kind, "what: why", reason_code="of-a-later-version"))
    assert list(wrong_commands(advice)) == []


@pytest.mark.parametrize("code", list(ErrorCode))
def test_only_another_version_is_a_reason_to_compare_versions(code: ErrorCode) -> None:
    advice = next_step(Failed(1, code, "the limit is 0; the least is 1", detail=5))
    assert "version" not in advice
    assert list(wrong_commands(advice)) == []


@pytest.mark.parametrize("least_ms", [450, 6000, 7500, 90_000])
def test_the_advice_for_a_short_ttl_has_one_that_is_accepted(least_ms: int) -> None:
    with pytest.raises(CommandRefused) as caught:
        check_least_ttl(kv.PutExpiring(b"k", b"v", 1), least_ms)
    failed = refusal(1, caught.value)
    for answer in (failed, replace(failed, message="too short")):
        assert kv.whole_ms(duration(next_step(answer).split()[-1])) == least_ms


def test_a_denial_shows_the_command_that_grants_the_right() -> None:
    failed = Failed(0, ErrorCode.DENIED, "any words", advice=("to grant it", "tls", "client", "dev"))
    assert explain(failed_error(failed)).why == "to grant it: raftctl tls client dev"
