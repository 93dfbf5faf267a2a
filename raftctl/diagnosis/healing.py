"""What to do about damage in the data directory of a running node. For `doctor` and `log verify`."""

import os
from collections.abc import Iterable
from typing import Final, NamedTuple

from raftnode.cli_common.advice import advise_shell
from raftnode.config import data_files
from raftnode.config.cluster_file import reload_command
from raftnode.storage.damage import ONLY_WITH_QUORUM

KEEP_RUNNING: Final = "do not restart the node, because it may not start again"
REPLACE_DAMAGED: Final = f"replace the member, but {ONLY_WITH_QUORUM}: see REPLACE A NODE in raft-operations(7)"


class Healing(NamedTuple):
    """What to do while the node keeps running."""

    step: str
    command: str
    """The command for `step`; empty: there is none."""
    otherwise: str

    @property
    def advice(self) -> str:
        """The step, its command and the alternative in one sentence."""
        step = advise_shell(self.step, self.command) if self.command else self.step
        return step + f"; {self.otherwise}"


def advise_healing(data_dir: str, files: Iterable[str], *, is_embedded: bool) -> Healing:
    """Return how a running node gets rid of the damage in these files."""
    healed = {os.path.abspath(os.path.join(data_dir, name)) for name in (data_files.WAL, data_files.SNAPSHOTS)}
    if not any(os.path.dirname(os.path.abspath(file)) in healed for file in files):
        return Healing("a node heals only log segments and snapshots", "", f"while it still runs, {REPLACE_DAMAGED}")
    stays = f"if the damage remains (as before version 0.3.0, or with storage.scrub_interval = 0), {REPLACE_DAMAGED}"
    if is_embedded:
        return Healing("it finds and heals the damage in its daily check", "", stays)
    return Healing("make it check and heal its files", reload_command(data_dir), stays)
