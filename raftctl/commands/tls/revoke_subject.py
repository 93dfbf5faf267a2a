"""Decides what the argument of `tls revoke` means. It may be a token's secret, so only `shown()` may be printed."""

import re
from typing import Final, NamedTuple

from raftctl.pki.evidence import Evidence, by_serials, has_expired
from raftctl.pki.rules import SECRET, SERIAL_DIGITS_MIN
from raftnode.cli_common.errors import NotFound, UsageError
from raftnode.config.access_file import token_hash, token_serial
from raftnode.config.paths import exists
from raftnode.wire.address import parse_node_name
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.identity import format_serial, parse_serial
from raftnode.wire.revocations import by_name, by_serial

_HEXADECIMAL: Final = r"(?i)(?:serial=|0x)?([0-9a-f]+(?::[0-9a-f]+)*)"
"""As openssl prints a serial number."""
_DECIMAL: Final = r"([0-9]{1,80})(?: \(0x[0-9a-f]+\))?"
"""As cfssl and step print it."""
_HASH: Final = r"[0-9A-Fa-f]{64}"
_PART_OF_SECRET: Final = r"[A-Za-z0-9_-]{32}"

SERIAL_DIGITS: Final = 40
"""The most hexadecimal digits in a certificate's serial number (RFC 5280)."""
DECIMAL_DIGITS: Final = 20
"""From this length on, digits without a letter count as decimal, because a random hexadecimal number has one."""


class Subject(NamedTuple):
    """What to revoke."""

    label: str
    """A name or a serial number."""
    revocations: frozenset[str]
    is_known: bool = True


def shown(evidence: Evidence, which: str) -> str:
    """Return the argument for messages and advice."""
    if serial := next((each for each in _as_token(which) if each in evidence.credentials), ""):
        return serial
    return "TOKEN" if _may_be_token(which) and not evidence.named(which) else which


def find_subject(evidence: Evidence, which: str) -> Subject:
    """Return what an argument means. Raises NotFound or UsageError."""
    serials = (_hexadecimal(which), _decimal(which), *_as_token(which))
    meanings = [_of_serial(serial) for serial in dict.fromkeys(serials) if serial in evidence.credentials]
    named = evidence.named(which)
    servers = [each for each in named if evidence.is_server(each)]
    if servers or which in evidence.members:
        meanings.append(Subject(which, by_serials([each for each in servers if not has_expired(each)] or servers)))
    if len(servers) < len(named):
        meanings.append(Subject(which, frozenset({by_name(which)})))
    if len(meanings) > 1:
        matched = evidence.matching({each for meaning in meanings for each in meaning.revocations})
        raise UsageError(
            f"{shown(evidence, which)} has more than one meaning; nothing was revoked",
            "it matches " + ", ".join(f"the {each.by} 0x{each.serial} of {each.identity}" for each in matched),
            "give the serial number of the right one, with its 0x",
        )
    return meanings[0] if meanings else _without_credential(evidence, which)


def _without_credential(evidence: Evidence, which: str) -> Subject:
    """Return the name or the hexadecimal serial number in an argument that matches no credential."""
    if _may_be_token(which):
        raise NotFound(
            "no token with this secret or hash is known; nothing was revoked",
            "the argument looks like one, so it is not taken as a name or a serial number",
            "repeat this beside the pki/ that has the token; or give its name, or the serial number that whoami shows",
        )
    serial = _hexadecimal(which)
    if len(serial) > SERIAL_DIGITS or (re.fullmatch(_DECIMAL, which) and len(which) >= DECIMAL_DIGITS):
        raise NotFound(
            "no certificate with this serial number is known; nothing was revoked",
            f"an unknown one must have at most {SERIAL_DIGITS} hexadecimal digits, and must not look decimal",
            "give it with its serial=, as this prints it: openssl x509 -noout -serial -in FILE",
        )
    if serial and (len(which) >= SERIAL_DIGITS_MIN or not _is_name(which) or which.startswith("0x")):
        # A damaged record still has its certificate's serial number as its name.
        return _of_serial(serial)._replace(is_known=evidence.pki is not None and exists(evidence.pki.record_of(serial)))
    if not _is_name(which):
        raise UsageError(
            "the argument is neither a name nor a serial number",
            "it is not repeated here, because it may have a secret",
            "give a name such as billing, or the whole serial number",
        )
    _check_no_namesake(evidence, which)
    return Subject(which, frozenset({by_name(which)}), by_name(which) in evidence.mentioned)


def _check_no_namesake(evidence: Evidence, name: str) -> None:
    """Raise NotFound if revoking this name would end or forbid credentials that it does not name."""
    known = {*evidence.members, *(each.identity.name for each in evidence.credentials.values())}
    if others := sorted(other for other in known if by_name(other) == by_name(name)):
        raise NotFound(
            f"no credential of {name} is known; nothing was revoked",
            f"a revoked name ignores case, so this would also apply to {', '.join(others)}",
            "correct the spelling, or give the serial number",
        )
    if name.lower() in {member.lower() + GATEWAY_SUFFIX for member in evidence.members}:
        raise NotFound(
            f"no certificate of {name} is known; nothing was revoked",
            "a gateway is revoked by its certificates, so that it can get a new one",
            "repeat this beside the pki/ that has its certificate, or give the serial number",
        )


def _of_serial(serial: str) -> Subject:
    return Subject(serial, frozenset({by_serial(serial)}))


def _hexadecimal(which: str) -> str:
    return parse_serial(match[1]) if (match := re.fullmatch(_HEXADECIMAL, which)) else ""


def _decimal(which: str) -> str:
    return format_serial(int(match[1])) if (match := re.fullmatch(_DECIMAL, which)) else ""


def _as_token(which: str) -> list[str]:
    """Return the serial numbers of the tokens whose hash is the argument, or whose secret is in it."""
    secrets = [which, *re.findall(f"(?=({SECRET}))", which)]
    hashes = list(map(token_hash, secrets))
    return list(map(token_serial, hashes + re.findall(rf"\A{_HASH}\Z", which)))


def _may_be_token(which: str) -> bool:
    """Return whether an argument looks like a token's hash, its secret, or a part of its secret."""
    has_both_cases = not (which.islower() or which.isupper() or _hexadecimal(which))
    return bool(re.fullmatch(f"{_HASH}|{SECRET}", which) or (has_both_cases and re.search(_PART_OF_SECRET, which)))


def _is_name(which: str) -> bool:
    try:
        parse_node_name(which)
    except ValueError:
        return False
    return True
