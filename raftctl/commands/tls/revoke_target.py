"""Finds the cluster and the credentials for `tls revoke`, and checks them before anything is sent.

A revocation cannot be undone, and a drill may have production's name and CA. So the nodes that answer must match
everything that the command was given: the CA, the cluster file, and the record of a deployment.
"""

import os
from collections.abc import Iterator, Set
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.cli.context import CommandContext
from raftctl.cli.named_file import check_answering_cluster, open_cluster_file
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import ROUND_S, fetch_view
from raftctl.cluster.gateways import gateway_address
from raftctl.cluster.revocations import ASK_S, IsStopped
from raftctl.cluster.view import Member, View
from raftctl.commands.tls.issued import find_pki
from raftctl.deploy.state import CLUSTER_FILE, load_state
from raftctl.deploy.tls_places import (
    deployed_file,
    find_cluster_file,
    forward_endpoints,
    node_credentials,
    own_caller,
)
from raftctl.local.cluster_files import cluster_id_here
from raftctl.local.contexts import share_address
from raftctl.local.deployment import with_deployed_id
from raftctl.pki import pki_beside
from raftctl.pki.admins import admin_name
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import RefusedError, Unreachable, UsageError
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.client.errors import ConnectionDenied
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.paths import exists
from raftnode.wire.address import parse_address
from raftnode.wire.client import GetCaller, GetStatus
from raftnode.wire.hello import REJECT_TLS_CA
from raftnode.wire.identity import NODE, Caller, parse_identity, revocations_of
lazy from raftctl.deploy.forwards import Forwards
lazy from raftctl.deploy.ports import Port, probe_from_here
lazy from raftctl.pki.directory import Pki

TO_TLS: Final = "see MOVE A RUNNING CLUSTER TO TLS in raft-operations(7)"


class Home(NamedTuple):
    """The files on this machine that describe the cluster. Either may be missing."""

    pki: "Pki | None"  # noqa: UP037
    file: ClusterFile | None


def find_home(ctx: CommandContext, cluster_file: str, directory: str | None, *, needs_pki: bool) -> Home:
    """Return the CA and the cluster file that the options or the working directory name. Raises CommandError."""
    pki, is_given = find_pki(cluster_file, directory), cluster_file != CLUSTER_FILE
    has_file = exists(cluster_file)
    if is_given and not has_file and not (pki.exists and os.path.basename(cluster_file) == CLUSTER_FILE):
        # The CA beside a misspelled directory is that of the working directory.
        raise UsageError(f"there is no cluster file {cluster_file!r}", "nothing was revoked", "check the path")
    if needs_pki or directory is not None:
        pki.check_exists()
    if not pki.exists:
        return Home(None, open_cluster_file(ctx, cluster_file) if has_file else None)
    path, is_own = cluster_file, is_given or directory is None
    if not is_own and exists(beside := _file_beside(pki)):
        path, is_own = beside, Path(pki_beside(beside)) == Path(os.path.abspath(pki.directory))
    file = find_cluster_file(ctx, path)
    if file is None or file.name == pki.cluster:
        return Home(pki, file and with_deployed_id(file, None))
    if not is_own:
        return Home(pki, None)
    raise UsageError(
        f"{file.path} describes cluster {file.name}, but {pki.directory} is the CA of cluster {pki.cluster}",
        "nothing was revoked",
        f"name the CA of {file.name} with --pki, or the file of {pki.cluster} with -f",
        code="E_WRONG_CLUSTER",
    )


def _file_beside(pki: Pki) -> str:
    return os.path.join(os.path.dirname(os.path.abspath(pki.directory)), CLUSTER_FILE)


def choose_target(ctx: CommandContext, home: Home) -> None:
    """Make the file's nodes the default endpoints, and an admin of the CA the default caller. Raises CommandError."""
    pki = home.pki
    if pki is None:
        return
    # A revoked admin comes before a node, so that the user learns that no admin is left.
    revoked = [name for name, found in pki.current.items() if "admin" in found.identity.roles and pki.is_revoked(found)]
    admins = [str(pki.directory / name) for name in (*pki.admins, *revoked)]
    credentials = next(iter((*admins, *node_credentials(pki))), "")
    if home.file is not None:
        ctx.use_cluster_file(home.file, credentials)
    if not ctx.names_endpoints:
        raise UsageError(
            "it is not clear which nodes to ask",
            f"no context is current, and there is no cluster file beside {pki.directory}",
            "name a node with -e" + offline_advice(ctx, home),
        )
    if credentials and not ctx.target.origin.file and not ctx.target.credentials:
        ctx.use_credentials(credentials)
    # Without another admin, the nodes decide: the revocation may be only in the file.
    if pki.admins and (own := own_caller(ctx, pki)) is not None:
        keep_access(ctx, pki, own, pki.access.revocations)


