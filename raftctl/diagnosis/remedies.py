"""The remedies that `status` and `doctor` advise: a method for each remedy, and a class for each way to run a node.

    remedy           Manual                   Local        Embedded     Deployed               Kubernetes
    examine          doctor --data-dir        <            <            <                      kubectl logs
    start, restart   systemctl, raftnode run  cluster ...  its program  deploy [--restart]     delete the pod
    replace          member replace           cluster add  <            deploy --remove        the guide
    rebuild          member remove, join      cluster add  <            deploy --remove        delete the claim
    recover          recover                  <            the manual   deploy --recover       the guide
    renew            tls renew                <            <            deploy, tls --install  tls renew, Secrets
    change_settings  edit the node's file     <            <            edit, deploy           helm upgrade

`<` stands for the form of `Manual`. The table has the main remedies, and leaves out `Temporary`. A check calls a
method, and never asks for the class.
"""

import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import ClassVar, Final, NamedTuple

from raftctl.cli.context import CommandContext
from raftctl.cluster.fetch import (
    ROUND_S,
    UNKNOWN_DIR,
    NodeReport,
    ask_details,
    known_directories,
    known_tls_directories,
)
from raftctl.cluster.health import SAVE_FIRST
from raftctl.cluster.problems import REPLACED, Problem
from raftctl.cluster.view import View
from raftctl.cluster.waiting import FORMING, JOINING
from raftctl.diagnosis.healing import REPLACE_DAMAGED
from raftctl.local import node as installed
from raftctl.local.deployment import local_cluster_of, ran_under_cluster_up
from raftctl.output.text import escape_text
from raftnode.cli_common.advice import Advice, ShellCommand, advise_shell, completed, raftctl
from raftnode.cli_common.dev_advice import INIT_CLUSTER
from raftnode.cli_common.text import name_list, path_word, quote, quote_path
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode, move_away
from raftnode.config.deployed import deployed_from
from raftnode.config.tls_path import tls_dir_of
from raftnode.storage.damage import ONLY_WITH_QUORUM
lazy from raftctl.launcher.file_advice import FileAdvice
lazy from raftctl.launcher.gateways import first_port_of
lazy from raftctl.launcher.newcomer import directory_of, is_owner
lazy from raftctl.launcher.processes import locked_by, other_start
lazy from raftctl.launcher.roster import launched_at
lazy from raftctl.launcher.started_gateways import started_gateways
lazy from raftctl.local.cluster_files import holder_of
lazy from raftnode.provisioning.peer_records import readable_identity

MANUAL_PAGE: Final = "raft-operations(7)"
LOST_DIRECTORY: Final = "A LOST DIRECTORY in raftnode-embedded(7)"
HELM_GUIDE: Final = "docs/how-to/helm.md"


class Step(NamedTuple):
    """What an operator should do next."""

    command: str
    on: str = ""
    """The member on whose machine to run it; empty: here."""
    instructions: tuple[str, ...] = ()
    """What the command cannot do, such as starting the program that embeds a node."""

    def advice(self, reason: str) -> str:
        """Return a step that is one command or one instruction as a line, after its reason."""
        where = " on its machine" if self.on else ""
        if not self.command:
            return f"{reason}{where}: " + completed(self.instructions[0])
        return advise_shell(reason + where, self.command)


class Target(NamedTuple):
    """The node that a remedy is for."""

    name: str
    data_dir: str
    on: str = ""
    """Its name, unless it is on this machine."""
    wants_vote: bool = False
    """Whether its directory shows a join by the boot line that has not ended."""
    kind: str = ""
    """Its kind of member, if that is known."""

    @property
    def is_service(self) -> bool:
        """Whether it has the data directory of the systemd service."""
        return self.data_dir in (installed.DATA_DIR, f"{installed.OPT_DATA_DIRS}/{self.name}")


