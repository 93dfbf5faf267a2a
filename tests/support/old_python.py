"""Makes this Python look like one that was built for an old C library, as those of conda-forge and uv are."""

import os
import subprocess
import sys
from pathlib import Path

MISSING = {
    "os": """O_PATH O_TMPFILE P_PIDFD SEEK_DATA SEEK_HOLE MFD_CLOEXEC RWF_DSYNC RWF_NOWAIT RWF_SYNC copy_file_range
        getrandom memfd_create pidfd_open""",
    "signal": "pidfd_send_signal",
    "socket": "IP_BIND_ADDRESS_NO_PORT MSG_FASTOPEN TCP_FASTOPEN TCP_NOTSENT_LOWAT TCP_USER_TIMEOUT",
    "select": "EPOLLEXCLUSIVE",
    "time": "CLOCK_BOOTTIME CLOCK_TAI",
    "fcntl": "F_ADD_SEALS F_GETPIPE_SZ F_SETPIPE_SZ F_OFD_GETLK F_OFD_SETLK F_OFD_SETLKW",
    "resource": "prlimit",
}
"""What such a build may lack, as far as a server could use it."""

NAMES = [(module, name) for module, names in MISSING.items() for name in names.split()]

REMOVE = f"for module, name in {NAMES}:\n    vars(__import__(module)).pop(name, None)\n"
"""A program that removes them."""

LINUX_ONLY = {
    "os": """CLONE_* EFD_* GRND_* MFD_* O_DIRECT O_LARGEFILE O_NOATIME O_RSYNC POSIX_FADV_* RWF_* SCHED_BATCH SCHED_IDLE
        SPLICE_* eventfd* fdatasync getres?id *xattr pipe2 posix_fadvise posix_fallocate sched_?etaffinity setns
        setres?id splice timerfd_* unshare waitid""",
    "signal": "SIGPWR SIGRT* SIGSTKFLT sigtimedwait sigwaitinfo",
    "socket": """AF_NETLINK AF_PACKET MSG_MORE MSG_NOSIGNAL SOCK_CLOEXEC SOCK_NONBLOCK SO_BINDTODEVICE SO_DOMAIN
        SO_PASSCRED SO_PEERCRED SO_PROTOCOL TCP_CONGESTION TCP_CORK TCP_INFO TCP_KEEPIDLE TCP_QUICKACK""",
    "select": "epoll EPOLL*",
    "time": "pthread_getcpuclockid",
}
"""Patterns for further names that the Python of macOS lacks."""

_PATTERNS = {module: f"{names} {LINUX_ONLY.get(module, '')}".split() for module, names in MISSING.items()}

_HIDDEN = ("/proc/", "/sys/", "/dev/shm/")

WITHOUT_LINUX = f"""
import fnmatch, sys, types
for module, patterns in {_PATTERNS}.items():
    native = {{"os": "posix", "signal": "_signal", "socket": "_socket"}}.get(module, module)
    for names in (vars(__import__(native)), vars(sys.modules.get(module, sys.modules[native]))):
        for pattern in patterns:
            for name in fnmatch.filter(names, pattern):
                del names[name]
sys.platform = "darwin"
# urllib.request imports this module of macOS.
sys.modules["_scproxy"] = types.SimpleNamespace(_get_proxies=dict, _get_proxy_settings=dict)

import os

# The module has chosen this function while it had sched_getaffinity().
os.process_cpu_count = os.cpu_count

def refuse_hidden(path):
    if isinstance(path, (str, bytes, os.PathLike)) and (os.fsdecode(path) + "/").startswith({_HIDDEN}):
        raise FileNotFoundError(2, os.strerror(2), path)

def hiding(function):
    return lambda path, *more, **options: refuse_hidden(path) or function(path, *more, **options)

sys.addaudithook(lambda event, words: event in ("open", "os.listdir", "os.scandir") and refuse_hidden(words[0]))
os.stat, os.lstat, os.readlink = map(hiding, (os.stat, os.lstat, os.readlink))
"""
"""A program that calls the platform macOS, hides Linux's directories, and removes the names of both lists."""


def on_macos(program: str) -> list[str]:
    """Return the command line of raftctl or raftnode in such a Python. The processes that it starts are on Linux."""
    return [sys.executable, "-c", f"{WITHOUT_LINUX}from {program}.__main__ import main; main()"]


def output_of(program: str) -> str:
    """Run a program without these names, and return what it prints. It must succeed."""
    done = subprocess.run([sys.executable, "-c", REMOVE + program], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def python_path(folder: Path) -> str:
    """Return a PYTHONPATH with which every Python starts without these names."""
    (folder / "sitecustomize.py").write_text(REMOVE)
    return os.pathsep.join(filter(None, (str(folder), os.environ.get("PYTHONPATH"))))
