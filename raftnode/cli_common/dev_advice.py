"""The advice that leads to the temporary node of `raftnode run --dev`, and from it to a cluster that lasts."""

from typing import Final

from raftnode.cli_common.advice import advise_shell, raftctl

TRY_DEV: Final = advise_shell("for a temporary node to develop against", "raftnode run --dev")

INIT_CLUSTER: Final = raftctl("cluster init ./demo")
KEEP_DATA: Final = "for a cluster that keeps its data: " + INIT_CLUSTER
REPLACE_DEV: Final = "for a cluster that keeps its data, stop that node, which may have its port; then: " + INIT_CLUSTER