@dataclass(frozen=True)
class Manual:
    """Daemons that were set up by hand or by a script. A `pid` is given for a node that shares its machine."""

    has_fixed_addresses: ClassVar[bool] = False
    kernel_warnings: ClassVar[str] = "journalctl --dmesg --priority warning"
    """The command that shows the errors of disks."""

    def examine(self, node: Target) -> Step:
        """Find out why a node does not answer."""
        return Step(raftctl("doctor --data-dir", node.data_dir), node.on)

    def check_files(self, name: str, by_hand: Step) -> Step:
        """Find out why a node refuses its settings or TLS files."""
        return by_hand

    def check_machine(self, name: str, by_hand: Step) -> Step:
        """Look at a node's mounts, ports or processes."""
        return by_hand

    def check_network(self, by_hand: Step) -> Step:
        return by_hand

    def on_host(self, name: str, step: Step) -> Step:
        """Run a command that needs the kernel or the clock of a node's host. Without a name, it is this host."""
        return step

    def on_member(self, step: Step) -> Step:
        """Return the final form of a step that may be for another member's machine."""
        return step

    def section(self, heading: str) -> str:
        """Return where a procedure of the manual is described for this setup."""
        return f"{heading} in {MANUAL_PAGE}"

    def bring_back(self, node: Target, by_hand: Iterable[str]) -> list[str]:
        """Return the advice for a member that is down for an unknown reason."""
        return list(by_hand)

    def evict_foreign(self, node: Target, by_hand: Iterable[str]) -> list[str]:
        """Return the advice for a member at whose address another cluster answers."""
        return list(by_hand)

    def move(self, by_hand: Iterable[str]) -> list[str]:
        """Return the procedure that changes the members' addresses."""
        return list(by_hand)

    def make_room(self, name: str, by_hand: Step) -> Step:
        return by_hand

    def change_voters(self, by_hand: Step) -> Step:
        return by_hand

    def add_voter(self, by_hand: Step) -> Step:
        return self.change_voters(by_hand)

    def spread_voters(self, by_hand: Step) -> Step:
        return by_hand

    def save_backup(self) -> Step:
        return Step(raftctl("snapshot save backup.snap"))

    def stopped_gateways(self, view: View) -> list[str]:
        """Return the URLs of the gateways that are known not to run."""
        return []

    def examine_gateway(self, node: Target) -> Step:
        return Step("journalctl -u raftnode-gateway -n 50", node.on)

    def search_gateway_log(self, node: Target, event: str) -> Step:
        """Show a gateway's last log lines of one event."""
        return Step(_last_lines("journalctl -u raftnode-gateway --since -1h", event), node.on)

    def stop_removed_gateway(self, url: str) -> Step:
        return Step("", instructions=(advise_shell("on its machine", "systemctl disable --now raftnode-gateway"),))

    def rotate_authority(self, by_hand: Step) -> Step:
        return by_hand

    def start(self, node: Target) -> Step:
        if node.is_service:
            return Step("systemctl start raftnode", node.on)
        directory = f"--data-dir {quote_path(node.data_dir)}"
        if not node.wants_vote:
            return Step(f"raftnode run {directory}", node.on)
        why = f"{node.name} asks for its vote only under its boot line: use that line's FILE, and its other options"
        return Step(f"raftnode run --cluster-file FILE --name {quote(node.name)} {directory}", node.on, (why,))

    def start_all(self) -> Step | None:
        """Examine all machines, and start their stopped nodes. None: no single command does that."""
        return None

    def start_gateway(self, node: Target, url: str) -> Step:
        return Step("systemctl start raftnode-gateway", node.on)

    def start_test_gateway(self, node: Target) -> list[str]:
        """Return another way to start a gateway, for a cluster on one machine."""
        return ["in a test cluster, start it by cluster up with --gateway"]

    def join(self, node: Target, by_hand: Iterable[str]) -> list[str]:
        """Return the advice for a member that was added, and has never answered."""
        return list(by_hand)

    def remove_unwanted(self, name: str) -> Advice:
        """Return the advice that undoes the addition of a member without a vote."""
        return f"if {name} is no longer wanted, remove it instead: " + raftctl("member remove", name)

    def fill_empty_directory(self, by_hand: Iterable[str]) -> list[str]:
        """Return the advice for a data directory that is empty or missing."""
        return list(by_hand)

    def restart(self, node: Target, pid: int = 0) -> Step:
        if node.is_service or not pid:
            return Step("systemctl restart raftnode", node.on)
        start = self.start(node)
        return start._replace(command=f"{_stop_and_wait(pid)} && {start.command}")

    def stop_removed(self, node: Target, pid: int = 0, rejoining: Iterable[str] = ()) -> Step:
        """Stop a node that is no longer a member. `rejoining` says how to let it join again by hand."""
        return Step(f"kill {pid}" if pid else "systemctl stop raftnode", node.on, tuple(rejoining))

    def rejoin_removed(self, node: Target, rejoining: Iterable[str]) -> Step:
        """Let a removed node that has stopped join again. `rejoining` does that by hand."""
        return Step("", "", tuple(rejoining))

    def deploy_for_replaced(self, *options: str) -> Step:
        """Stop, look for or forget the nodes that a restore has replaced. Only `deploy` records such nodes."""
        return Deployed("cluster.toml").deploy(*options)

    def find_route(self) -> Step:
        """Show the endpoints or tunnels, for a member whose own address does not work from here."""
        return Step(raftctl("config explain"))

    def compare_members(self, cluster_file: str) -> Step:
        """Show the steps that would make the members match a cluster file."""
        return Step(raftctl("cluster plan -f", cluster_file))

    def replace(self, name: str, new: str = "") -> Advice:
        """Return the advice for a member whose machine is lost. Only a voter needs a `new` member."""
        if not new:
            return "remove the member: " + raftctl("member remove", name)
        how = "replace the member, with the new machine's address in place of HOST:PORT: "
        return how + raftctl("member replace", name, new, "--address", "HOST:PORT")

    def replace_damaged(self, name: str) -> str:
        """Return the advice for a member whose damage does not heal."""
        return REPLACE_DAMAGED

    def rebuild(self, node: Target, join: str, options: Iterable[str] = ()) -> Step:
        """Let a member that has lost data `join` again. `options` are those of `member remove`."""
        instructions = (
            advise_shell("then stop it and move its data away, on its machine", move_away(Path(node.data_dir))),
            advise_shell("then let it join again, on its machine", join),
        )
        return Step(raftctl("member remove", node.name, *options), "", instructions)

    def recover(self, directories: Iterable[str], on: str = "") -> Step:
        """Form a new cluster from the best directory. `directories` is empty if they are on several hosts."""
        words = list(map(path_word, directories))
        return Step(raftctl("recover", *words), on) if words else Step("man raft-operations")

    def recover_after_saving(self) -> list[str]:
        """Return what follows the advice to save the survivors' data. By hand, that is left to the manual."""
        return []

    def list_scheduled_backups(self) -> Step | None:
        """List the backups on the machines. None: raftctl has not scheduled any."""
        return None

    def renew(self, names: Sequence[str], *by_hand: str) -> Step:
        """Give nodes new certificates. `by_hand` has the instructions for an operator who copies them."""
        return Step(raftctl("tls renew", *names), "", by_hand)

    def send_files(self, names: Sequence[str], by_hand: Step) -> Step:
        """Give nodes the TLS files that the CA's directory has for them."""
        return by_hand

    def send_gateway_files(self, by_hand: Step) -> Step:
        return by_hand

    def change_settings(self, node: Target, file: str = "", *, needs_restart: bool = False) -> Step:
        edit = _edit(file or os.path.join(node.data_dir, data_files.SETTINGS))
        return Step(edit, node.on, ("restart it after the change",) if needs_restart else ())

    def finish_upgrade(self) -> Step:
        return Step(raftctl("status -o wide"))

    def adapt(self, problem: Problem) -> Problem:
        """Replace the manual advice of a problem with this setup's."""
        return problem


