"""The error texts for connections that a node, raftctl or raftnode refuses: which side, why, and what to do."""

from typing import Final, NamedTuple, Protocol

from raftnode.cli_common.advice import advise, raftctl
from raftnode.cli_common.errors import NotAllowedError, UsageError
from raftnode.wire.hello import (
    DENIED_CERTIFICATE,
    DENIED_NAME,
    DENIED_NOT_MEMBER,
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

CREDENTIALS: Final = advise("see which credentials are used", "config explain")


class _Denial(NamedTuple):
    """The texts for one reason. {owner} is the name in the refused certificate."""

    code: str
    by_node: str
    """The text if the node refuses this side."""
    here: str
    """The text if this side refuses the node."""


_DENIALS: Final = {
    REJECT_TLS_CA: _Denial(
        "E_TLS_CA",
        "{address} does not trust the certificate of {owner}",
        "the certificate of {address} is not trusted here",
    ),
    REJECT_TLS_EXPIRED: _Denial(
        "E_TLS_EXPIRED",
        "{address} refuses the certificate of {owner}: it has expired",
        "the certificate of {owner} at {address} has expired",
    ),
    REJECT_TLS_NOT_YET: _Denial(
        "E_TLS_NOT_YET",
        "{address} refuses the certificate of {owner}: it is not valid yet",
        "the certificate of {owner} at {address} is not valid yet",
    ),
    REJECT_TLS_NAME: _Denial(
        "E_TLS_NAME",
        "{address} refuses the certificate of {owner}: it is for another cluster, or has no identity",
        "{address} has a certificate with an unexpected name",
    ),
    REJECT_TLS_REQUIRED: _Denial(
        "E_TLS_REQUIRED",
        "{address} requires a certificate or a token",
        "{address} requires a certificate or a token",
    ),
    REJECT_TLS_PLAIN: _Denial(
        "E_TLS_PLAIN",
        "{address} does not use TLS, but this command was given credentials",
        "{address} does not use TLS, but this command was given credentials",
    ),
    REJECT_DENIED: _Denial(
        "E_DENIED",
        "{address} does not admit {owner}",
        "{address} does not admit {owner}",
    ),
}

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
    advice = _advice(refused)
    if refused.code not in _DATES:
        advice += "; " + look
    return NotAllowedError(what, refused.reason, advice, code=denial.code)


def _advice(refused: RefusedConnection) -> str:
    renew = raftctl("tls renew", refused.owner or "NAME")
    return {
        # Name a DIR, because the credentials in use are from the wrong authority.
        REJECT_TLS_CA: advise("use credentials from that cluster's CA", "tls client NAME --role ROLE --pki DIR"),
        REJECT_TLS_EXPIRED: "if that clock is right, renew it on the machine that has the CA, then copy it over: "
        + renew,
        REJECT_TLS_NOT_YET: "compare the clocks of the two machines: date -u; or renew the certificate: " + renew,
        REJECT_TLS_NAME: "check that the address and the credentials belong to the same cluster",
        REJECT_TLS_REQUIRED: "give the directory with your credentials: --credentials DIR",
        REJECT_TLS_PLAIN: "leave them out, or see MOVE A RUNNING CLUSTER TO TLS in raft-operations(7)",
        REJECT_DENIED: _denied_advice(refused.cause, refused.owner),
    }[refused.code]


def _denied_advice(cause: str, owner: str) -> str:
    """Return the advice for REJECT_DENIED. `owner` is empty for a token, and `cause` if the node sends none."""
    client, token = raftctl("tls client NAME --role ROLE"), raftctl("tls token NAME --role ROLE --file FILE")
    name = owner or "NAME"
    ask = "somebody revoked it on purpose: ask why, and for its replacement, which may have fewer rights"
    renew = advise(f"{ask}; the CA issues a client's", "tls client", name, "--role", "ROLE", "--replace")
    renew += advise("; a node's or a gateway's", "tls renew", name)
    copy = "copy the CA's access.toml to that node"
    other = "a certificate for another name: " + client if owner else "a token for another name: " + token
    by_cause = {
        DENIED_CERTIFICATE: renew,
        DENIED_NAME: "every certificate and token with this name is refused; if you should have access, get " + other,
        DENIED_TOKEN_UNKNOWN: f"if the token is new, {copy}; if somebody removed it, ask why before you get a new one: "
        + token,
        DENIED_TOKEN_ENDED: "get a new token: " + token,
        DENIED_NOT_MEMBER: "add that node first; an ordinary client needs a certificate without hosts: " + client,
    }
    if cause in by_cause:
        return by_cause[cause]
    if owner:
        return renew + "; if the whole name was revoked, use another name: " + client
    return f"{copy}; if the token was revoked, first ask why; if it has expired, get a new one: " + token


def unusable_credentials(reason: str, look: str = CREDENTIALS) -> UsageError:
    """Return the error for unusable credentials of this side. `look`: see `connection_denied()`."""
    return UsageError("the credentials cannot be used", reason, look, code="E_TLS_FILES")
