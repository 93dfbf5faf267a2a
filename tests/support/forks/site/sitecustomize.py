"""If this Python was started for raftnode or raftctl, lets a fork of server.py do the work, and ends as that does.

Every Python that a test starts finds this file on its PYTHONPATH, also that of an earlier release.
"""

import marshal
import os
import sys

VARIABLE = "RAFT_TEST_FORKS"
"""The id of the process whose children start for real, a colon, and the directory with the servers' sockets."""

SERVERS = {"raftnode": 3, "raftctl": 1}
"""Forks share their server's hash seed, which could hide that replicas depend on the order of a set."""


def surroundings() -> list[object]:
    """Return what a fork cannot take over. The server refuses a process in which it differs."""
    with open("/proc/self/status", encoding="utf-8") as status:
        fixed = ("Uid", "Gid", "Groups", "CapEff", "NoNewPrivs", "Seccomp", "SigBlk", "TracerPid", "Cpus_allowed")
        rights = [line for line in status if line.startswith(fixed)]
    namespaces = [os.readlink(f"/proc/self/ns/{kind}") for kind in ("pid", "user")]
    read_at_start = {name for name in os.environ if name.startswith(("PYTHON", "LD_"))} - {"PYTHON", "PYTHONUNBUFFERED"}
    variables = sorted((name, os.environ[name]) for name in read_at_start)
    return [os.path.realpath(f"{sys.prefix}/lib"), rights, namespaces, variables]


def request(server: str, command: list[str], files: dict[int, int], *, stands_in: bool):
    """Have a command run with these files, by descriptor. Return the connection and the pid; None if it is refused.

    When the process ends, the connection gets its exit code. If the connection ends first, the process is killed.
    """
    import signal
    import socket

    umask = os.umask(0o22)
    os.umask(umask)
    wish = {
        "command": command,
        "descriptors": list(files),
        "environment": dict(os.environ),
        "ignored": [int(number) for number in signal.valid_signals() if signal.getsignal(number) == signal.SIG_IGN],
        "pid": os.getpid(),
        "stands_in": stands_in,
        "surroundings": surroundings(),
        "umask": umask,
    }
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    if connection.connect_ex(server) == 0:
        socket.send_fds(connection, [marshal.dumps(wish)], list(files.values()))
        if (said := connection.recv(16)).startswith(b"pid "):
            return connection, int(said[4:])
    connection.close()
    return None


def _program(tests: int) -> str:
    """Return the program that a fork may run in place of this process; "" if there is none."""
    words = sys.orig_argv[1 + sys.flags.safe_path :]
    if words[:1] == ["-m"]:
        # Another checkout in the working directory would come first.
        is_ours = sys.flags.safe_path or not os.path.exists("raftnode/main.py") or os.getcwd() in sys.path
        program = words[1] if is_ours else ""
    else:
        program = words[0].removeprefix(os.path.dirname(sys.executable) + "/") if words else ""
    # A test may inspect or stop its own children. `cluster up` finds a node by its lock, and gives it a session.
    is_watched = os.getppid() == tests and not (program == "raftnode" and os.getsid(0) == os.getpid())
    # These depend on their process group, and on their terminal.
    runs_jobs = not {"lock", "elect", "watch"}.isdisjoint(words) or any(map(os.isatty, range(3)))
    return program if program in SERVERS and not is_watched and not runs_jobs and not _holds_lock() else ""


def _holds_lock() -> bool:
    """A gateway of `cluster up` has its lock before it starts. Its signals go to the holder, and SIGSTOP ends there."""
    with open("/proc/locks", encoding="ascii") as locks:
        return f" {os.getpid()} " in locks.read()


def _stand_in(directory: str, program: str) -> None:
    """Pass signals on to a fork, and end as it ends. Return only if the server refuses."""
    import signal

    files = {int(name): int(name) for name in os.listdir("/proc/self/fd") if os.path.exists(f"/proc/self/fd/{name}")}
    server = f"{directory}/{program}-{os.getpid() % SERVERS[program]}"
    if not (started := request(server, [sys.executable, *sys.orig_argv[1:]], files, stands_in=True)):
        return
    connection, pid = started
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        signal.signal(number, lambda number, _: os.path.exists(f"/proc/{pid}") and os.kill(pid, number))
    if not (said := connection.recv(16)):
        # The server is killed when the tests' process has ended.
        os.kill(pid, signal.SIGKILL)
    code = int(said or -signal.SIGKILL)
    if code < 0:
        if -code != signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        signal.raise_signal(-code)
    os._exit(code)


if __name__ == "sitecustomize" and VARIABLE in os.environ:
    _tests, _, _directory = os.environ[VARIABLE].partition(":")
    if _found := _program(int(_tests)):
        _stand_in(_directory, _found)
