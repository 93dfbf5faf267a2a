"""The pytest plugin, as users load it: each test runs pytest on a small project."""

import os
import re
import signal
import subprocess
import sys
import textwrap

import pytest

import raftnode.testing.pytest as plugin
from raftnode.client.deadline import Deadline
from raftnode.testing.nodes import READY_SECONDS

"""Each test runs pytest with several clusters, which has a time limit for each test itself."""

pytest_plugins = ["pytester"]

PROJECT = """
    import multiprocessing
    import threading
    import time
    from contextlib import suppress

    import pytest

    from raftnode.client import Client, ClientError
    from raftnode.testing.cluster import RaftCluster


    def call_service(endpoints: str) -> None:
        with Client(endpoints, timeout=30.0) as client:
            client.incr("calls")


    def test_service_lives_through_faults(raft_cluster: RaftCluster) -> None:
        def call(method: str) -> None:
            service = multiprocessing.get_context(method).Process(
                target=call_service, args=(raft_cluster.endpoints_string,)
            )
            service.start()
            service.join()
            assert service.exitcode == 0

        killed = raft_cluster.kill_leader()
        call("fork")
        raft_cluster.start(killed)
        with raft_cluster.freeze():
            call("spawn")
        with raft_cluster.cut():
            call("fork")
        assert raft_cluster.client().incr("calls") == 4


    def write_without_end(endpoint: str) -> None:
        with Client(endpoint, timeout=0.2) as client:
            while True:
                time.sleep(0.01)
                with suppress(ClientError):
                    client.put("late", "1")


    @pytest.mark.parametrize("run", range(4))
    def test_store_is_empty(raft_client: Client, run: int) -> None:
        assert list(raft_client.list()) == []
        raft_client.put("first", "1")
        (member,) = raft_client.members()
        threading.Thread(target=write_without_end, args=(member.address,), daemon=True).start()
        assert run != 1, "fails in the middle"
"""

SUBPROCESS = """
    import os
    import subprocess
    import sys

    SERVICE = "from raftnode.client import Client; Client.from_environment(timeout=30).incr('calls')"


    def test_subprocesses_reach_the_cluster(raft_cluster) -> None:
        subprocess.run([sys.executable, "-c", SERVICE], env=raft_cluster.environment, check=True)
        increment = [sys.executable, "-m", "raftctl", "kv", "incr", "calls", "--timeout", "30s"]
        subprocess.run(increment, env=os.environ | raft_cluster.environment, check=True)
        assert raft_cluster.client().incr("calls") == 3
        cluster_id = raft_cluster.client().status()[0].cluster_id
        assert raft_cluster.environment["RAFTCTL_PINNED"].startswith(cluster_id)
        assert (raft_cluster.environment["OTHER"], os.environ["RAFTCTL_CONTEXT"]) == ("kept", "prod")
"""

HANGING = """
    import time
    from pathlib import Path


    def test_hangs(raft_cluster) -> None:
        raft_cluster.freeze()
        Path("frozen").touch()
        time.sleep(600)
"""

CONFTEST = """
    import os
    from pathlib import Path

    from raftnode.testing.nodes import watched_group

    pytest_plugins = ["raftnode.testing.pytest"]
    (Path(__file__).parent / f"{watched_group(os.getpid())}.group").touch()
"""


@pytest.fixture
def project(pytester: pytest.Pytester) -> pytest.Pytester:
    """A user's project that turns warnings into errors. Each pytest process leaves the id of its nodes' group."""
    pytester.makeini("[pytest]\nfilterwarnings = error\n")
    pytester.makeconftest(textwrap.dedent(CONFTEST))
    return pytester


def wait_ended(project: pytest.Pytester) -> None:
    """Wait until every process that the plugin has started is gone."""
    groups = [int(file.stem) for file in project.path.glob("*.group")]
    assert groups
    deadline = Deadline(READY_SECONDS)
    while left := [group for group in groups if is_alive(group)]:
        assert deadline.pause(), left


def is_alive(group: int) -> bool:
    """Return whether a process group has a process."""
    try:
        os.killpg(group, 0)
    except ProcessLookupError:
        return False
    return True


XDIST = ("-n", "4", "-W", "ignore:This process:DeprecationWarning")
"""A worker of xdist has threads, so Python warns at a fork there. Without xdist, a warning would be the plugin's."""


@pytest.mark.parametrize("options", [(), XDIST], ids=["alone", "xdist"])
def test_a_project_runs_with_and_without_xdist(project: pytest.Pytester, options: tuple[str, ...]) -> None:
    """Each test has an empty store, also after one that failed, and while threads of earlier tests go on writing.

    Forked and spawned services reach a cluster whose leader was killed, frozen or cut off.
    """
    project.makepyfile(textwrap.dedent(PROJECT))
    result = project.runpytest_subprocess("-p", "no:cacheprovider", *options)
    result.assert_outcomes(passed=4, failed=1)
    result.stdout.fnmatch_lines(["*AssertionError: fails in the middle"])
    wait_ended(project)


def test_a_subprocess_gets_the_variables_of_the_cluster_and_not_the_developers(
    project: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    own = {"ENDPOINTS": "127.0.0.1:1", "CONTEXT": "prod", "CREDENTIALS": "missing", "TOKEN_FILE": "missing"}
    for name, value in own.items():
        monkeypatch.setenv(f"RAFTCTL_{name}", value)
    monkeypatch.setenv("OTHER", "kept")
    project.makepyfile(textwrap.dedent(SUBPROCESS))
    project.runpytest_subprocess().assert_outcomes(passed=1)


def test_the_documented_example_runs_as_written(project: pytest.Pytester) -> None:
    """Its files are the indented blocks of the plugin's docstring, each under a comment with its name."""
    assert plugin.__doc__ is not None
    blocks = re.findall(r"^    # (\w+\.py)\n((?:    .*\n|\n)+)", plugin.__doc__, re.MULTILINE)
    assert [name for name, _ in blocks] == ["visits.py", "conftest.py", "test_visits.py"]
    for name, text in blocks:
        (project.path / name).write_text(textwrap.dedent(text))
    project.runpytest_subprocess().assert_outcomes(passed=2)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=lambda number: number.name)
def test_no_process_outlives_pytest(project: pytest.Pytester, number: signal.Signals) -> None:
    """Ctrl-C and kill -9, while a node is frozen."""
    project.makepyfile(textwrap.dedent(HANGING))
    run = subprocess.Popen([sys.executable, "-m", "pytest", "-p", "no:cacheprovider"], stdout=subprocess.DEVNULL)
    try:
        deadline = Deadline(READY_SECONDS)
        while not (project.path / "frozen").exists():
            assert deadline.pause()
        run.send_signal(number)
        run.wait(READY_SECONDS)
    finally:
        run.kill()
        run.wait()
    wait_ended(project)


def test_raftnode_does_not_need_pytest() -> None:
    """Only the plugin imports it."""
    code = "import sys; sys.modules['pytest'] = None; import raftnode.client, raftnode.testing.cluster"
    subprocess.run([sys.executable, "-c", code], check=True)
