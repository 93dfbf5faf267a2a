"""Chooses between the two forms of `raftnode run`: the boot line, and the bare run of a data directory."""

from pathlib import Path

from raftnode.cli_common.errors import UsageError
from raftnode.daemon.run import run_node
from raftnode.wire.address import parse_node_name

_HELP = "see: raftnode run --help"


def start(
    *,
    data_dir: Path | None = None,
    config: Path | None = None,
    cluster_file: Path | None = None,
    name: str | None = None,
    credentials: Path | None = None,
    rejoin: bool = False,
) -> int:
    """Run a node with these options; return the process's exit code. Raises CommandError."""
    if cluster_file is None:
        if name is not None or credentials is not None or rejoin:
            raise UsageError("--cluster-file is missing", "--name, --credentials and --rejoin need it", _HELP)
        if data_dir is None:
            raise UsageError("--data-dir is missing", "give --data-dir DIR, or --cluster-file FILE --name NODE", _HELP)
        return run_node(data_dir, config)
    if name is None:
        raise UsageError("--name is missing", "--cluster-file needs the name of this machine's node", _HELP)
    try:
        parse_node_name(name)
    except ValueError as error:
        raise UsageError(f"--name cannot be {name[:80]!r}", f"it {error}", _HELP) from None
    from raftnode.daemon.boot.line import boot_node

    return boot_node(cluster_file, name, data_dir, config, credentials, rejoin=rejoin)