def offline_advice(ctx: CommandContext, home: Home) -> str:
    """Return the end of an advice for a command that cannot ask the nodes."""
    where = home.pki.access_file if home.pki else "access.toml, on the machine that has the CA"
    return "" if ctx.option("from_file") else f"; or only write {where}: " + ctx.command_line(offline=True)


def caller_of(ctx: CommandContext, cluster: Cluster) -> Caller:
    """Return the owner of the credentials in use. Only a node knows that of a token."""
    assert ctx.trust is not None, "`connect()` refuses a caller without TLS"
    if not ctx.trust.credentials.is_anonymous:
        own = ctx.trust.credentials.certificate
        return Caller(own.identity, serial=own.serial)
    answer = cluster.call_any(GetCaller(0))
    return Caller(parse_identity(answer.uri), answer.by, answer.serial)


def keep_access(ctx: CommandContext, pki: Pki | None, own: Caller, revocations: Set[str]) -> bool:
    """Switch to another admin if the revocations would end the caller's access. Return whether it did.

    Raises RefusedError if the CA's directory has no other admin.
    """
    if revocations.isdisjoint(revocations_of(own)):
        return False
    if pki is None:
        advice = advise("on the machine that has the CA, issue another admin", "tls client NAME --role admin")
        advice += "; then repeat the command with its --credentials"
    elif directory := other_admin(pki, revocations):
        note: str = f"using {directory}, because the revocations include the credentials of {own.identity}"
        if context := ctx.target.credentials_origin.context:
            note = advise(f"{note}; afterward", "context set", context, "--credentials", os.path.abspath(directory))
        ctx.note(note)
        ctx.use_credentials(directory)
        return True
    else:
        name = admin_name(pki, revocations)
        advice = advise("issue another admin", "tls client", name, "--role", "admin", *pki.option)
        advice += "; then: " + ctx.command_line()
    raise RefusedError(
        f"this would revoke your own credentials, those of {own.identity}",
        "a revocation cannot be undone, so another admin must remain; nothing was revoked",
        advice,
    )


def prefer_admin(ctx: CommandContext, pki: Pki, revocations: Set[str]) -> None:
    """Switch to the CA's credentials if those of a context or a variable may not revoke."""
    own = own_caller(ctx, pki)
    if ctx.option("credentials") or (own and (own.identity.kind == NODE or "admin" in own.identity.roles)):
        return
    if directory := other_admin(pki, revocations) or next(iter(node_credentials(pki)), ""):
        ctx.note(f"using {directory}, because only an admin or a node may revoke")
        ctx.use_credentials(directory)


def other_admin(pki: Pki, revocations: Set[str]) -> str:
    """Return the directory of a valid admin that these revocations leave; "" if there is none."""
    current = pki.current
    for name in pki.admins:
        if revocations.isdisjoint(revocations_of(Caller(current[name].identity, serial=current[name].serial))):
            return str(pki.directory / name)
    return ""


class Link(NamedTuple):
    """The cluster to which the revocations go."""

    cluster: Cluster
    view: View
    is_stopped: IsStopped | None


@contextmanager
def connect(ctx: CommandContext, home: Home) -> Iterator[Link]:
    """Yield the cluster, which is that of `home`. Raises CommandError."""
    with ExitStack() as stack:
        forwards = None
        if home.pki and deployed_file(ctx):
            forwards = stack.enter_context(Forwards(ctx.option("user") or ""))
            forwards.warn = ctx.note
        cluster = stack.enter_context(ctx.cluster())
        fetch = partial(fetch_view, within_s=ROUND_S, at_least=ASK_S)
        try:
            view = fetch(cluster)
        except Unreachable:
            # Only now use ssh, because a machine that is off would delay the revocation.
            if forwards is None:
                raise
            cluster = stack.enter_context(ctx.cluster(forward_endpoints(ctx, home.file, forwards)))
            view = forwards.whole_view(cluster, fetch)
            # The gateways' recent clients are evidence too.
            for member in view.members:
                if member.status and (address := gateway_address(view.gateway_urls.get(member.id, ""))):
                    forwards.reach([address], parse_address(member.address)[0])
            cluster.deadline = Deadline(ctx.timeout)
        _check_tls(ctx, view)
        check_home(ctx, home, view)
        yield Link(cluster, view, partial(_is_stopped, forwards) if forwards else None)