@dataclass(frozen=True)
class Local(Manual):
    """The nodes of `cluster up`. A node or gateway that was started in another way gets the remedies of `Manual`."""

    kernel_warnings: ClassVar[str] = "dmesg --level emerg,alert,crit,err,warn"

    file: ClusterFile

    def _is_listed(self, node: Target) -> bool:
        known = self.file.node(node.name)
        return bool(known and known.data_dir and os.path.abspath(known.data_path) == os.path.abspath(node.data_dir))

    def start(self, node: Target) -> Step:
        # `cluster up` skips a node without data, but `raftnode run` says what to do about that.
        has_data = os.path.exists(os.path.join(node.data_dir, data_files.IDENTITY))
        if node.on or node.is_service or node.wants_vote or not (self._is_listed(node) and has_data):
            return super().start(node)
        return Step(raftctl("cluster up -f", self.file.path, "--node", node.name, "--no-wait"))

    def restart(self, node: Target, pid: int = 0) -> Step:
        if self._can_restart(node):
            return Step(raftctl("cluster restart -f", self.file.path, "--node", node.name))
        # `cluster up` would start it without its options.
        return Manual().restart(node, pid or self._process(node))

    def _can_restart(self, node: Target) -> bool:
        return self._is_listed(node) and not (node.on or node.is_service or other_start(node.data_dir))

    def change_settings(self, node: Target, file: str = "", *, needs_restart: bool = False) -> Step:
        step = super().change_settings(node, file, needs_restart=needs_restart)
        if needs_restart and self._can_restart(node):
            return step._replace(instructions=(self.restart(node).advice("after the change, restart it"),))
        return step

    @cached_property
    def _advice(self) -> FileAdvice:
        return FileAdvice(self.file)

    def _node(self, name: str, data_dir: str = "", kind: str = "") -> ClusterNode | None:
        """Return a node with its kind, if `cluster add` and `cluster remove` would take it with this directory."""
        if not self._advice.is_local:
            return None
        table, path = self.file.node(name), directory_of(self.file, name)
        identity = readable_identity(path)
        if identity is not None and not is_owner(self.file, name, identity):
            return None
        is_elsewhere = data_dir not in ("", UNKNOWN_DIR) and os.path.realpath(data_dir) != os.path.realpath(path)
        if is_elsewhere or not (table or identity):
            return None
        return ClusterNode(0, name, "", path, kind or (table.kind if table else "voter"))

    def add_voter(self, by_hand: Step) -> Step:
        return Step(self._advice.grow()) if self._advice.is_local else by_hand

    def join(self, node: Target, by_hand: Iterable[str]) -> list[str]:
        if known := self._node(node.name, node.data_dir):
            return ["let it join, and start it: " + self._advice.add(known)]
        return super().join(node, by_hand)

    def remove_unwanted(self, name: str) -> Advice:
        if self._node(name):
            return f"if {name} is no longer wanted, remove it instead: " + self._advice.remove(name)
        return super().remove_unwanted(name)

    def replace(self, name: str, new: str = "") -> Advice:
        if not self._node(name):
            return super().replace(name, new)
        return "replace it: " + self._advice.replace(name) if new else "remove it: " + self._advice.remove(name)

    def replace_damaged(self, name: str) -> str:
        if (known := self._node(name)) is None:
            return super().replace_damaged(name)
        return f"{ONLY_WITH_QUORUM}, " + self._advice.for_lost_data(known)

    def rebuild(self, node: Target, join: str, options: Iterable[str] = ()) -> Step:
        if (known := self._node(node.name, node.data_dir, node.kind)) is None:
            return super().rebuild(node, join, options)
        if known.kind == "voter":
            return Step(self._advice.replace(node.name))
        return Step(self._advice.remove(node.name), "", ("then add it again: " + self._advice.add(known),))

    def stop_removed(self, node: Target, pid: int = 0, rejoining: Iterable[str] = ()) -> Step:
        if self._node(node.name, node.data_dir):
            return self.rejoin_removed(node, rejoining)
        return super().stop_removed(node, pid or self._process(node), rejoining)

    def rejoin_removed(self, node: Target, rejoining: Iterable[str]) -> Step:
        if (known := self._node(node.name, node.data_dir)) is None:
            return super().rejoin_removed(node, rejoining)
        again = "after the next command, it can return as a new member: " + self._advice.add(known)
        return Step(self._advice.remove(node.name), "", (again,))

    def adapt(self, problem: Problem) -> Problem:
        if problem.code.startswith("quota."):
            raising = f"raise limits.quota_bytes in the node.toml of {escape_text(name_list(problem.members))}"
            advice = f"delete keys or revoke leases, or {raising}; " + self._advice.restart_after_change()
            return problem._replace(advice=advice + "; see what fills the store", command=raftctl("kv usage"))
        if problem.code.endswith(".rejected") and problem.command and self._node(problem.subject):
            node = Target(problem.subject, "", kind=problem.code.partition(".")[0])
            return problem._replace(advice="it cannot return under its id", command=self.rebuild(node, "").command)
        return problem

    def _process(self, node: Target) -> int:
        if node.on or node.is_service or not ran_under_cluster_up(node.data_dir):
            return 0
        return locked_by(node.data_dir) or 0

    def stopped_gateways(self, view: View) -> list[str]:
        started, stopped = started_gateways(self.file), []
        for member in view.members:
            gateway, url = started.get(member.name), view.gateway_urls.get(member.id, "")
            if gateway is not None and gateway.process is None and gateway.port_in(url):
                stopped.append(url)
        return stopped

    def start_gateway(self, node: Target, url: str) -> Step:
        gateway, known = started_gateways(self.file).get(node.name), self.file.node(node.name)
        if gateway is None or known is None or not (port := gateway.port_in(url)):
            return super().start_gateway(node, url)
        # Clients must find the gateway at its former URL.
        options = ("--node", node.name, "--gateway", "--gateway-port", first_port_of(self.file, known, port))
        return Step(raftctl("cluster up -f", self.file.path, *options))

    def start_test_gateway(self, node: Target) -> list[str]:
        return [] if node.name in started_gateways(self.file) else super().start_test_gateway(node)

    def examine_gateway(self, node: Target) -> Step:
        if gateway := started_gateways(self.file).get(node.name):
            return Step(f"tail -n 50 {quote(gateway.log)}")
        return super().examine_gateway(node)

    def search_gateway_log(self, node: Target, event: str) -> Step:
        if gateway := started_gateways(self.file).get(node.name):
            return Step(_last_lines(f"cat {quote(gateway.log)}", event))
        return super().search_gateway_log(node, event)

    def stop_removed_gateway(self, url: str) -> Step:
        for gateway in started_gateways(self.file).values():
            if gateway.url == url and (pid := gateway.process):
                return Step(f"kill {pid}")
        return super().stop_removed_gateway(url)


