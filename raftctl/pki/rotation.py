"""The steps that replace the authority, in their order. Each may be repeated. They raise CommandError."""

import os

from raftctl.pki import certificates
from raftctl.pki.certificates import Signer
from raftctl.pki.directory import Pki
from raftnode.cli_common.advice import advise, join, raftctl
from raftnode.cli_common.errors import RefusedError, UsageError
from raftnode.wire.tls import CA_FILE


def trust(pki: Pki, *, dry_run: bool) -> bool:
    """Make the authority that will sign next, and trust both. Return whether this changed anything."""
    bundle = pki.read(pki.authorities_file)
    changed = _next_signer(pki) is None
    if changed and len(pki.authorities) > 1:
        raise RefusedError(
            "the last CA rotation is not finished",
            f"{pki.authorities_file} still has the old CA",
            advise("finish it", "tls init --rotate forget", *pki.option),
        )
    if dry_run:
        return changed
    if changed:
        pair = certificates.make_authority(pki.cluster)
        pki.write(pki.next_key_file, pair.key)
        pki.write(pki.authorities_file, bundle.rstrip() + b"\n" + pair.certificate)
    pki.update_copies(pki.authorities_file, CA_FILE)
    return changed


def sign(pki: Pki, *, dry_run: bool) -> bool:
    """Sign with the next authority from now on. Return whether this changed anything."""
    if _next_signer(pki) is None:
        if len(pki.authorities) > 1:
            return False
        raise UsageError(
            "there is no new CA to sign with",
            f"{pki.authorities_file} has one certificate",
            advise("create it first", "tls init --rotate trust", *pki.option),
        )
    if not dry_run:
        os.replace(pki.next_key_file, pki.key_file)
    return True


def forget(pki: Pki, *, dry_run: bool) -> bool:
    """Trust only the authority that signs now. Return whether this changed anything."""
    signer = pki.signer
    if _next_signer(pki) is not None:
        raise RefusedError(
            "the new CA does not sign yet",
            "this step would keep the old CA and discard the new one",
            advise("switch to it", "tls init --rotate sign", *pki.option),
        )
    own = signer.certificate.issuer
    late = [name for name, found in pki.current.items() if found.issuer != own and pki.is_valid(found)]
    if damage := pki.damage():
        raise damage
    if late:
        # `renew --all` would leave out nodes that are not members.
        raise RefusedError(
            "the old CA is still needed",
            f"it signed the certificates of {', '.join(late)}",
            advise("renew them", "tls renew", *late, *pki.option)
            + "; if one of them is gone for good, revoke it instead: "
            + raftctl("tls revoke", late[0] if len(late) == 1 else "NAME", *pki.option),
        )
    if absent := pki.absent_clients([name for name in pki.authority_names if name != own]):
        raise RefusedError(
            "the old CA is still needed",
            f"it signed the certificates of {', '.join(client.name for client in absent)}, which are kept elsewhere",
            "revoke these clients, or issue new certificates: " + join("; ", map(pki.client_command, absent)),
        )
    changed = len(pki.authorities) > 1
    if dry_run:
        return changed
    if changed:
        pki.write(pki.authorities_file, signer.pem)
    pki.update_copies(pki.authorities_file, CA_FILE)
    return changed


def _next_signer(pki: Pki) -> Signer | None:
    """Return the authority that will sign next. Ignore a key without a certificate: a killed command left it."""
    return pki.signer_of(pki.next_key_file, pki.read(pki.authorities_file))
