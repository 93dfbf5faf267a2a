"""A cluster's pki directory: its authority, and everything that it has issued.

    ca.crt          the trusted authorities: one, or two while the authority is being replaced
    ca.key          the key that signs; it stays on this machine
    next.key        the key that will sign next, while the authority is being replaced
    access.toml     tokens and revocations
    issued/         every certificate that was issued, by its serial number
    NAME/           what a node or client needs: ca.crt, and node.crt and node.key, client.crt and client.key, or token;
                    a node's or a gateway's also has a copy of access.toml

Each file, and each NAME as a whole, is either complete or missing. This module loads `cryptography`, which most
commands do not need, so load it with `open_pki()`.
"""

import os
import re
import time
import tomllib
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path
from typing import Final

from raftctl.local.atomic_write import Write, locked, whole_directory, whole_file
from raftctl.pki import certificates
from raftctl.pki.certificates import Signer
from raftnode.cli_common.advice import advise, raftctl
from raftnode.cli_common.errors import CommandError, ConditionFalse, RefusedError, UsageError, permission_denied
from raftnode.client.connections.token_file import TOKEN_FILE
from raftnode.config import paths
from raftnode.config.access_file import ACCESS_FILE, AccessList, Token, render_revocations
from raftnode.storage.directory import pass_to_owner
from raftnode.wire.files import decode_text, open_regular, read_limited
from raftnode.wire.gateway import GATEWAY_SUFFIX, gateway_identity
from raftnode.wire.identity import CLIENT, NODE, Caller, Identity
from raftnode.wire.revocations import by_name
from raftnode.wire.rights import options_for
from raftnode.wire.tls import CA_FILE, Certificate, Credentials, CredentialsError, TlsError

KEY_FILE: Final = "ca.key"
NEXT_KEY_FILE: Final = "next.key"
ISSUED: Final = "issued"

_ACCESS_HEAD: Final = (
    "# Tokens and revocations. A token is valid on the nodes and gateways that have a copy of this file.\n"
)
_ONLY_CERTIFICATES: Final = re.compile(
    rb"(?:\s*-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----)+\s*"
)