@dataclass(frozen=True)
class Temporary(Manual):
    """The node of `raftnode run --dev`. It takes no members, and a restart would lose its data and its settings."""

    _instead: ClassVar[Step] = Step(
        INIT_CLUSTER,
        "",
        ("it runs with --dev, so its data is temporary; for a lasting cluster, stop it, and run the next command",),
    )

    def add_voter(self, by_hand: Step) -> Step:
        return self._instead

    def restart(self, node: Target, pid: int = 0) -> Step:
        return self._instead

    def change_settings(self, node: Target, file: str = "", *, needs_restart: bool = False) -> Step:
        return self._instead if needs_restart else super().change_settings(node, file)


@dataclass(frozen=True)
class Embedded(Manual):
    """Nodes in the user's program."""

    def start(self, node: Target) -> Step:
        return Step("", node.on, (f"run the program that embeds the node, on {quote_path(node.data_dir)}",))

    def restart(self, node: Target, pid: int = 0) -> Step:
        by_hand = Advice(ShellCommand(_stop_and_wait(pid)), "; then ", *self.start(node).instructions)
        return Step("", node.on, (by_hand if pid else "restart the program that embeds the node",))

    def stop_removed(self, node: Target, pid: int = 0, rejoining: Iterable[str] = ()) -> Step:
        if pid:
            return super().stop_removed(node, pid, rejoining)
        return Step("", node.on, (*rejoining, "stop the program that embeds the node"))

    def recover(self, directories: Iterable[str], on: str = "") -> Step:
        return Step("man raftnode-embedded", on, (f"keep the directories, and see {LOST_DIRECTORY}",))


