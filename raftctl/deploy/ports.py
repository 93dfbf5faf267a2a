"""Tries one port, from this computer or from a machine, and forwards it over ssh."""

import enum
import re
import select
import shlex
import socket
import subprocess
from contextlib import ExitStack, closing
from typing import Final

from raftctl.deploy.ssh import MachineError, Ssh, SshCall
from raftnode.client.connections.dialer import LOOPBACK, Dialer
from raftnode.client.deadline import Deadline
from raftnode.wire.address import parse_address

PROBE_S: Final = 2
LOGIN_S: Final = 30.0
REFUSAL_S: Final = 0.2
"""How long ssh may take to close a connection after sshd has refused to forward it."""
PROBED: Final = "raftctl-probe: done"


class Port(enum.Enum):
    """The outcome of a connection attempt."""

    OPEN = enum.auto()
    REFUSED = enum.auto()
    SILENT = enum.auto()


def probe_from_here(address: str) -> Port:
    """Try to connect to an address without a forward."""
    deadline = Deadline(PROBE_S)
    try:
        with closing(Dialer(*parse_address(address), is_direct=True)) as dialer:
            while (connected := dialer.advance()) is None:
                if deadline.passed:
                    return Port.SILENT
                poll = select.poll()
                poll.register(dialer, select.POLLOUT if dialer.wants_to_write else select.POLLIN)
                poll.poll(1000 * (deadline.remaining() if dialer.wait_s is None else dialer.wait_s))
    except ConnectionRefusedError:
        return Port.REFUSED
    except OSError:
        return Port.SILENT
    connected.close()
    return Port.OPEN


def probe_from_machine(ssh: Ssh, host: str, address: str) -> Port:
    """Try to connect to an address from a machine. This login may share an ssh master. Raises MachineError."""
    with ssh.started(host, _probe_script(address), subprocess.PIPE) as call:
        return _probe(call)


def _probe_script(address: str) -> str:
    """Return a script that tries the address once for each line of its input."""
    target = shlex.quote("/dev/tcp/{}/{}".format(*parse_address(address)))
    attempt = f"""LC_ALL=C timeout {PROBE_S} bash -c ': <"$0"' {target} 2>&1 </dev/null && echo open"""
    return f"while read -r line; do {attempt}; printf '{PROBED}'; done"


def _probe(call: SshCall) -> Port:
    output = call.exchange(b"\n", PROBED.encode(), LOGIN_S)
    if output.endswith(b"open\n"):
        return Port.OPEN
    return Port.REFUSED if b"Connection refused" in output else Port.SILENT


class Forward:
    """One login that forwards a loopback port to an address. All but `close()` raise MachineError.

    Its script ends with its input, so ssh exits even if this process is killed.
    """

    def __init__(self, ssh: Ssh, host: str, address: str) -> None:
        self.host = host
        try:
            with socket.create_server((LOOPBACK, 0)) as free:
                self.port: int = free.getsockname()[1]
        except OSError as error:
            raise MachineError(f"there is no loopback port: {error.strerror}") from error
        options = [
            # A shared connection would keep the port after the command.
            "-oControlPath=none",
            "-oClearAllForwardings=no",
            # Another login may hold the ports of a LocalForward in ~/.ssh/config.
            "-oExitOnForwardFailure=no",
            "-oLogLevel=INFO",
            *("-L", f"{LOOPBACK}:{self.port}:{address}"),
        ]
        self._login = ExitStack()
        self._call = self._login.enter_context(ssh.started(host, _probe_script(address), subprocess.PIPE, options))

    @property
    def has_ended(self) -> bool:
        return self._call.process.poll() is not None

    def probe(self) -> Port:
        """Try to connect to the address from the machine."""
        if self.has_ended:
            self._call.wait(0)
        return _probe(self._call)

    def check(self) -> None:
        """Raise MachineError if ssh does not pass connections on."""
        was_open = self.probe() is Port.OPEN
        try:
            with socket.create_connection((LOOPBACK, self.port), PROBE_S) as connection:
                # sshd answers in order, so its refusal arrives before the end of this round trip.
                is_open = self.probe() is Port.OPEN
                select.select([connection], [], [], REFUSAL_S)
        except OSError as error:
            raise MachineError(f"ssh does not listen on port {self.port}: {error}") from error
        messages = self._call.messages()
        if "administratively prohibited" in messages:
            raise MachineError("its sshd forbids forwarding (see AllowTcpForwarding, PermitOpen and authorized_keys)")
        if was_open and is_open and (failure := re.search(r"open failed: ([^\r\n]*)", messages)):
            # For example, SELinux may keep sshd from a port that the login's shell reaches.
            raise MachineError(f"its sshd does not forward the port: {failure[1]}")
        if f"cannot listen to port: {self.port}" in messages:
            raise MachineError(f"another program has taken port {self.port}")

    def close(self) -> None:
        self._login.close()
