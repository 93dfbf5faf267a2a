"""Finds the gateways that `cluster up --gateway` has started on this machine."""

from pathlib import Path
from typing import NamedTuple

from raftctl.launcher.gateways import URL_FILE, gateway_of
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile
lazy from raftctl.launcher.processes import locked_by


class LocalGateway(NamedTuple):
    """A gateway as it was last started."""

    url: str
    log: str
    process: int | None
    """None if it does not run."""

    def port_in(self, registered: str) -> int | None:
        """Return the port of the URL that the cluster has for this gateway; None if that URL is of another host.

        After a failed start, `url` has another port than the one that clients know.
        """
        host, _, port = registered.rpartition(":")
        return int(port) if host == self.url.rpartition(":")[0] and port.isdecimal() else None


def started_gateways(file: ClusterFile) -> dict[str, LocalGateway]:
    """Return the gateways by the names of their nodes, including nodes that were deleted from the file."""
    parent = Path(gateway_of(file, file.nodes[0]).data_path).parent
    found = {}
    for path in parent.glob(f"*/{URL_FILE}"):
        try:
            url = path.read_text(encoding="utf-8").strip()
        except OSError, ValueError:
            # Nothing is known about this gateway, so it gets the general advice.
            continue
        directory = path.parent
        found[directory.name] = LocalGateway(url, str(directory / data_files.LOG), locked_by(str(directory)))
    return found