@dataclass(frozen=True)
class Deployed(Manual):
    """The nodes of `raftctl deploy`, which overwrites what is changed on their machines."""

    file: str
    with_credentials: frozenset[str] = frozenset()
    """The nodes that run with --credentials. `deploy` sends no file to that directory, but `tls --install` does."""

    def deploy(self, *options: str) -> Step:
        elsewhere = () if os.path.exists(self.file) else (f"deploy on the machine that has {self.file}",)
        return Step(raftctl("deploy", path_word(self.file), *options), "", elsewhere)

    def start(self, node: Target) -> Step:
        return self.deploy()

    def start_all(self) -> Step:
        return self.deploy()

    def start_gateway(self, node: Target, url: str) -> Step:
        return self.deploy()

    def start_test_gateway(self, node: Target) -> list[str]:
        return []

    def join(self, node: Target, by_hand: Iterable[str]) -> list[str]:
        # The next deployment lets it join.
        return []

    def remove_unwanted(self, name: str) -> Advice:
        return f"if {name} is no longer wanted, " + self.replace(name)

    def fill_empty_directory(self, by_hand: Iterable[str]) -> list[str]:
        return [self.deploy().advice("if its data is gone for good, this command says how to rebuild it")]

    def restart(self, node: Target, pid: int = 0) -> Step:
        return self.deploy("--restart")

    def stop_removed(self, node: Target, pid: int = 0, rejoining: Iterable[str] = ()) -> Step:
        step = self.deploy("--remove", node.name)
        return step._replace(instructions=("if it is still in the cluster file, it joins again", *step.instructions))

    def rejoin_removed(self, node: Target, rejoining: Iterable[str]) -> Step:
        return self.stop_removed(node)

    def deploy_for_replaced(self, *options: str) -> Step:
        return self.deploy(*options)

    def find_route(self) -> Step:
        return self.deploy("--dry-run")

    def compare_members(self, cluster_file: str) -> Step:
        return Step(raftctl("deploy", cluster_file, "--dry-run"))

    def replace(self, name: str, new: str = "") -> Advice:
        edit = "put a new node in its place in" if new else "delete it from"
        return Advice(f"{edit} the cluster file, then: ", self.deploy("--remove", name).command)

    def rebuild(self, node: Target, join: str, options: Iterable[str] = ()) -> Step:
        return self.deploy("--remove", node.name)

    def recover(self, directories: Iterable[str], on: str = "") -> Step:
        return self.deploy("--recover")

    def recover_after_saving(self) -> list[str]:
        return [self.recover(()).advice("only then, form a new cluster from the survivors")]

    def list_scheduled_backups(self) -> Step:
        return self.deploy("--list-backups")

    def renew(self, names: Sequence[str], *by_hand: str) -> Step:
        return self._deploy_or_install("tls renew", names)

    def send_files(self, names: Sequence[str], by_hand: Step) -> Step:
        return self._deploy_or_install("tls node", names)

    def send_gateway_files(self, by_hand: Step) -> Step:
        return self.deploy()

    def _deploy_or_install(self, command: str, names: Sequence[str]) -> Step:
        unreached = [name for name in names if name in self.with_credentials]
        if not unreached:
            return self.deploy()
        instructions = [f"a deployment sends no files to the --credentials of {', '.join(unreached)}"]
        if not os.path.exists(self.file):
            instructions.append(f"run the next command on the machine that has {self.file}")
        return Step(raftctl(command, *names, "--install", "-f", path_word(self.file)), "", tuple(instructions))

    def change_settings(self, node: Target, file: str = "", *, needs_restart: bool = False) -> Step:
        directory, step = os.path.dirname(self.file), self.deploy()
        own, common = (os.path.join(directory, name) for name in (f"node.{node.name}.toml", data_files.SETTINGS))
        edit = _edit(own if os.path.exists(own) else common)
        return step._replace(command=Advice(ShellCommand(f"{edit} && "), step.command))

    def finish_upgrade(self) -> Step:
        return self.deploy("--upgrade")

    def adapt(self, problem: Problem) -> Problem:
        if problem.code.endswith(".rejected") and problem.command:
            return problem._replace(advice="rebuild it", command=self.deploy("--remove", problem.subject).command)
        if problem.code.startswith("certificate."):
            step = self.renew([problem.subject])
        elif problem.code.startswith("access."):
            step = self.send_files(problem.members, Step(problem.command))
        elif problem.code == "gateway.access-differs":
            step = self.send_gateway_files(Step(problem.command))
        else:
            return problem
        return problem._replace(advice="send new files", command=step.command)


