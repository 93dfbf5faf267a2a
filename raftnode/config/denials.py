"""The error texts for connections that a node, raftctl or raftnode refuses: which side, why, and what to do."""

from typing import Final, NamedTuple, Protocol

from raftnode.config.errors import NotAllowedError, UsageError
from raftnode.config.text import quote
from raftnode.wire.hello import (
    DENIED_CERTIFICATE,
    DENIED_NAME,
    DENIED_TOKEN_ENDED,
    DENIED_TOKEN_UNKNOWN,
    REJECT_DENIED,
    REJECT_TLS_CA,
    REJECT_TLS_EXPIRED,
    REJECT_TLS_NAME,
    REJECT_TLS_NOT_YET,
    REJECT_TLS_PLAIN,
    REJECT_TLS_REQUIRED,
)

CREDENTIALS: Final = "see which credentials are used: raftctl config explain"


class _Denial(NamedTuple):
    """The texts for one reason. {owner} is the name in the refused certificate, {name} the same, quoted."""

    code: str
    by_node: str
    """The text if the node refuses this side."""
    here: str
    """The text if this side refuses the node."""
    advice: str


_RENEW_REVOKED: Final = (
    "somebody revoked it on purpose: ask why; if {name} should still have access, get a new certificate: "
    "raftctl tls renew {name}"
)

_DENIALS: Final = {
    REJECT_TLS_CA: _Denial(
        "E_TLS_CA",
        "{address} does not trust the certificate of {owner}",
        "the certificate of {address} is not trusted here",
        # Name a DIR, because the credentials in use are from the wrong authority.
        "use credentials from the authority of that cluster: raftctl tls client NAME --role ROLE --pki DIR",
    ),
    REJECT_TLS_EXPIRED: _Denial(
        "E_TLS_EXPIRED",
        "{address} refuses the certificate of {owner}: it has expired",
        "the certificate of {owner} at {address} has expired",
        "if that clock is right, renew it where the authority is, then copy it over: raftctl tls renew {name}",
    ),
    REJECT_TLS_NOT_YET: _Denial(
        "E_TLS_NOT_YET",
        "{address} refuses the certificate of {owner}: it is not valid yet",
        "the certificate of {owner} at {address} is not valid yet",
        "compare the clocks of the two machines: date -u; or renew the certificate: raftctl tls renew {name}",
    ),
    REJECT_TLS_NAME: _Denial(
        "E_TLS_NAME",
        "{address} refuses the certificate of {owner}: it names another cluster, or nobody",
        "{address} has a certificate with an unexpected name",
        "check that the address and the credentials belong to the same cluster",
    ),
    REJECT_TLS_REQUIRED: _Denial(
        "E_TLS_REQUIRED",
        "{address} admits only callers with a certificate or a token",
        "{address} admits only callers with a certificate or a token",
        "give the directory with your credentials: --credentials DIR",
    ),
    REJECT_TLS_PLAIN: _Denial(
        "E_TLS_PLAIN",
        "{address} does not use TLS, but this command was given credentials",
        "{address} does not use TLS, but this command was given credentials",
        "leave them out, or see MOVE A RUNNING CLUSTER TO TLS in raft-operations(7)",
    ),
    REJECT_DENIED: _Denial(
        "E_DENIED",
        "{address} does not admit {owner}",
        "{address} does not admit {owner}",
        f"{_RENEW_REVOKED}; if the whole name was revoked, use another name: raftctl tls client NAME --role ROLE",
    ),
}

_TOKEN: Final = "raftctl tls token NAME --role ROLE --file FILE"
_TOKEN_ADVICE: Final = (
    "copy the authority's access.toml to that node; if the token was revoked, first ask why; if it has expired, get a "
    f"new one: {_TOKEN}"
)
"""For REJECT_DENIED without a certificate, if the node does not say the cause."""

_CAUSES: Final = {
    DENIED_CERTIFICATE: _RENEW_REVOKED,
    DENIED_TOKEN_UNKNOWN: "if the token is new, copy the authority's access.toml to that node; if somebody removed "
    f"it, ask why before you get a new one: {_TOKEN}",
    DENIED_TOKEN_ENDED: f"get a new token: {_TOKEN}",
}
"""The advice for each cause of REJECT_DENIED."""

_OTHER_NAME: Final = "every certificate and token with this name is refused; if you should have access, get "
_NAME_ADVICE: Final = f"{_OTHER_NAME}a certificate for another name: raftctl tls client NAME --role ROLE"
_TOKEN_NAME_ADVICE: Final = f"{_OTHER_NAME}a token for another name: {_TOKEN}"

_DATES: Final = (REJECT_TLS_EXPIRED, REJECT_TLS_NOT_YET)
"""For these codes, the right credentials were used."""


class RefusedConnection(Protocol):
    """A connection that was refused. `ConnectionDenied` of the client library describes the attributes."""

    address: str
    code: str
    reason: str
    by_node: bool
    owner: str
    cause: str


def connection_denied(refused: RefusedConnection, *, look: str = CREDENTIALS) -> NotAllowedError:
    """Return the error for a refused connection. `look` says which credentials this side uses, or how to find out."""
    denial, owner = _DENIALS[refused.code], refused.owner
    what = (denial.by_node if refused.by_node else denial.here).format(
        address=refused.address, owner=owner or ("this client" if refused.by_node else "the node")
    )
    advice = denial.advice
    if refused.code == REJECT_DENIED:
        advice = _denied_advice(refused.cause, has_certificate=owner != "") or advice
    advice = advice.format(name=quote(owner) if owner else "NAME")
    if refused.code not in _DATES:
        advice += f"; {look}"
    return NotAllowedError(what, refused.reason, advice, code=denial.code)


def _denied_advice(cause: str, *, has_certificate: bool) -> str:
    """Return the advice for REJECT_DENIED; "" if a node refused a certificate without a cause."""
    if cause == DENIED_NAME:
        return _NAME_ADVICE if has_certificate else _TOKEN_NAME_ADVICE
    return _CAUSES.get(cause, "" if has_certificate else _TOKEN_ADVICE)


def unusable_credentials(reason: str, look: str = CREDENTIALS) -> UsageError:
    """Return the error for unusable credentials of this side. `look`: see `connection_denied()`."""
    return UsageError("the credentials cannot be used", reason, look, code="E_TLS_FILES")
