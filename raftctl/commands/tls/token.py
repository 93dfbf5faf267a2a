"""raftctl tls token: makes a secret for a client without a certificate."""

import secrets
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from typing import Annotated

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import CLUSTER_FILE
from raftctl.commands.tls.issued import (
    DIRECTORY,
    DRY_RUN,
    check_new_client,
    find_pki,
    is_equivalent,
    say_whose,
    say_wider_tokens,
    warn_of_silence,
)
from raftctl.commands.tls.rights import PREFIX, READ, ROLE, WRITE, RightOptions, client_identity
from raftctl.deploy.tls_install import INSTALL, USER, install, installing
from raftctl.deploy.tls_places import find_places, learn_revocations, own_cluster_file
from raftctl.local.atomic_write import destination, is_standard_output
from raftctl.output.report import Report
from raftctl.output.rights import grants, rights_record
from raftctl.pki.rules import CLIENT_DAYS
from raftnode.cli_common.denials import unusable_credentials
from raftnode.client.connections.token_file import TOKEN_FILE, read_token
from raftnode.command_line.command import Arg, Opt
from raftnode.config.access_file import Token, render_token, token_hash
from raftnode.config.paths import exists
from raftnode.config.values import rfc3339
from raftnode.wire.identity import Identity
from raftnode.wire.tls import CredentialsError
lazy from raftctl.pki.directory import Pki


@command("tls token", connects=True)
@installing
def token(
    ctx: CommandContext,
    name: Annotated[str, Arg("NAME", "The program's name, as the nodes' events show it.")],
    *,
    role: Annotated[tuple[str, ...], ROLE] = (),
    read: Annotated[tuple[str, ...], READ] = (),
    write: Annotated[tuple[str, ...], WRITE] = (),
    prefix: Annotated[tuple[str, ...], PREFIX] = (),
    days: Annotated[int, Opt("--days", "How long the token is valid.", "N", bounds=(1, 3650))] = CLIENT_DAYS,
    file: Annotated[str | None, Opt("--file", "The token's new file, or - for standard output.", "FILE")] = None,
    cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml",
    pki: Annotated[str | None, DIRECTORY] = None,
    install_: Annotated[bool, INSTALL] = False,
    user: Annotated[str | None, USER] = None,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Issue a token: a secret for a program that cannot use a certificate.

    The token is written only once, by default to NAME/token in the CA's directory. Its SHA-256 and its permissions are
    added to the CA's access.toml; the token is valid on nodes that have a copy of that file.

    If NAME/token is valid and has the same rights, it is kept. To replace a token, issue a second one with --file; both
    are valid until they expire.

    Example: raftctl tls token ci --write ci/ -f demo/cluster.toml
    """
    authority = find_pki(cluster_file, pki)
    authority.check_exists()
    identity = client_identity(ctx, "", name, RightOptions(role, prefix, read, write))
    silence = learn_revocations(ctx, authority, cluster_file)
    place = file or str(authority.directory / name / TOKEN_FILE)
    with nullcontext() if dry_run else authority.changing():
        kept = _present_token(authority, identity) if file is None else None
        until = kept.until if kept else datetime.now(UTC).replace(microsecond=0) + timedelta(days)
        if kept is None:
            check_new_client(authority, name, needs_directory=file is None)
        if kept is None and not dry_run:
            secret = _new_secret()
            with (
                authority.token_directory(name)
                if file is None
                else destination(ctx.output, file, replace=False) as write_token
            ):
                authority.add_access(render_token(Token(identity, token_hash(secret), until)))
                write_token(f"{secret}\n".encode())
    warn_of_silence(ctx, authority, [name] if kept else [], silence)
    emit = ctx.output.emit_beside if is_standard_output(place) and not dry_run else ctx.output.emit
    record, line = ctx.changed(
        kept is None,
        f"token for {name}: {grants(identity)}" + (f", until {until:%Y-%m-%d}" if until else ""),
        "" if kept else f"would make a token for {name}: {grants(identity)}",
        name=name,
        **rights_record(identity),
        until=until and rfc3339(until.timestamp()),
        file=place,
    )
    emit(Report("tls.token", record, line, names=[name]))
    if dry_run:
        return
    if file is None:
        say_whose(ctx, name, authority.directory / name)
    if install_:
        install(ctx, authority, cluster_file, files=authority.access_file.name)
    else:
        places = find_places(ctx, authority, own_cluster_file(ctx, authority, cluster_file))
        ctx.note("it is valid on the nodes that have the new access.toml:", *places.copy_access(authority))
    say_wider_tokens(ctx, authority, identity)


def _present_token(pki: Pki, identity: Identity) -> Token | None:
    """Return the token in the client's directory, if it is valid and has these rights. Raises CommandError."""
    directory = pki.directory / identity.name
    if not exists(directory / TOKEN_FILE):
        return None
    try:
        sha256 = token_hash(read_token(str(directory), ""))
    except CredentialsError as error:
        raise unusable_credentials(str(error)) from error
    found = next((token for token in pki.valid_tokens if token.sha256 == sha256), None)
    return found if found and is_equivalent(found.identity, identity) else None


def _new_secret() -> str:
    """Return a secret that no program takes for an option, whose error would print it."""
    while (secret := secrets.token_urlsafe(32)).startswith("-"):
        pass
    return secret
