"""Revokes the certificates of a node that leaves a local cluster, and gives the other nodes the new access.toml.

`tls revoke --install` would use ssh for a member that the file lacks, and wait until the nodes notice the file.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raftctl.cli.context import CommandContext
from raftctl.cluster.view import View
from raftctl.local.atomic_write import check_target
from raftctl.local.processes import lock_held
from raftctl.pki import open_pki_beside
from raftctl.pki.rules import check_no_lockout
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, RefusedError
from raftnode.cli_common.text import name_list
from raftnode.config.access_file import ACCESS_FILE, AccessList, render_revoked
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.paths import exists
from raftnode.config.tls_path import tls_dir_of
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.identity import CLIENT, NODE
from raftnode.wire.revocations import subject_of

if TYPE_CHECKING:
    from raftnode.wire.tls import Certificate

RELOAD_S: Final = 2.0


class Revocation:
    """What is left to do for the node `name`. `members` are the nodes that stay. The methods raise CommandError."""

    def __init__(self, file: ClusterFile, name: str, members: Sequence[ClusterNode]) -> None:
        self._name, self._pki = name, open_pki_beside(str(file.path))
        places = {node: tls_dir_of(node.data_path) for node in members}
        self._places = {node: place for node, place in places.items() if exists(place / f"{NODE}.crt")}
        self._is_own = self._pki.exists and self._pki.cluster == file.name

    def _certificates(self) -> list["Certificate"]:
        """Return the certificates of the node and its gateway, unless they have expired without a revocation."""
        pki, gateway = self._pki, self._name + GATEWAY_SUFFIX
        if not self._is_own:
            return []
        holders = [(NODE, self._name)]
        if gateway in pki.gateways or gateway not in pki.current:
            holders.append((CLIENT, gateway))
        issued = (found for found in pki.issued if (found.identity.kind, found.identity.name) in holders)
        return [found for found in issued if pki.is_valid(found) or pki.is_revoked(found)]

    def _installed(self) -> dict[Path, AccessList]:
        return {place / ACCESS_FILE: AccessList.load(place / ACCESS_FILE) for place in self._places.values()}

    def is_needed(self) -> bool:
        """Return whether the CA or a node does not revoke one of the certificates yet."""
        if not (serials := {found.serial for found in self._certificates()}):
            return False
        return any(serials - access.revoked_serials for access in (self._pki.access, *self._installed().values()))

    def check(self) -> None:
        """Raise RefusedError if the CA's access.toml has other changes that the nodes must not get."""
        pki, installed = self._pki, self._installed()
        check_target(str(pki.access_file), replace=True)
        for path, access in installed.items():
            check_target(str(path), replace=True)
            if lost := access.revocations - pki.access.revocations:
                raise RefusedError(
                    f"{path} revokes {name_list(sorted(map(subject_of, lost)))}, and {pki.access_file} does not",
                    "the command copies the second file over the first, which would end these revocations",
                    advise("revoke each in the CA's file too", "tls revoke", subject_of(min(lost)), *pki.option),
                )
        # A member that the others refuse already may have been locked out on purpose.
        in_force = {serial for access in installed.values() for serial in access.revoked_serials}
        used = {node.name: pki.certificates_in(place / f"{NODE}.crt")[0].serial for node, place in self._places.items()}
        check_no_lockout(used, pki.access.revoked_serials - in_force, ("--install", *pki.option))

    def revoke(self) -> None:
        """Revoke the certificates. The gateways use the CA's directory, whose copies of the file are kept current."""
        pki = self._pki
        with pki.changing():
            self.check()
            if serials := [c.serial for c in self._certificates() if c.serial not in pki.access.revoked_serials]:
                pki.add_access("\n".join(render_revoked("serial", serial) for serial in serials))
            for place in self._places.values():
                pki.write(place / ACCESS_FILE, pki.read(pki.access_file))

    def put_in_force(self, ctx: CommandContext, view: View) -> None:
        """Make the running nodes load their files now, and warn of anything that may still accept the certificates."""
        if not self._certificates():
            if self._places:
                what = f"warning: {self._pki.directory} has no certificate of {self._name}, so none was revoked"
                ctx.output.warn(advise(f"{what}; on the machine that has the CA", "tls revoke", self._name))
            return
        if damage := self._pki.damage():
            ctx.output.warn(f"warning: a certificate of {self._name} may not be revoked: {damage.what}: {damage.why}")
        for node in self._places:
            if lock_held(node.data_path):
                _reload(ctx, node)
        served = {node.id for node in self._places}
        if others := [m.name for m in view.members if m.id not in served and m.status is not None and self._places]:
            what = (
                f"warning: {name_list(others)} still accept{'s' * (len(others) == 1)} the certificates of {self._name}"
            )
            ctx.output.warn(f"{what}; copy {self._pki.access_file} beside each node.crt")


def _reload(ctx: CommandContext, node: ClusterNode) -> None:
    # This loads asyncio.
    from raftnode.daemon.reload import request_reload

    try:
        result = request_reload(Path(node.data_path), RELOAD_S)
    except CommandError as error:
        ctx.output.warn(f"warning: {node.name} has not confirmed the new {ACCESS_FILE}: {error.why}")
        return
    if result.changed:
        ctx.note(f"{node.name} has also loaded its changed settings: {', '.join(result.changed)}")
    for failure in result.failures:
        ctx.output.warn(f"warning: {node.name} does not use all its files: {failure}")
