"""Joins the revocations of a restore, and keeps them from locking out the restored node or the administrator.

After a break-in, an operator revokes a key, and then restores a backup from before. That backup lacks the revocation.
`join_revocations()` decides where a restore looks for it. restore.sh, `recover`, `deploy` and the chart only put their
files in those places.
"""

import os
from collections.abc import Collection
from pathlib import Path

from raftctl.cli.context import CommandContext
from raftctl.local.admin import ADMIN
from raftctl.local.contexts import changing_contexts, config_path
from raftctl.pki import open_pki_beside, pki_beside
from raftctl.pki.admins import admin_name, revoked_admins
from raftctl.pki.rules import CLIENT_DAYS
from raftnode.cli_common.advice import advise, advise_shell
from raftnode.cli_common.errors import CommandError, RefusedError
from raftnode.cli_common.text import quote_path
from raftnode.client.variables import CREDENTIALS, read_path
from raftnode.config.access_file import ACCESS_FILE, AccessList
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.data_files import REVOKED
from raftnode.config.settings import SettingsError
from raftnode.config.tls_path import tls_dir_of
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.inspect import StorageError
from raftnode.storage.revocation_file import read_revocations
from raftnode.wire.counted import counted
from raftnode.wire.files import expand_home
from raftnode.wire.identity import CLIENT, NODE, Identity
from raftnode.wire.revocations import by_name, by_serial
from raftnode.wire.tls import CA_FILE, Credentials, CredentialsError
lazy from raftctl.pki.directory import Pki


def join_revocations(file: ClusterFile, node: ClusterNode, data_dir: str, of_backup: Collection[str]) -> frozenset[str]:
    """Return the revocations that a restored node begins with. Raises RefusedError if a file cannot be read.

    They are the backup's, and those of each revoked.json and access.toml in the data directory, in the directories that
    may have the node's certificate, and in the CA's directory. Tokens and the old members' records are left out.
    """
    revocations = set(of_backup)
    for directory in (Path(data_dir), *_tls_directories(file, node, data_dir), Path(pki_beside(str(file.path)))):
        name = ACCESS_FILE
        try:
            revocations.update(AccessList.load(directory / name).revocations)
            name = REVOKED
            revocations.update(read_revocations(RealFilesystem(), str(directory)).revocations)
        except (SettingsError, StorageError) as error:
            raise RefusedError(
                f"cannot read the revocations in {directory / name}",
                str(error),
                "repair the file, or copy it from another member; if you delete it instead, repeat each revocation "
                "since the backup",
            ) from error
    return frozenset(revocations)


def _tls_directories(file: ClusterFile, node: ClusterNode, data_dir: str) -> list[Path]:
    """Return where a node's TLS files may be: in its data directory, in RAFTCTL_CREDENTIALS, and at the CA."""
    given = read_path(CREDENTIALS)
    return [tls_dir_of(data_dir), *([Path(given)] if given else []), Path(pki_beside(str(file.path)), node.name)]


def check_certificate(file: ClusterFile, node: ClusterNode, data_dir: str, revocations: Collection[str]) -> None:
    """Raise RefusedError if the certificate that a node is about to use is revoked: the first one of its name."""
    directories = _tls_directories(file, node, data_dir)
    for directory in directories:
        if not (serial := _serial_in(directory, node)):
            continue
        if by_serial(serial) not in revocations:
            return
        raise RefusedError(
            f"the certificate of {node.name} in {directory} is revoked",
            "the other nodes would refuse it",
            _renewal_advice(file, directories[-1], directory) + "; then repeat this command",
        )


def _renewal_advice(file: ClusterFile, issued: Path, used: Path) -> str:
    if not os.path.exists(issued.with_name(CA_FILE)):
        renew = advise("renew it on the machine that has the CA", "tls renew", issued.name)
        return renew + f"; copy the files of its pki/{issued.name} into {used}"
    renew = advise("renew it", "tls renew", issued.name, "-f", file.path)
    if used.resolve() == issued.resolve():
        return renew
    return renew + advise_shell("; install it", f"cp {quote_path(issued)}/* {quote_path(used)}")


def _serial_in(directory: Path, node: ClusterNode) -> str:
    """Return the serial number of a node's certificate; "" if the directory has none that the node could use."""
    try:
        found = Credentials(directory).certificate
    except CredentialsError:
        return ""
    return found.serial if (found.identity.kind, found.identity.name) == (NODE, node.name) else ""


def update_authority(ctx: CommandContext, file: ClusterFile, revocations: Collection[str], *, dry_run: bool) -> None:
    """Add the revocations to the CA's directory beside a cluster file, and replace an admin that they revoke.

    A failure is only a warning, because the restored nodes have the revocations anyway.
    """
    pki = open_pki_beside(str(file.path))
    try:
        if os.path.exists(pki.authorities_file):
            _add_revocations(ctx, pki, revocations, dry_run=dry_run)
            _replace_admin(ctx, pki, revocations, dry_run=dry_run)
        elif by_name(ADMIN) in revocations:
            reason = f"warning: the name {ADMIN} is revoked; unless you have another admin, issue one at the CA"
            ctx.output.warn(advise(reason, "tls client", admin_name(pki, revocations), "--role", "admin"))
    except CommandError as error:
        ctx.output.warn(f"warning: {pki.directory} lacks revocations of this restore: {error.what}: {error.why}")


def _add_revocations(ctx: CommandContext, pki: Pki, revocations: Collection[str], *, dry_run: bool) -> None:
    missing = set(revocations) - pki.access.revocations
    gateways = pki.gateways
    for name, found in pki.current.items():
        if found.identity.kind != NODE and name not in gateways:
            continue
        # This may be a drill, and production may still use the certificate.
        missing -= {by_serial(found.serial), by_name(name)}
        if by_serial(found.serial) in revocations and not pki.is_revoked(found):
            reason = f"warning: the certificate in {pki.directory / name} is revoked; before you use it"
            ctx.output.warn(advise(reason, "tls renew", name, *pki.option))
    if missing and not dry_run:
        pki.add_revocations(missing)
    if missing:
        verb = "would add" if dry_run else "added"
        ctx.note(f"{verb} {counted(len(missing), 'revocation')} to {pki.access_file}")


def _replace_admin(ctx: CommandContext, pki: Pki, revocations: Collection[str], *, dry_run: bool) -> None:
    name = admin_name(pki, revocations)
    if name == ADMIN:
        return
    directory = pki.directory / name
    if name in pki.current:
        ctx.output.warn(f"{ADMIN} is revoked, so use --credentials {quote_path(directory)}")
    elif not pki.can_sign:
        reason = f"warning: {ADMIN} is revoked; unless you have another admin, issue one where the CA's key is"
        ctx.output.warn(advise(reason, "tls client", name, "--role", "admin", *pki.option))
        return
    elif dry_run:
        ctx.output.warn(f"{ADMIN} is revoked, so {name} would be issued")
    else:
        with pki.changing():
            pki.issue(Identity(pki.cluster, CLIENT, name, ("admin",)), CLIENT_DAYS, pki.signer)
        ctx.output.warn(f"{ADMIN} is revoked, so {name} was issued: use --credentials {quote_path(directory)}")
    former = revoked_admins(pki)
    with changing_contexts(config_path(), dry_run=dry_run) as contexts:
        for label, context in contexts.saved.items():
            if context.credentials and Path(expand_home(context.credentials)).resolve() in former:
                contexts.saved[label] = context._replace(credentials=os.path.abspath(directory))