_SECRETS: Final = f"on the machine that has the CA, make the Secrets again: see {HELM_GUIDE}#install"
_KEEP_CLAIM: Final = "keep its claim until the other members have an undisputed quorum"
_HELM_SECTIONS: Final = {
    "REPLACE A NODE": "replace-a-volume",
    "RECOVER FROM A DEAD DISK": "replace-a-volume",
    "THE MAJORITY IS LOST": "recover-a-lost-majority",
}


@dataclass(frozen=True)
class Kubernetes(Manual):
    """The pods of the Helm chart. Each has its member's name, a read-only root, and no network tools."""

    has_fixed_addresses: ClassVar[bool] = True

    namespace: str
    release: str
    name: str
    """The name of the StatefulSet."""
    lost: frozenset[str] = frozenset()
    """The members whose claims may be deleted: their data is lost, and the others have a quorum."""
    waiting: frozenset[str] = frozenset()
    """The nodes without data that know no fault to correct. Their own advice is for machines."""
    replaceable: frozenset[str] = frozenset()
    """The members without which the others have a quorum. No other member may be advised a new volume."""

    def _kubectl(self, *words: str) -> str:
        return " ".join(map(quote, ("kubectl", *words, "-n", self.namespace)))

    def _logs(self, pod: str, container: str = "node") -> Step:
        return Step(self._kubectl("logs", pod, "-c", container))

    def _upgrade(self, change: str) -> Step:
        upgrade = f"helm upgrade {quote(self.release)} CHART -f values.yaml -n {quote(self.namespace)}"
        return Step(f"{_edit('values.yaml')} && {upgrade}", "", (f"in values.yaml, {change}; CHART is your chart",))

    def examine(self, node: Target) -> Step:
        return self._logs(node.name)

    def check_files(self, name: str, by_hand: Step) -> Step:
        advice = "correct its Secret, or correct values.yaml and run helm upgrade"
        return self._logs(name)._replace(instructions=(advice,))

    def check_machine(self, name: str, by_hand: Step) -> Step:
        return Step(self._kubectl("describe", "pod", name))

    def check_network(self, by_hand: Step) -> Step:
        return Step(self._kubectl("get", "pods,services,networkpolicies", "-o", "wide"))

    def on_host(self, name: str, step: Step) -> Step:
        there = advise_shell(f"find the Kubernetes node of {name or 'this pod'}, and run there", step.command)
        return Step(self._kubectl("get", "pods", "-o", "wide"), "", (there, *step.instructions))

    def on_member(self, step: Step) -> Step:
        if not step.on or not step.command:
            return step
        # A command of raftctl needs no shell.
        inside = step.command if isinstance(step.command, Advice) else f"sh -c {quote(step.command)}"
        return Step(f"{self._kubectl('exec', step.on)} -- {inside}", "", step.instructions)

    def section(self, heading: str) -> str:
        return f"{HELM_GUIDE}#{_HELM_SECTIONS[heading]}"

    def bring_back(self, node: Target, by_hand: Iterable[str]) -> list[str]:
        return [
            advise_shell("if its log does not show the cause", self._kubectl("describe", "pod", node.name)),
            "if the pod runs, check the NetworkPolicies and firewalls; for a wrong setting, use helm upgrade",
            self.start(node).advice("after a correction, restart it with its data"),
            f"if its log says that its data is damaged, {self.replace_damaged(node.name)}",
        ]

    def evict_foreign(self, node: Target, by_hand: Iterable[str]) -> list[str]:
        return [f"keep the claim data-{node.name}; compare both clusters' ids with clusterId in values.yaml"]

    def move(self, by_hand: Iterable[str]) -> list[str]:
        return [f"a pod keeps its address: check DNS, the Service {self.name}, and clusterDomain in values.yaml"]

    def make_room(self, name: str, by_hand: Step) -> Step:
        return by_hand._replace(instructions=(f"to enlarge data-{name}, see {HELM_GUIDE}#enlarge-the-volumes",))

    def change_voters(self, by_hand: Step) -> Step:
        return self._upgrade(f"set replicas to 3, 5 or 7 (see {HELM_GUIDE}#scale)")

    def spread_voters(self, by_hand: Step) -> Step:
        return self._upgrade("spread the pods over more hosts with affinity or topologySpreadConstraints")

    def save_backup(self) -> Step:
        return Step(self._kubectl("exec", f"{self.name}-0") + " -- raftctl snapshot save - >backup.snap")

    def examine_gateway(self, node: Target) -> Step:
        return self._logs(node.name, "gateway")

    def search_gateway_log(self, node: Target, event: str) -> Step:
        return Step(_last_lines(self.examine_gateway(node).command, event))

    def stop_removed_gateway(self, url: str) -> Step:
        return self._upgrade("lower replicas if its pod is the last one")

    def rotate_authority(self, by_hand: Step) -> Step:
        return Step(by_hand.command, "", (f"after each step, {_SECRETS}",))

    def start(self, node: Target) -> Step:
        return Step(self._kubectl("delete", "pod", node.name))

    def start_gateway(self, node: Target, url: str) -> Step:
        # The kubelet restarts it.
        return self.examine_gateway(node)

    def start_test_gateway(self, node: Target) -> list[str]:
        return []

    def join(self, node: Target, by_hand: Iterable[str]) -> list[str]:
        return [advise_shell("its pod joins when it starts; check that it exists", self._kubectl("get", "pods"))]

    def fill_empty_directory(self, by_hand: Iterable[str]) -> list[str]:
        return ["a pod has its data in /data; with an empty volume, it joins again if the others have a quorum"]

    def restart(self, node: Target, pid: int = 0) -> Step:
        return self.start(node)

    def stop_removed(self, node: Target, pid: int = 0, rejoining: Iterable[str] = ()) -> Step:
        again = f"to let it join again instead, see {HELM_GUIDE}#scale"
        return self._upgrade(f"lower replicas if {node.name} is the last pod ({again})")

    def rejoin_removed(self, node: Target, rejoining: Iterable[str]) -> Step:
        return self.stop_removed(node)

    def compare_members(self, cluster_file: str) -> Step:
        return Step(self._kubectl("get", "pods"))

    def replace(self, name: str, new: str = "") -> Advice:
        if name not in self.replaceable:
            return Advice(_KEEP_CLAIM)
        return Advice(f"and its data is lost too, {name} needs a new volume")

    def replace_damaged(self, name: str) -> str:
        if name not in self.replaceable:
            return f"{_KEEP_CLAIM}; if they cannot return, see {self.section('THE MAJORITY IS LOST')}"
        return f"{name} needs a new volume: to delete the claim data-{name}, see {self.section('REPLACE A NODE')}"

    def rebuild(self, node: Target, join: str, options: Iterable[str] = ()) -> Step:
        if node.name not in self.lost:
            keep = "keep its claim, unless its data is lost and the others have a quorum"
            return self.examine(node)._replace(instructions=(keep,))
        delete = self._kubectl("delete", "pvc", f"data-{node.name}", "--wait=false")
        return Step(f"{delete} && {self.start(node).command}", "", ("the new pod replaces its former member",))

    def recover(self, directories: Iterable[str], on: str = "") -> Step:
        save = self._kubectl("exec", "POD") + " -- raftctl snapshot save - --data-dir /data --entries all >POD.snap"
        guide = self.section("THE MAJORITY IS LOST")
        return Step(save, "", (f"keep all claims, and save each POD that has data; then see {guide}",))

    def renew(self, names: Sequence[str], *by_hand: str) -> Step:
        return super().renew(names, f"after the next command {_SECRETS}")

    def send_files(self, names: Sequence[str], by_hand: Step) -> Step:
        return self.send_gateway_files(by_hand)

    def send_gateway_files(self, by_hand: Step) -> Step:
        return Step(raftctl("tls status"), "", (_SECRETS, "the pods load them within about two minutes"))

    def change_settings(self, node: Target, file: str = "", *, needs_restart: bool = False) -> Step:
        return self._upgrade("change nodeToml")

    def finish_upgrade(self) -> Step:
        return Step(self._kubectl("rollout", "status", f"statefulset/{self.name}"))

    def adapt(self, problem: Problem) -> Problem:
        code, node = problem.code, Target(problem.subject, "")
        if node.name in self.waiting and code.endswith((".down", ".rejected", ".waiting")):
            advice = "it joins when the others have a quorum, so keep their claims, and check their pods"
            return problem._replace(advice=advice, command=Advice(ShellCommand(self._kubectl("get", "pods"))))
        if code.endswith(".rejected") and problem.command:
            advice = "replace its volume" if node.name in self.lost else "see why"
            return problem._replace(advice=advice, command=Advice(ShellCommand(self.rebuild(node, "").command)))
        if code == "majority.lost":
            return problem._replace(fact=f"{SAVE_FIRST}: see {self.section('THE MAJORITY IS LOST')}")
        if code == FORMING:
            return problem._replace(advice="check the pods", command=Advice(ShellCommand(self._kubectl("get", "pods"))))
        if code == JOINING and problem.command == raftctl("member remove", node.name):
            return problem._replace(advice="raise replicas with helm upgrade; or, if the node is no longer wanted")
        if code.startswith("certificate."):
            return problem._replace(advice="issue a new one on the machine that has the CA, then update its Secret")
        if code in ("access.differs", "gateway.access-differs"):
            return problem._replace(advice=_SECRETS, command="")
        if code.startswith("quota."):
            advice = "delete keys or revoke leases, or use helm upgrade to raise resources.limits.memory"
            advice += " or limits.quota_bytes in nodeToml; see what fills the store"
            return problem._replace(advice=advice, command=raftctl("kv usage"))
        return problem