def _is_stopped(forwards: Forwards, member: Member, url: str) -> bool:
    # A login to a machine that does not answer would take longer than the whole command.
    if (member.is_unreached and not member.up) or not (address := gateway_address(url)):
        return False
    forwards.reach([address], parse_address(member.address)[0])
    return forwards.is_stopped(address, is_refused=probe_from_here(address) is Port.REFUSED)


def _check_tls(ctx: CommandContext, view: View) -> None:
    if ctx.trust is not None:
        return
    if any(m.status and m.status.tls and m.status.tls.mode != "off" for m in view.members):
        raise UsageError(
            "only a caller with credentials may revoke",
            "this command has connected without TLS; nothing was revoked",
            "give the directory with an admin's credentials: --credentials DIR",
        )
    raise RefusedError(
        f"cluster {view.name} runs without TLS, and admits everyone",
        "a revocation would have no effect",
        TO_TLS,
    )


def home_of_credentials(ctx: CommandContext, view: View) -> Home:
    """Return the CA's directory that has the credentials in use, if it belongs to the cluster that answers."""
    if not ctx.authority:
        return Home(None, None)
    pki = find_pki(CLUSTER_FILE, ctx.authority)
    file = find_cluster_file(ctx, _file_beside(pki))
    home = Home(pki, file and with_deployed_id(file, None))
    try:
        check_home(ctx, home, view)
    except UsageError as error:
        ctx.note(f"{pki.directory} is neither read nor changed: {error.what}")
        return Home(None, None)
    return home


def check_home(ctx: CommandContext, home: Home, view: View) -> None:
    """Raise UsageError unless the nodes that answer are known to be those of `home`."""
    pki, file = home
    origin = f"the endpoints come from the {ctx.target.origin.name}"
    if file is not None:
        check_answering_cluster(ctx, file, view)
    if pki is not None and (view.name != pki.cluster or not _has_signed(ctx, pki, view)):
        raise UsageError(
            f"the certificates of cluster {view.name} are not from the CA in {pki.directory}",
            f"{origin}; nothing was revoked",
            "name a node of that CA's cluster with -e, or the CA of these nodes with --pki",
            code="E_WRONG_CLUSTER",
        )
    expected = ""
    if file is not None:
        expected = cluster_id_here(file)
    elif pki is not None and (own := pki.directory.resolve()).name == "pki":
        expected = load_state(own.with_name(CLUSTER_FILE)).cluster_id
    place = file.path if file else Path(pki.directory if pki else "")
    if expected and expected != view.cluster_id:
        raise UsageError(
            f"{place} belongs to cluster {expected}, but the nodes belong to cluster {view.cluster_id}",
            f"{origin}; nothing was revoked",
            f"name a node of {expected} with -e, or the directory of the other cluster with -f",
            code="E_WRONG_CLUSTER",
        )
    if file is None or expected or ctx.target.origin.file or file.id == view.cluster_id:
        return
    if not share_address([node.address for node in file.nodes], [member.address for member in view.members]):
        raise UsageError(
            f"{place} may describe another cluster than the one that answers",
            f"it has neither an id nor the address of a member, and {origin}; nothing was revoked",
            f'name one of its nodes with -e; only if it is the same cluster, write id = "{view.cluster_id}" under '
            "[cluster] there",
            code="E_WRONG_CLUSTER",
        )


def _has_signed(ctx: CommandContext, pki: Pki, view: View) -> bool:
    """Return whether a node's certificate is from this CA. The caller's own ca.crt may have other CAs."""
    anonymous = TlsConfig(pki.directory)
    if ctx.trust is not None and set(ctx.trust.credentials.trusted) <= set(anonymous.credentials.trusted):
        return True
    routes = [member.route for member in view.members if member.status is not None]
    asked = ask_all(routes, GetStatus(0), Deadline(ASK_S), trust=anonymous)
    # A node refuses a caller without a certificate only after the handshake.
    denials = [failure for failure in asked.failures.values() if isinstance(failure, ConnectionDenied)]
    return bool(asked.answers or asked.failed) or any(each.by_node and each.code != REJECT_TLS_CA for each in denials)
