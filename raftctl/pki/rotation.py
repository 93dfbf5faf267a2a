"""The steps that replace the authority, in their order. Each may be repeated. They raise CommandError."""

import os
from pathlib import Path

from raftctl.pki import certificates
from raftctl.pki.directory import Pki
from raftnode.cli_common.advice import advise, join, raftctl
from raftnode.cli_common.errors import RefusedError, UsageError
from raftnode.wire import pem
from raftnode.wire.tls import CA_FILE


def trust(pki: Pki, *, dry_run: bool) -> bool:
    """Make the authority that will sign next, and trust both. Return whether this changed anything."""
    bundle = pki.read(pki.authorities_file)
    changed = len(pki.authorities) == 1
    has_next_key = _is_newest_key(pki, pki.next_key_file)
    if not changed and not has_next_key:
        raise RefusedError(
            "the last CA rotation is not finished",
            f"{pki.authorities_file} still has the old CA",
            advise("finish it", "tls init --rotate forget", *pki.option),
        )
    if dry_run:
        return changed
    if changed:
        if has_next_key:
            # A colleague has finished the last rotation, so this is the key of the present CA.
            os.replace(pki.next_key_file, pki.key_file)
        pair = certificates.make_authority(pki.cluster)
        pki.write(pki.next_key_file, pair.key)
        pki.write(pki.authorities_file, bundle.rstrip() + b"\n" + pair.certificate)
    pki.update_copies(pki.authorities_file, CA_FILE)
    return changed


def sign(pki: Pki, *, dry_run: bool) -> bool:
    """Sign with the next authority from now on. Return whether this changed anything."""
    is_rotating = len(pki.authorities) > 1
    if not _is_newest_key(pki, pki.next_key_file):
        if is_rotating:
            _check_new_ca_signs(pki)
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
    if _is_newest_key(pki, pki.next_key_file):
        raise RefusedError(
            "the new CA does not sign yet",
            "this step would keep the old CA and discard the new one",
            advise("switch to it", "tls init --rotate sign", *pki.option),
        )
    _check_new_ca_signs(pki)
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


def _is_newest_key(pki: Pki, key_file: Path) -> bool:
    """Return whether a file has the key of the newest authority, which is the last one in ca.crt.

    A killed command may have left a key without a certificate, and a pull the key of an earlier authority.
    """
    newest = pem.certificates(pki.read(pki.authorities_file).decode("ascii", "replace"))[-1]
    return pki.signer_of(key_file, newest.encode()) is not None


def _check_new_ca_signs(pki: Pki) -> None:
    """Raise UsageError unless ca.key is the newest authority's. Git brings a colleague's ca.crt, but no key."""
    if not _is_newest_key(pki, pki.key_file):
        raise UsageError(
            f"the key of the new CA is not in {pki.directory}",
            f"neither {pki.next_key_file.name} nor {pki.key_file.name} belongs to {pki.authority_names[-1]}, the last "
            f"certificate in {pki.authorities_file.name}",
            f"copy {pki.next_key_file.name} from the directory that began the rotation, or its {pki.key_file.name} if "
            f"it signs already, to {pki.next_key_file}; if no copy is left, see ROTATE THE CA in raft-operations(7); "
            + advise("then", "tls init --rotate sign", *pki.option),
            code="E_TLS_FILES",
        )