def _in_pod(view: View | None) -> Kubernetes | None:
    """Return the chart's remedies, or None if this is not its pod or -e has named another cluster."""
    words = os.environ.get("RAFTCTL_HELM", "").split("/")
    if len(words) != 3:
        return None
    namespace, release, name = words
    if view is None:
        return Kubernetes(namespace, release, name)
    is_elsewhere = any(".svc." in m.address and f".{namespace}.svc." not in m.address for m in view.members)
    if is_elsewhere or not any(m.name.rpartition("-")[0] == name for m in view.members):
        return None
    without_data = [*view.waiting.values(), *(m.waiting for m in view.members if m.waiting)]
    waiting = frozenset(node.node_name for node in without_data if not node.is_cause_known)
    replaceable = _replaceable_members(view)
    # A waiting node already has an empty volume.
    lost = frozenset(m.name for m in view.members if m.has_lost_data and not m.waiting)
    return Kubernetes(namespace, release, name, lost & replaceable, waiting, replaceable)


def _replaceable_members(view: View) -> frozenset[str]:
    """Return the members without which the others have a quorum, if those are surely the right cluster."""
    is_disputed = bool(view.sides) or any(problem.code == REPLACED for problem in view.problems)
    if is_disputed or view.leader is None or view.voters_up < view.quorum:
        return frozenset()
    return frozenset(m.name for m in view.members if view.tolerates or not (m.kind == "voter" and m.up))


