"""A client reads the owner and the dates from its certificate's file, and finds the same as `cryptography`."""

import datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from hypothesis import given
from hypothesis import strategies as st

from raftnode.wire.identity import CLIENT, Identity
from raftnode.wire.tls import Credentials, _der_dates, _der_seconds, _der_uris
from tests.support.certificates import authority

ALICE = "raft://demo/client/alice?role=writer"
START = datetime.datetime(2026, 1, 1)
TIMES = st.datetimes(datetime.datetime(1950, 1, 1), datetime.datetime(9999, 12, 31))
TEXTS = st.text(st.characters(min_codepoint=33, max_codepoint=126), max_size=300)
NAMES = st.one_of(
    st.builds(x509.UniformResourceIdentifier, TEXTS.map("raft://".__add__)),
    st.builds(x509.UniformResourceIdentifier, TEXTS.map("raft-read://".__add__)),
    st.builds(x509.DNSName, TEXTS.map("raft://".__add__)),
    st.builds(x509.IPAddress, st.ip_addresses()),
)


def check(names, times=(START, START), serial=1, other=b""):
    """Compare both readers on a certificate with these alternative names. `other` is an unknown extension."""
    ca = authority()
    name = ca.certificate.subject
    builder = x509.CertificateBuilder(name, name, ca.key.public_key(), serial, *sorted(times))
    builder = builder.add_extension(x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3"), other), critical=False)
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=serial % 2 == 0)
    made = builder.sign(ca.key, hashes.SHA256())
    der = made.public_bytes(serialization.Encoding.DER)
    uris = made.extensions[-1].value.get_values_for_type(x509.UniformResourceIdentifier) if names else []
    assert _der_uris(der) == [uri for uri in uris if uri.startswith("raft://")]
    assert _der_dates(der) == (made.not_valid_before_utc.timestamp(), made.not_valid_after_utc.timestamp())


def test_names_whose_length_equals_the_tag_of_a_uri(tmp_path: Path) -> None:
    """These take 134 bytes, which is 0x86."""
    owner = Identity("demo", CLIENT, "checkout-service", ("writer",), (b"svc/checkout/",), (b"config/shared/",))
    found = Credentials(authority().issue(tmp_path, owner.uri, owner.read_uri)).owner
    assert found is not None
    assert found.uri == owner.uri


def test_a_uri_outside_the_alternative_names_is_no_owner(tmp_path: Path) -> None:
    location = x509.UniformResourceIdentifier("raft://demo/client/mallory")
    access = x509.AuthorityInformationAccess([x509.AccessDescription(x509.OID_CA_ISSUERS, location)])
    credentials = Credentials(authority().issue(tmp_path, ALICE, extensions=[access]))
    assert credentials.owner == credentials.certificate.identity


@pytest.mark.parametrize("lengths", [range(700), range(65_400, 65_600)])
def test_uris_of_every_length_around_the_changes_of_the_encoding(lengths: range) -> None:
    for length in lengths:
        check([x509.UniformResourceIdentifier("raft://" + "a" * length)])


@given(st.lists(NAMES, max_size=5), st.tuples(TIMES, TIMES), st.integers(1, 2**159 - 1), st.binary(max_size=300))
def test_any_names_dates_and_other_extensions(names, times, serial, other) -> None:
    check(names, times, serial, other)


@pytest.mark.parametrize("text", [b"202601010000001Z", b"2026010100000Z", b"20260101 0 0 0Z"])
def test_a_date_of_another_form_is_not_guessed(text) -> None:
    with pytest.raises(ValueError, match="unusual form"):
        _der_seconds(0x18, text)
