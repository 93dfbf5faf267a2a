"""The options of `tls client` and `tls token` that give a client its rights."""

import os
from typing import Final, NamedTuple

from raftctl.cli.context import CommandContext
from raftctl.output.text import escape_key
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import quote
from raftnode.command_line.command import Opt
from raftnode.wire.address import parse_node_name
from raftnode.wire.identity import CLIENT, ROLES, Identity, Right, check_prefixes
from raftnode.wire.rights import KEY_ROLES, other_roles, with_keys
lazy from raftctl.pki.directory import Pki

ROLE: Final = Opt("--role", "The role to grant; may be repeated.", "ROLE", choices=tuple(ROLES))
READ: Final = Opt("--read", "Allow reading the keys that begin with PREFIX. May be repeated.", "PREFIX")
WRITE: Final = Opt("--write", "Allow reading and writing those keys. May be repeated.", "PREFIX")
PREFIX: Final = Opt("--prefix", "Limit the role reader or writer to those keys. May be repeated.", "PREFIX")


class RightOptions(NamedTuple):
    """The values of the four options."""

    role: tuple[str, ...]
    prefix: tuple[str, ...]
    read: tuple[str, ...]
    write: tuple[str, ...]

    @property
    def prefixes(self) -> list[tuple[str, str]]:
        """Each prefix, after its option."""
        given = {"--prefix": self.prefix, "--read": self.read, "--write": self.write}
        return [(option, value) for option, values in given.items() for value in values]


def client_identity(ctx: CommandContext, cluster: str, name: str, options: RightOptions) -> Identity:
    """Return a client's identity. Raises UsageError if it is invalid, or has more rights than the options suggest."""
    if not (options.role or options.read or options.write):
        raise UsageError(
            f"{name} needs a role or a prefix",
            "a client without them has no permissions",
            f"give --read PREFIX, --write PREFIX, or --role with one of {', '.join(ROLES)}",
        )
    for option, value in options.prefixes:
        if not value:
            advice = "give a prefix; for all keys, give only --role reader or --role writer"
            raise UsageError(f"{option} is empty", "a shell variable may be unset", advice)
    prefixes, read, write = (tuple(map(os.fsencode, each)) for each in (options.prefix, options.read, options.write))
    try:
        parse_node_name(name)
        check_prefixes(prefixes + read + write)
    except ValueError as error:
        raise UsageError(
            f"{name!r} is not a valid client", f"it {error}", "correct the name or the prefixes"
        ) from error
    by_roles = Identity(cluster, CLIENT, name, tuple(dict.fromkeys(options.role)), prefixes)
    _check_limits(by_roles, options)
    if prefixes and set(KEY_ROLES) <= set(options.role):
        raise _both_roles(ctx, name, options)
    for option, value in options.prefixes:
        _say_if_literal(ctx, option, value)
    return with_keys(by_roles, read, write) if read or write else by_roles


def with_present_rights(pki: Pki, identity: Identity) -> Identity:
    """Return a client that also has the rights of its present certificate. Raises UsageError if they do not combine."""
    found = pki.current.get(identity.name)
    if found is None or pki.is_revoked(found):
        return identity
    present = found.identity
    roles = tuple(dict.fromkeys((*other_roles(present), *other_roles(identity))))
    read, write = present.readable + identity.readable, present.writable + identity.writable
    both = with_keys(Identity(identity.cluster, CLIENT, identity.name, roles), read, write)
    if both.prefixes and Right.DUMP in both.rights:
        raise UsageError(
            f"{identity.name} cannot have both the role backup and prefixes",
            "with that role it may read the log, which has every key",
            "give the new rights to a client with another name",
        )
    return both


def _check_limits(by_roles: Identity, options: RightOptions) -> None:
    """Raise UsageError for an option that seems to limit a client, but does not."""
    name, roles = by_roles.name, by_roles.roles
    given = options.prefixes[0][0] if options.prefixes else ""
    if given and Right.DUMP in by_roles.rights:
        role = "admin" if "admin" in roles else "backup"
        raise UsageError(
            f"{given} does not limit {name}",
            f"with the role {role} it may read the log, which has every key",
            f"leave out {given}, or the role {role}",
        )
    if options.prefix and not by_roles.readable:
        raise UsageError(
            f"--prefix does not limit {name}",
            "without the role reader or writer, it may read and write no keys",
            "leave out --prefix, or give --read or --write in its place",
        )
    if options.prefix:
        return
    if given and "writer" in roles:
        why = "with the role writer it may read and write all keys"
        raise UsageError(f"{given} does not limit {name}", why, "leave out --role writer: --write needs no role")
    if options.read and "reader" in roles:
        why = "with the role reader it may read all keys"
        raise UsageError(f"--read does not limit {name}", why, "leave out --role reader: --read needs no role")


def _both_roles(ctx: CommandContext, name: str, options: RightOptions) -> UsageError:
    """Return the refusal of reader together with writer. Its example grants no more than these options did."""
    key_roles = [role for role in options.role if role in KEY_ROLES]
    if len(key_roles) != len(options.prefix):
        key_roles = ["writer"] * len(options.prefix)
    pairs = list(zip(key_roles, options.prefix, strict=True))
    line = ctx.command_line(
        role=tuple(role for role in options.role if role not in KEY_ROLES),
        prefix=(),
        read=(*options.read, *(prefix for role, prefix in pairs if role == "reader")),
        write=(*options.write, *(prefix for role, prefix in pairs if role == "writer")),
    )
    return UsageError(
        "--prefix cannot be given with both reader and writer",
        f"every role applies to every prefix, so {name} could write all of them",
        "give --read for each prefix that it only reads, and --write for the others, for example: " + line,
    )


def _say_if_literal(ctx: CommandContext, option: str, prefix: str) -> None:
    """Warn if a prefix looks like a pattern, because it is taken literally."""
    meant = prefix.rstrip("*")
    if meant == prefix:
        return
    if meant:
        wanted = f"for all keys that begin with {escape_key(os.fsencode(meant))}: {option} {quote(meant)}"
    else:
        wanted = f"for all keys: leave {option} out, and give the role reader or writer"
    ctx.note(f"warning: {option} {quote(prefix)} allows only keys that have the * too; {wanted}")
