"""Writes to a key that is typed as kv list prints it."""

import pytest

from tests.raftctl.conftest import Cli

pytestmark = pytest.mark.usefixtures("cluster")


@pytest.mark.parametrize("line", [r"kv cas 'a\tb' 1 2", r"kv put 'a\tb' 2 --expected-revision 1"])
def test_a_write_that_needs_an_existing_key_finds_it(cli: Cli, line: str) -> None:
    cli("kv put", "a\tb", "1")
    assert cli(line).code == 0
    assert cli("kv get", "a\tb").out == "2\n"


@pytest.mark.parametrize("line", [r"kv put 'a\tb' 2", r"kv incr 'a\tb'", r"kv cas 'a\tb' --absent 2"])
def test_a_write_creates_no_key_that_is_how_another_is_printed(cli: Cli, line: str) -> None:
    cli("kv put", "a\tb", "1")
    got, printed, typed = cli(line), b"a\tb".hex(), rb"a\tb".hex()
    assert (got.code, f"{printed} for the existing key, or {typed} for the new one" in got.err) == (2, True)
    assert (cli("kv get", "a\tb").out, cli("kv get --hex", typed).code) == ("1\n", 3)
    assert (cli("kv put --hex", typed, "32").code, cli(r"kv put 'a\tb' 3").code) == (0, 0)
