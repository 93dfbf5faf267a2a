"""raftctl reads back the durations, sizes, times and keys that it prints, also after a shell has read the command."""

import shlex
import tomllib

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from raftctl.cli import registry
from raftctl.cli.context import CommandContext
from raftctl.cli.time_range import format_cursor, parse_range
from raftctl.output.text import duration, human_duration, key_shown_as, local_time
from raftctl.store.revisions import in_the_log
from raftctl.store.values import decode_key, get_command
from raftnode.command_line.parser import parse
from raftnode.config.settings import SETTINGS, Setting
from raftnode.config.values import SECONDS_MAX, format_duration, rfc3339
from tests.raftctl.shell import KEYS, pasted

SECONDS = st.integers(0, int(SECONDS_MAX) * 1000 - 1).map(lambda ms: ms / 1000)
MOMENTS = st.integers(10**12, 4 * 10**12).map(lambda ms: ms / 1000)


@given(SECONDS)
@example(20261222.0)
def test_a_duration_is_read_back(seconds: float) -> None:
    """The form for people is rounded to its smallest unit."""
    assert duration(format_duration(seconds)) == pytest.approx(seconds, abs=1e-6)
    assert duration(human_duration(seconds)) == pytest.approx(seconds, rel=0.05, abs=0.051)


@given(SECONDS)
@example(14 * 86400.0)
@example(1234.567)
def test_a_repeated_command_has_the_same_duration(seconds: float) -> None:
    put = registry.load("kv put")
    again = CommandContext(put, put.bind({"key": "k", "value": "v"})).command_line(ttl=seconds)
    raw = parse(put, shlex.split(again)[3:])
    assert raw is not None
    assert put.bind(raw)["ttl"] == pytest.approx(seconds, abs=1e-6, rel=0)


def read_back(setting: Setting, value: object) -> object:
    return setting.parse(tomllib.loads(f"value = {setting.show(value)}")["value"])


def test_the_default_of_every_setting_is_read_back() -> None:
    for setting in SETTINGS:
        assert setting.default is None or read_back(setting, setting.default) == setting.default, setting.key


@given(st.integers(0, 1 << 40), st.integers(0, 20))
def test_a_size_is_read_back(number: int, shift: int) -> None:
    (setting,) = (setting for setting in SETTINGS if setting.key == "snapshot.bytes")
    assert read_back(setting, number << shift) == number << shift


@given(MOMENTS)
def test_a_time_is_read_back(moment: float) -> None:
    """The local form has whole seconds. It may stand for two moments when the clocks are put back."""
    assert parse_range(rfc3339(moment), None, moment).since == pytest.approx(moment, abs=1e-3, rel=0)
    local = local_time(rfc3339(moment))
    since = parse_range(local, None, moment).since
    assert since is not None
    assert local_time(rfc3339(since)) == local


@given(st.dictionaries(st.integers(1, 99), st.integers(10**9, 2**63 - 1), min_size=1))
def test_a_cursor_is_read_back(positions: dict[int, int]) -> None:
    assert parse_range(format_cursor(positions), None, 0.0).cursor == positions


@settings(max_examples=30)
@given(KEYS, st.sampled_from([0, 20, 40]))
@example(b"\n'  a", 20)
def test_a_key_in_a_command_is_read_back(key: bytes, width: int) -> None:
    given_ = pasted(f"see: {get_command(key)}", width)
    assert decode_key(given_["key"], hex_=given_["hex_"]) == key
    word = decode_key(pasted(in_the_log(key), width)["key"], hex_=False)
    assert key in (word, key_shown_as(word))
