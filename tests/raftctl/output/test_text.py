"""Keys, durations, sizes and bytes as text. Commands that read take the keys that kv list prints."""

import shlex
import tomllib
from unicodedata import normalize

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftctl.output.text import duration, escape_bytes, escape_key, format_bytes, human_duration, key_shown_as
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import printable
from raftnode.wire import kv
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster

FAMILY = "\U0001f468\u200d\U0001f469\u200d\U0001f467"
PERSIAN = "\u0646\u0645\u06cc\u200c\u062e\u0648\u0627\u0647\u0645"
JAPANESE = "\u65e5\u672c\u3000\u6771\u4eac"
ENGLAND = "\U0001f3f4\U000e0067\U000e0062\U000e0065\U000e006e\U000e0067\U000e007f"
SINHALA = "\u0dc1\u0dca\u200d\u0dbb\u0dd3"
ACCENTS = "caf\u00e9/\u1ec7"


def put(cluster: FakeCluster, *keys: str | bytes) -> None:
    """Put keys into the store, whose values are their numbers."""
    for number, key in enumerate(keys, 1):
        name = key if isinstance(key, bytes) else key.encode()
        cluster.machine.apply(number, kv.encode(kv.Put(name, str(number).encode())))


@pytest.mark.long
@given(st.one_of(st.binary(min_size=1), st.text(min_size=1).map(lambda t: t.encode("utf-8", "surrogatepass"))))
@example(b" a ")
@example(b"c\\d")
@example(b"\\n\n")
@example("\u0301".encode() * 100)
def test_the_text_of_a_key_can_be_read_back(key: bytes) -> None:
    """So no two keys have the same one. It is safe to print, and does not change when it is printed."""
    text = escape_key(key)
    assert printable(text) == text
    assert "\n" not in text
    assert (key_shown_as(text.encode()) or text.encode()) == key


@pytest.mark.parametrize(
    "group",
    [
        (b"a\xa0", "a\u00a0", "a ", "a"),
        ("a\u200db", "a\u200cb", "ab", "a\ufe0fb"),
        (normalize("NFC", ACCENTS), normalize("NFD", ACCENTS)),
        (normalize("NFC", "\ud55c"), normalize("NFD", "\ud55c")),
        ("\u00c5", "\u212b"),
        (JAPANESE, JAPANESE.replace("\u3000", "  ")),
        ("\u3164", "\u2800", "\u115f", " "),
        ("\u0631\u200c\u0647", "\u0631\u0647"),
    ],
)
def test_keys_that_would_look_the_same_do_not(group: tuple[str | bytes, ...]) -> None:
    """At most one of them is shown as it is."""
    texts = [escape_key(key if isinstance(key, bytes) else key.encode()) for key in group]
    assert len(set(texts)) == len(group)
    assert sum("\\" not in text for text in texts) <= 1


@pytest.mark.parametrize("text", [FAMILY, PERSIAN, JAPANESE, ENGLAND, SINHALA, ACCENTS, "\u2764\ufe0f", "a b  c"])
def test_what_people_write_is_no_escape(text: str) -> None:
    """Joiners and wide spaces have a place in some languages, and in emoji. In values too."""
    assert escape_key(text.encode()) == text
    assert escape_bytes(text.encode()) == text


ODD = ["plain", "a\nb", "c\\d", "e\\\\f", b"\xa0", "\u00a0", " g ", "-h", PERSIAN, normalize("NFD", ACCENTS), "\u202ei"]


def test_commands_take_a_key_as_it_was_printed(cluster: FakeCluster, cli: Cli) -> None:
    """kv get, kv list and kv delete; the key itself works as before."""
    put(cluster, *ODD)
    names = cli("kv list -o name").out.splitlines()
    assert len(set(names)) == len(ODD)
    values = [cli("kv get", "--", name).out.strip() for name in names]
    assert sorted(values, key=int) == [str(number) for number in range(1, len(ODD) + 1)]
    assert [cli("kv get", "--", key).out for key in ("a\nb", "c\\d", "e\\\\f", " g ")] == ["2\n", "3\n", "4\n", "7\n"]
    assert cli("kv list -o name", "a\\nb").out == "a\\nb\n"
    names.remove("\\xa0")
    for name in names:
        assert cli("kv delete", "--", name).code == 0, name
    assert cli("kv list -o name").out == "\\xa0\n"


def test_a_word_that_may_be_two_keys_is_refused(cluster: FakeCluster, cli: Cli) -> None:
    """One key has a line end, the other one a backslash and an n."""
    put(cluster, "a\nb", "a\\nb")
    for command in ("get", "delete"):
        got = cli(f"kv {command}", "a\\nb")
        assert (got.code, got.out, "E_AMBIGUOUS" in got.err) == (2, "", True)
        assert "is how 610a62 is printed, and also the key 615c6e62 itself" in got.err
    assert cli("kv get 610a62 --hex").out == "31\n"


def test_a_missing_key_names_one_with_other_accents(cluster: FakeCluster, cli: Cli) -> None:
    """A keyboard gives one character where a file name from a Mac has two."""
    composed, decomposed = normalize("NFC", ACCENTS), normalize("NFD", ACCENTS)
    for there, wanted in ((composed, decomposed), (decomposed, composed), (f"caf\u00e9/{decomposed[-3:]}", composed)):
        cluster.machine.apply(1, kv.encode(kv.Put(there.encode(), b"v")))
        for command in ("get", "delete"):
            got = cli(f"kv {command}", wanted)
            assert got.code == 3
            assert "differs only in how its accents are composed" in got.err
        advice = got.err.splitlines()[2].partition("raftctl ")[2]
        assert cli("", *shlex.split(advice)).json["value"] == "v"
        cluster.machine.apply(2, kv.encode(kv.Delete(there.encode())))
    put(cluster, f"{decomposed}/1")
    assert "differs only in how its accents are composed" in cli("kv list", composed).err
    assert "accents" not in cli("kv get", "\u65e5").err


@given(st.binary())
def test_escaped_bytes_are_one_printable_line(data: bytes) -> None:
    """And different bytes have different texts: the escape can be undone."""
    text = escape_bytes(data)
    assert text.isprintable()
    # A TOML basic string reads \\\\, \\n, \\t, \\r and \\uXXXX as written here; only \\xNN is ours.
    if all(b < 0x80 for b in data) and "\\x" not in text and '"' not in text:
        assert tomllib.loads(f'v = "{text}"')["v"].encode() == data


@pytest.mark.parametrize("text", ["", "soon", "-1s", "1 s", "s", "1x"])
def test_what_is_no_duration_is_a_usage_error(text: str) -> None:
    """With what to write instead."""
    with pytest.raises(UsageError):
        duration(text)


def test_times_and_sizes_for_people() -> None:
    """Durations are relative, and sizes are binary."""
    assert [human_duration(s) for s in (0.12, 59.9, 242, 11100, 187200)] == ["0.1s", "59.9s", "4m2s", "3h5m", "2d4h"]
    assert [format_bytes(n) for n in (275, 4096, 8 * 2**20)] == ["275 B", "4.0 KiB", "8.0 MiB"]


def test_the_advice_for_a_year_names_the_largest_unit() -> None:
    """A time to live may be years, but there is no unit for them."""
    with pytest.raises(UsageError) as caught:
        duration("1y")
    assert "365d" in caught.value.next_step