def find_remedies(
    *data_dirs: str,
    is_embedded: bool,
    deployment: str = "",
    with_credentials: Iterable[str] = (),
    view: View | None = None,
    cluster_file: ClusterFile | None = None,
) -> Manual:
    """Return the remedies for a cluster that has these directories on this machine, or this deployed file.

    `with_credentials` names the nodes that are known to run with --credentials, besides those of the directories.
    `cluster_file` is the file of -f, which need not have the name or the place that `cluster init` gives it.
    """
    if is_embedded:
        return Embedded()
    if view is not None and any(member.is_temporary for member in view.members):
        return Temporary()
    if pods := _in_pod(view):
        return pods
    if file := deployment or deployed_from(*data_dirs):
        holders = [holder_of(path) for path in data_dirs if tls_dir_of(path) != Path(path, data_files.TLS)]
        here = [name for _, name in filter(None, holders)]
        return Deployed(file, frozenset((*with_credentials, *here)))
    if cluster_file is not None:
        listed = {os.path.abspath(node.data_path) for node in cluster_file.nodes if node.data_dir}
        if any(map(ran_under_cluster_up, listed.intersection(data_dirs))):
            return Local(cluster_file)
    return Local(local) if (local := local_cluster_of(data_dirs)) else Manual()


def nodes_with_credentials(view: View, reports: Mapping[str, NodeReport]) -> list[str]:
    """Return the members whose TLS files are not in DATA_DIR/tls. `reports` has the nodes' details by their routes."""
    details = {member.id: reports[member.route].details for member in view.members if member.route in reports}
    data_dirs, tls_dirs = known_directories(details), known_tls_directories(details)
    known = [member for member in view.members if member.id in data_dirs and member.id in tls_dirs]
    return [m.name for m in known if Path(tls_dirs[m.id]) != Path(data_dirs[m.id], data_files.TLS)]


def ask_remedies(ctx: CommandContext, view: View, problems: Iterable[Problem]) -> Manual:
    """Return the remedies for a command that has only the statuses. It asks for details if a problem needs them."""
    names: list[str] = []
    subjects = {problem.code.partition(".")[0] for problem in problems}
    routes = [member.route for member in view.members if member.status is not None]
    if ctx.deployment and subjects & {"certificate", "access"}:
        with ctx.cluster() as cluster:
            reports, _, _ = ask_details(cluster, routes, cluster.deadline.capped(ROUND_S))
        names = nodes_with_credentials(view, reports)
    here = launched_at(routes) if "quota" in subjects else []
    return find_remedies(
        *here, is_embedded=view.is_embedded, deployment=ctx.deployment, with_credentials=names, view=view
    )


def _last_lines(show_log: str, event: str) -> str:
    return f"{show_log} | grep {quote(event)} | tail -n 5"


def _edit(path: str) -> str:
    return f'"${{EDITOR:-vi}}" {quote_path(path)}'


def _stop_and_wait(pid: int) -> str:
    return f"kill {pid} && tail --pid={pid} -f /dev/null"
