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
def test_a_write_that_creates_a_key_warns_of_the_other_one(cli: Cli, line: str) -> None:
    """It never replaces the other key's value."""
    cli("kv put", "a\tb", "1")
    got = cli(line)
    assert (got.code, b"a\tb".hex() in got.err) == (0, True)
    assert cli("kv get", "a\tb").out == "1\n"
    assert cli(r"kv put 'a\tb' 3").err == ""
