"""Programs that start once keep working while all members are replaced, and through a reboot of all nodes."""

import shlex
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from queue import SimpleQueue

from raftnode.client import Change, Client
from tests.support.processes import READY_SECONDS, ProcessCluster, python_module, running_cluster


@contextmanager
def watch_command(endpoint: str, directory: Path) -> Iterator[SimpleQueue[str]]:
    """Run `kv watch`, whose COMMAND reads the changed key with raftctl. Give the lines that it prints."""
    script = (
        f'{shlex.join(python_module("raftctl", "kv", "get", "--timeout", "20s"))} "$RAFT_KEY" >&2 && echo $RAFT_KEY'
    )
    options = ("-e", endpoint, "--after", "0", "--state", str(directory / "state"))
    words = python_module("raftctl", "kv", "watch", "k/", *options, "--", "sh", "-c", script)
    lines: SimpleQueue[str] = SimpleQueue()
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as process:

        def read() -> None:
            for line in process.stdout or ():
                lines.put(line.strip())

        reader = threading.Thread(target=read)
        reader.start()
        try:
            yield lines
        finally:
            process.terminate()
            reader.join()


def replace_member(cluster: ProcessCluster, old: str, new: str) -> None:
    cluster.join(new)
    cluster.start(new)
    cluster.raftctl("member", "replace", old, new, "--address", cluster.addresses[new], "--yes")
    cluster.kill(old)
    cluster.names.remove(old)
    del cluster.addresses[old]


def test_programs_outlast_the_replacement_of_all_members_and_a_reboot(tmp_path: Path) -> None:
    """Each client does only one thing, and no key changes during the replacement."""
    with running_cluster(tmp_path) as cluster, ExitStack() as stack:
        first = cluster.endpoints[0]
        lines = stack.enter_context(watch_command(first, tmp_path))
        mirroring, holding = (stack.enter_context(Client(first, timeout=READY_SECONDS)) for _ in range(2))
        changes: SimpleQueue[Change] = SimpleQueue()
        stack.enter_context(mirroring.mirror("k/", on_change=changes.put))
        held = stack.enter_context(holding.lock("lock", ttl=120))

        def write(key: str) -> None:
            with Client(cluster.endpoints, timeout=READY_SECONDS) as writer:
                writer.put(key, "1")
            assert changes.get(timeout=READY_SECONDS).key == key.encode()
            assert lines.get(timeout=READY_SECONDS) == key

        write("k/first")
        for number in (1, 2, 3):
            replace_member(cluster, f"n{number}", f"n{number + 3}")
        write("k/replaced")
        cluster.kill()
        cluster.start()
        cluster.wait_leader()
        write("k/rebooted")
        holding.put("fenced", "1", locked=held)
