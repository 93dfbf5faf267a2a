"""raftctl member forget-gateway."""

from typing import Annotated

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cluster.fetch import view_with_leader
from raftctl.cluster.gateway_probe import ask_gateways
from raftctl.cluster.view import find_one_member
from raftctl.output.report import Report
from raftctl.output.text import escape_text
from raftctl.store.requests import DRY_RUN, read
from raftctl.store.values import kv_result
from raftnode.cli_common.advice import advise_shell
from raftnode.cli_common.errors import RefusedError
from raftnode.command_line.command import Arg
from raftnode.wire import kv
from raftnode.wire.gateway import member_key


@command("member forget-gateway", connects=True, timeout=10.0)
def forget_gateway(
    ctx: CommandContext,
    member: Annotated[str, Arg("MEMBER", "The member whose gateway was retired: its name, id or address.")],
    *,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Forget a member's etcd gateway that was stopped for good.

    `status` and `doctor` no longer report it, and clients of etcd no longer get its URL. The command needs the right to
    write all keys, and refuses a gateway that still answers. A gateway registers again when it starts.

    Example: raftctl member forget-gateway n2
    """
    with ctx.cluster() as cluster:
        view = view_with_leader(cluster)
        found = find_one_member(view, member, suggest=False)
        assert view.leader is not None
        key, name = member_key(found.id, view.leader.level), escape_text(found.name)
        # Ask as for all keys. A denial would otherwise recommend a prefix with a zero byte, which no shell can pass.
        page, _ = read(cluster, kv.List(b"", key, limit=1, keys_only=True), kv.ListResult, "linearizable")
        item = next((item for item in page.items if item.key == key), None)
        if any(each.member_id == found.id and each.answers for each in ask_gateways(view, cluster.authorities)):
            raise RefusedError(
                f"the gateway of {name} still runs",
                "clients may be using it",
                advise_shell("stop it first, on its machine", "systemctl disable --now raftnode-gateway"),
            )
        if item is not None and not dry_run:
            # The condition fails if the gateway has just started again.
            kv_result(cluster.write(kv.encode(kv.Delete(key, item.mod_revision))).result, kv.DeleteResult, key)
    record, title = ctx.changed(item is not None, f"the gateway of {name}", id=found.id, name=found.name)
    ctx.output.emit(Report("member.forget-gateway", record, title, names=[found.name]))
