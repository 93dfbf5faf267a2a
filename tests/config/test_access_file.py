"""The two sections of a token that reads more than it writes."""

import hashlib
from pathlib import Path

import pytest
import tomli_w

from raftnode.config.access_file import AccessList

FIRST = {"name": "ci", "sha256": hashlib.sha256(b"secret").hexdigest(), "roles": ["writer"], "prefixes": ["svc/"]}
SECOND = FIRST | {"roles": ["reader"], "prefixes": ["config/"]}
OTHER = FIRST | {"name": "other", "sha256": "0" * 64}


def parse(*sections: dict, until: str = "") -> AccessList:
    """`until` is added to the last section."""
    text = "".join(f"[[token]]\n{tomli_w.dumps(section)}" for section in sections) + until
    return AccessList.parse(Path("access.toml"), text.encode())


def test_a_second_section_adds_reading_wherever_it_stands() -> None:
    access = parse(FIRST, OTHER, SECOND | {"sha256": FIRST["sha256"].upper()})
    identity = access.find("secret", "demo").identity
    assert (identity.cluster, identity.writable, identity.readable) == ("demo", (b"svc/",), (b"svc/", b"config/"))
    assert (len(access.tokens), access.warning) == (2, "")


@pytest.mark.parametrize(
    ("sections", "until"),
    [
        ((FIRST, FIRST), ""),
        ((FIRST, SECOND | {"name": "cj"}), ""),
        ((FIRST, SECOND | {"roles": ["reader", "admin"]}), ""),
        ((FIRST, SECOND), "until = 2027-03-01T00:00:00Z\n"),
        ((SECOND, FIRST), ""),
        ((FIRST | {"roles": ["monitor"]}, SECOND), ""),
        ((FIRST, SECOND, SECOND | {"prefixes": []}), ""),
    ],
)
def test_any_other_repetition_grants_nothing_and_gets_a_warning(sections: tuple[dict, ...], until: str) -> None:
    """Earlier releases start with such a file, so it is no error."""
    access = parse(*sections, until=until)
    assert access.tokens == parse(*sections[:-1]).tokens
    assert f"a [[token]] of {sections[-1]['name']} repeats a sha256, and has no effect" in access.warning


def test_deleting_the_second_section_ends_open_connections_and_changes_the_digest() -> None:
    both, first = parse(FIRST, SECOND), parse(FIRST)
    caller = both.find("secret", "demo")
    assert (both.has_token(caller), first.has_token(caller)) == (True, False)
    assert both.tokens_digest != first.tokens_digest