class Pki:
    """The pki directory of one cluster. Its methods raise CommandError."""

    def __init__(self, directory: str, lost_authorities: Callable[[], Collection[str]] = tuple) -> None:
        self.directory = Path(directory)
        self.authorities_file = self.directory / CA_FILE
        self.key_file = self.directory / KEY_FILE
        self.next_key_file = self.directory / NEXT_KEY_FILE
        self.access_file = self.directory / ACCESS_FILE
        self.option = ("--pki", self.directory)
        """The option that names this directory in a command."""
        self._lost_authorities = lost_authorities
        """Returns the names of the CAs whose keys are lost. A deployment records them, and may add one at any time."""
        self._damaged: dict[Path, TlsError | UsageError] = {}
        """The files of certificates that could not be read, and why."""
        self._shared: set[str] = set()
        """The revocations that the nodes have reported."""

    @property
    def exists(self) -> bool:
        """Whether the authority was made."""
        return paths.exists(self.authorities_file)

    @cached_property
    def cluster(self) -> str:
        """The name of its cluster."""
        name = certificates.cluster_of(self.read(self.authorities_file))
        if not name:
            raise _unusable(self.authorities_file, "its subject has no organization, which must be the cluster's name")
        return name

    @property
    def signer(self) -> Signer:
        """The authority that signs."""
        bundle, key = self.read(self.authorities_file), self.read(self.key_file)
        try:
            signer = certificates.Signer(bundle, key)
        except (ValueError, TypeError) as error:
            unusable = _unusable(self.key_file, str(error))
            if self.signer_of(self.next_key_file, bundle) is not None:
                # A colleague has finished the rotation that began here.
                use = f"{self.next_key_file.name} has the key of a trusted CA; use it"
                unusable.next_step = advise(use, "tls init --rotate sign", *self.option)
            raise unusable from error
        if self._is_lost(signer):
            raise UsageError(
                f"cannot use {self.key_file}",
                f"a copy of this key is lost, so {signer.certificate.issuer} must not sign any more",
                "copy the new CA's key there, or run this where that key is",
                code="E_TLS_FILES",
            )
        if signer.certificate.not_after <= time.time():
            raise RefusedError(
                f"the CA in {self.directory} has expired",
                "nodes refuse the certificates that it signs",
                advise("rotate it while the nodes still accept each other", "tls init --rotate trust", *self.option),
                code="E_TLS_EXPIRED",
            )
        return signer

    @property
    def authorities(self) -> list[Certificate]:
        """The authorities that are trusted."""
        return self.certificates_in(self.authorities_file)

    @property
    def authority_names(self) -> list[str]:
        """The issuers whose certificates are trusted."""
        return certificates.subjects_of(self.read(self.authorities_file))

    def signer_of(self, key_file: Path, authorities: bytes) -> Signer | None:
        """Return the signer with this key; None if the key is missing, or belongs to none of the authorities."""
        if not paths.exists(key_file):
            return None
        try:
            return certificates.Signer(authorities, self.read(key_file))
        except ValueError:
            return None
        except TypeError as error:
            # The key has a passphrase.
            raise _unusable(key_file, str(error)) from error

    def public_texts(self) -> tuple[str, str, dict[str, str]]:
        """Return ca.crt, access.toml, and the issued certificates by serial number. None of them has a secret."""

        def text(path: Path) -> str:
            return self.read(path).decode(errors="replace") if paths.exists(path) else ""

        issued = {found.serial: text(self.record_of(found.serial)) for found in self.issued}
        return text(self.authorities_file), text(self.access_file), issued

    def record_of(self, serial: str) -> Path:
        return self.directory / ISSUED / f"{serial}.crt"

    @property
    def issued(self) -> list[Certificate]:
        """Every certificate that was issued, including replaced ones; the newest last."""
        record = self.directory / ISSUED
        names = os.listdir(record) if paths.is_directory(record) else []
        files = [record / name for name in names if name.endswith(".crt") and not paths.is_hidden(name)]
        found = [certificate for file in files for certificate in self._owned_in(file)]
        return sorted(found, key=lambda c: (c.not_before, c.serial))

    @property
    def current(self) -> dict[str, Certificate]:
        """The certificate that each NAME has now."""
        found = {}
        for path in self._holders_files(f"{NODE}.crt", f"{CLIENT}.crt"):
            for certificate in self._owned_in(path)[:1]:
                # Skip leftovers of a crash, which have another name.
                if certificate.identity.name == path.parent.name:
                    found[path.parent.name] = certificate
        return found

    @property
    def credentials(self) -> list[Caller]:
        """Every certificate and token. A current certificate may come from another program, and have no record."""
        found = {each.serial: each for each in (*self.issued, *self.current.values())}
        return [
            *(Caller(each.identity, serial=each.serial, until=each.not_after) for each in found.values()),
            *(Caller(token.identity, "token", token.serial, token.ends_at) for token in self.access.tokens),
        ]

    @property
    def valid_tokens(self) -> list[Token]:
        """The tokens that have neither expired nor been revoked."""
        live = (token for token in self.access.tokens if token.ends_at is None or token.ends_at > time.time())
        return [token for token in live if not self.revokes(Caller(token.identity, serial=token.serial))]

    def _holders_files(self, *names: str) -> Iterator[Path]:
        """Give the files with these names in the directory of each NAME.

        If a directory may not be entered, give the files that it should have. Using them reports the denial.
        """
        for holder in sorted(os.listdir(self.directory)) if paths.is_directory(self.directory) else ():
            files = [self.directory / holder / name for name in names]
            try:
                found = list(filter(paths.exists, files))
            except PermissionError:
                # Other directories, such as lost+found, do not matter.
                kinds = {c.identity.kind for c in self.issued if c.identity.name == holder}
                found = [file for file in files if file.stem in kinds or (kinds and file.name == CA_FILE)]
            yield from found

    def damage(self, *names: str) -> CommandError | None:
        """Return the error for damaged certificates, which `issued` and `current` leave out; None if there are none.

        `names`: look only at the certificates of these holders.
        """
        found = {path: why for path, why in self._damaged.items() if not names or path.parent.name in names}
        if not found:
            return None
        path, first = next(iter(found.items()))
        if isinstance(first, UsageError) and permission_denied(first):
            return first
        advice = f"restore it, or move {path.parent} out of {self.directory}, then: "
        if path.parent.name == ISSUED:
            advice = advise("restore it; its name is the serial number", "tls revoke", path.stem, *self.option)
        elif path.stem == CLIENT:
            advice += raftctl("tls client", path.parent.name, "--role", "ROLE", *self.option)
        else:
            advice += raftctl("tls node", path.parent.name, *self.option)
        reasons = "; ".join(dict.fromkeys(e.reason if isinstance(e, TlsError) else e.why for e in found.values()))
        return ConditionFalse(f"cannot use {', '.join(map(str, found))}", reasons, advice, code="E_DAMAGED")

    @cached_property
    def access(self) -> AccessList:
        """The tokens and revocations."""
        return AccessList.load(self.access_file)

    def hosts_of(self, name: str) -> list[str]:
        """Return the hosts in the current certificate of NAME."""
        found = self.current.get(name)
        return certificates.hosts_of(self.read(self.directory / name / f"{found.identity.kind}.crt")) if found else []

    @property
    def gateways(self) -> dict[str, Certificate]:
        """The current certificates of gateways. Unlike another client with such a name, a gateway has hosts."""
        return {
            name: found
            for name, found in self.current.items()
            if found.identity.kind == CLIENT and name.endswith(GATEWAY_SUFFIX) and self.hosts_of(name)
        }

    def absent_clients(self, issuers: Collection[str]) -> list[Identity]:
        """Return the clients without a directory here whose valid certificates are all from these issuers.

        A certificate of a forgotten CA does not count.
        """
        trusted = self.authority_names
        clients = [found for found in self.issued if found.identity.kind == CLIENT]
        valid = [found for found in clients if found.issuer in trusted and self.is_valid(found)]
        served = {*self.current, *(found.identity.name for found in valid if found.issuer not in issuers)}
        return list({c.identity.name: c.identity for c in valid if c.identity.name not in served}.values())

    def client_command(self, client: Identity) -> str:
        """Return the command that issues a certificate with a client's name and rights."""
        node = client.name.removesuffix(GATEWAY_SUFFIX)
        if client == gateway_identity(self.cluster, node):
            return raftctl("tls gateway", node, *self.option)
        return raftctl("tls client", client.name, *options_for(client), *self.option)

    def files_of(self, name: str) -> dict[str, Path]:
        """Return the files for the machine of a node or gateway. Its copies of the common ones may be out of date."""
        visible = (path for path in (self.directory / name).iterdir() if not paths.is_hidden(path.name))
        own = [path for path in visible if path.suffix in (".crt", ".key")]
        common = [self.authorities_file, *([self.access_file] if self.access.digest else [])]
        return {path.name: path for path in (*own, *common) if path.name not in (KEY_FILE, NEXT_KEY_FILE)}

    def is_valid(self, certificate: Certificate) -> bool:
        """Return whether a certificate has neither expired nor been revoked."""
        return certificate.not_after > time.time() and not self.is_revoked(certificate)

    def is_usable(self, certificate: Certificate) -> bool:
        """Return whether a certificate is valid, and its CA is not forgotten."""
        return self.is_valid(certificate) and not self.has_forgotten_ca(certificate)

    def has_forgotten_ca(self, certificate: Certificate) -> bool:
        """Return whether ca.crt no longer has a certificate's CA. A pull leaves such certificates after a rotation.

        A certificate from another program does not count, because it may come from an intermediate CA.
        """
        return paths.exists(self.record_of(certificate.serial)) and certificate.issuer not in self.authority_names

    def is_revoked(self, certificate: Certificate) -> bool:
        """Return whether a certificate or its owner is revoked."""
        return self.revokes(Caller(certificate.identity, serial=certificate.serial))

    def revokes(self, caller: Caller) -> bool:
        """Return whether a caller is revoked, in access.toml or by what `learn()` was given."""
        return self.access.is_revoked(caller, self._shared)

    def revokes_name(self, name: str) -> bool:
        """Return the same for every client with this name."""
        return by_name(name) in self._shared or self.access.names(name)

    def learn(self, revocations: Iterable[str]) -> None:
        """Respect the nodes' revocations too. They are not saved, because the nodes may be those of a drill."""
        self._shared.update(revocations)

    @property
    def admins(self) -> list[str]:
        """The clients whose certificates are usable and have the role admin, beginning with the usual name."""
        names = [
            name for name, found in self.current.items() if "admin" in found.identity.roles and self.is_usable(found)
        ]
        return sorted(names, key=lambda name: (name != "admin", name))

    @contextmanager
    def changing(self) -> Iterator[None]:
        """Lock the directory against other commands during the block, and create it if it is missing.

        At its end, every node and gateway gets the present access.toml, even if it was edited by hand.
        """
        try:
            self.directory.mkdir(0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise _unusable(self.directory, error.strerror or str(error)) from error
        with locked(str(self.authorities_file)):
            # Another command may have changed the file since it was read.
            self.__dict__.pop("access", None)
            yield
            if self.access.digest:
                self.update_copies(self.access_file, f"{NODE}.crt", self.gateways)

    def check_can_create(self) -> None:
        """Raise RefusedError if a new CA would replace a key, which may be the only copy of an earlier CA's."""
        if os.path.lexists(self.key_file):
            raise RefusedError(
                f"{self.directory} has a {KEY_FILE}, but no {CA_FILE}",
                "a new CA would replace that key",
                f"to keep that CA, copy its {CA_FILE} there from any client or node; for a new CA, move the key away",
                code="E_EXISTS",
            )

    def create(self, cluster: str) -> None:
        """Make the authority. The key is written first, so that a ca.crt can always be used."""
        self.check_can_create()
        pair = certificates.make_authority(cluster)
        self.write(self.key_file, pair.key)
        self.write(self.authorities_file, pair.certificate, replace=False)

    def replace_lost_key(self) -> None:
        """Sign with a new authority, which is trusted beside the old ones, as after the second step of a rotation."""
        pair = certificates.make_authority(self.cluster)
        self.write(self.key_file, pair.key)
        self.write(self.authorities_file, self.read(self.authorities_file).rstrip() + b"\n" + pair.certificate)

    def issue(self, identity: Identity, days: int, signer: Signer, *hosts: str) -> Certificate:
        """Issue a certificate, with a new key, and put it into the directory NAME, replacing its files."""
        try:
            return self.store(identity, *signer.issue(identity, days, *hosts))
        except ValueError as error:
            raise UsageError(
                f"cannot issue a certificate for {identity}", str(error), "give fewer or shorter prefixes"
            ) from error

    def store(self, identity: Identity, pem: bytes, key: bytes) -> Certificate:
        """Make a certificate the current one of NAME. Raises ValueError if it does not work with this CA."""
        target = self.directory / identity.name
        with whole_directory(str(target), replace=True) as part:
            self.write(Path(part, CA_FILE), self.read(self.authorities_file))
            self.write(Path(part, f"{identity.kind}.crt"), pem)
            self.write(Path(part, f"{identity.kind}.key"), key)
            if (identity.kind == NODE or certificates.hosts_of(pem)) and self.access.digest:
                # A node without this file would refuse the tokens that the others accept.
                self.write(Path(part, ACCESS_FILE), self.read(self.access_file))
            try:
                # Test the certificate with a handshake before anybody gets it.
                certificate = Credentials(part).certificate
            except CredentialsError as error:
                raise ValueError(str(error).replace(part, str(target))) from error
            # Write the record first. Without it, the certificate could not be revoked by its owner's name.
            self.add_issued(certificate.serial, pem)
        return certificate

    def add_issued(self, serial: str, pem: bytes) -> None:
        """Record that a certificate was issued."""
        (self.directory / ISSUED).mkdir(0o700, exist_ok=True)
        self.write(self.record_of(serial), pem)

    def install(self, name: str, target: Path) -> None:
        """Copy the files of the node NAME into `target` in its data directory. The certificate is written last.

        A killed command leaves its temporary file in `target`. Anywhere else, the directory could not be formatted.
        """
        target.mkdir(0o700, exist_ok=True)
        pass_to_owner(str(target))
        for path in sorted(self.files_of(name).values(), key=lambda path: path.name == f"{NODE}.crt"):
            self.write(target / path.name, self.read(path))

    def check_name(self, name: str) -> None:
        """Raise RefusedError if the directory NAME cannot be made."""
        path = self.directory / name
        if damage := self.damage(name):
            raise damage
        if paths.exists(path) or name in (NEXT_KEY_FILE, ACCESS_FILE, ISSUED):
            why = "it has a token, which may be revoked or have other rights" if paths.exists(path / TOKEN_FILE) else ""
            raise RefusedError(
                f"{path} exists already",
                why or "existing files are not overwritten",
                "give another name, or move it away",
                code="E_EXISTS",
            )
        self.check_case(name)

    def check_case(self, name: str) -> None:
        """Raise RefusedError if a new name differs from another one only in case."""
        alike = {each.identity.name for each in self.credentials if by_name(each.identity.name) == by_name(name)}
        if alike and name not in alike:
            raise RefusedError(
                f"{name} differs from {min(alike)} only in case",
                "a revocation of one name would also end the other",
                f"give another name, or write {min(alike)}",
                code="E_EXISTS",
            )

    def add_access(self, section: str) -> None:
        """Add a section to access.toml. Its existing text is kept."""
        try:
            before = decode_text(self.read(self.access_file)) if paths.exists(self.access_file) else _ACCESS_HEAD
            text = f"{before.rstrip()}\n\n{section}"
            tomllib.loads(text)
        except ValueError as error:
            raise _unusable(self.access_file, f"nothing can be added at its end: {error}") from error
        self.write(self.access_file, text.encode())
        self.__dict__.pop("access", None)

    def add_revocations(self, revocations: Iterable[str]) -> None:
        """Add those to access.toml that it lacks, and remove nothing. This takes the lock of `changing()`."""
        if wanted := set(revocations) - self.access.revocations:
            with self.changing():
                if missing := wanted - self.access.revocations:
                    self.add_access(render_revocations(missing))

    @contextmanager
    def token_directory(self, name: str) -> Iterator[Write]:
        """Make the directory NAME for a client without a certificate. Yield a function that writes its token."""
        with whole_directory(str(self.directory / name)) as part:
            self.write(Path(part, CA_FILE), self.read(self.authorities_file))
            with whole_file(str(Path(part, TOKEN_FILE))) as write:
                yield write

    def update_copies(self, file: Path, marker: str, also: Iterable[str] = ()) -> None:
        """Update each holder's copy of a file. A failure does not stop the others.

        The holders are the subdirectories that contain a file named `marker`, and those in `also`.
        """
        data = self.read(file)
        failures: list[CommandError] = []
        for name in (*(path.parent.name for path in self._holders_files(marker)), *also):
            target = self.directory / name / file.name
            try:
                if not os.path.exists(target) or self.read(target) != data:
                    self.write(target, data)
            except CommandError as error:
                failures.append(error)
        if failures:
            raise failures[0]

    @property
    def can_sign(self) -> bool:
        """Whether the directory has the key of a trusted CA that is not lost."""
        return self.has_key_for(self.read(self.authorities_file))

    def has_key_for(self, authorities: bytes) -> bool:
        """Return whether ca.key belongs to one of these CAs, and is not lost."""
        signer = self.signer_of(self.key_file, authorities)
        return signer is not None and not self._is_lost(signer)

    def _is_lost(self, signer: Signer) -> bool:
        """Return whether a CA must not sign any more, because a copy of its key is lost."""
        return signer.certificate.issuer in self._lost_authorities()

    def check_can_sign(self) -> None:
        """Raise CommandError if no certificate could be issued."""
        _ = self.signer

    def check_exists(self) -> None:
        """Raise UsageError if the authority was not made."""
        self.read(self.authorities_file)

    def _owned_in(self, path: Path) -> list[Certificate]:
        """Return the certificates in a holder's file, which must have the holder's name; none if it is damaged."""
        try:
            found = [certificate for certificate in self.certificates_in(path) if certificate.identity.name]
        except (TlsError, UsageError) as error:
            # A damaged file must not stop work on the others.
            self._damaged[path] = error
            return []
        self._damaged.pop(path, None)
        return found

    def certificates_in(self, path: Path) -> list[Certificate]:
        """Return the certificates in a file, which has at least one."""
        try:
            return certificates.read_certificates(self.read(path))
        except ValueError as error:
            raise _unusable(path, "it contains no complete certificate") from error

    def read(self, path: Path) -> bytes:
        """Return the content of a file in the directory."""
        try:
            with open(path, "rb", opener=open_regular) as file:
                return read_limited(file)
        except FileNotFoundError as error:
            if path == self.authorities_file:
                raise UsageError(
                    f"there is no CA in {self.directory}",
                    f"{path} does not exist",
                    "name its directory with --pki DIR, or its cluster with -f DIR/cluster.toml; if the cluster has no "
                    "CA yet: " + raftctl("tls init -f cluster.toml"),
                    code="E_TLS_FILES",
                ) from error
            raise _unusable(
                path, "it does not exist; issue certificates on the machine that has the CA's key"
            ) from error
        except OSError as error:
            raise _unusable(path, error.strerror or str(error)) from error
        except ValueError as error:
            raise _unusable(path, f"it {error}") from error

    @staticmethod
    def write(path: Path, data: bytes, *, replace: bool = True) -> None:
        """Write a whole file that only its owner can read, except for ca.crt.

        Everyone may read ca.crt, because programs such as Prometheus run as other users. It stays private if it
        contains anything besides certificates, because that could be a key.
        """
        is_public = path.name == CA_FILE and _ONLY_CERTIFICATES.fullmatch(data)
        with whole_file(str(path), replace=replace, exact_mode=0o644 if is_public else None, shared=True) as write:
            write(data)


def _unusable(path: Path, reason: str) -> UsageError:
    return UsageError(
        f"cannot use {path}",
        reason,
        "put the right file there, or name another directory with --pki",
        code="E_TLS_FILES",
    )
