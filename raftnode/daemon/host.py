"""What a node needs from the program that it runs in: the daemon, or a program with an embedded node."""

from collections.abc import Callable, Set
from pathlib import Path
from typing import Any, Protocol

from raftnode.config.settings import NodeSettings
from raftnode.daemon.loop import Runtime
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.replica.replica import Replica
from raftnode.wire.calls import MachineId
from raftnode.wire.client import Joining


class SettingsSource(Protocol):
    """The settings of a running node, and the file that they come from."""

    settings: NodeSettings
    """The settings in use."""
    failures: list[str]
    """Why the last settings that were read are not in use, with advice; empty: they are."""

    def read_file(self) -> dict[str, Any]:
        """Return what the settings file sets now, by key. Raises SettingsError."""


class Host(Protocol):
    """The program around a node. Only the host may change what belongs to the whole process, such as its signals."""

    machine: SessionMachine
    machine_id: MachineId | None
    """None: the key-value store."""
    memory_bytes: int
    """The memory that the node may use; 0: unknown."""
    is_temporary: bool
    """Whether the host deletes the node's data when it stops."""
    runtime_type: type[Runtime]
    tls_directory: Path | None
    """The directory with the node's files for TLS; None: `tls` in the data directory."""

    def paused_seconds(self, since: float) -> float:
        """Return for how many seconds this process did not run since a time of BOOT_CLOCK."""

    def machine_warnings(self) -> list[str]:
        """Return the warnings about an embedded machine."""

    def listed_voters(self) -> Set[str] | None:
        """Return the names of the voters that the node's cluster file lists now; None: it has no usable file."""

    def unfinished_join(self) -> Joining | None:
        """Return what the join of a node of the boot line still lacks; None: nothing."""

    def cluster_file_problem(self) -> str:
        """Return why the node's cluster file would stop its next start; empty: it would not, or there is none."""

    def attach(self, runtime: Runtime, replica: Replica, on_settings: Callable[[NodeSettings], None]) -> SettingsSource:
        """Called once when the node's files and its port are open. `on_settings` takes settings that changed."""

    def before_loading(self) -> None:
        """Called last before the node loads its data."""

    def loaded(self) -> None:
        """Called when the node has loaded its data. `Runtime.stop()` works from now on."""

    async def serving(self, replica: Replica) -> None:
        """Runs as a task from the time that the node accepts connections until it ends."""
