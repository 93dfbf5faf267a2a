"""Runs an image with bubblewrap: as PID 1, as its user, with its mounts, and with an address on the host's bridge.

As in Docker's networks, a name resolves only while its container runs. Each start gets a new address. As a program,
this module runs the container that its argument names.
"""

import contextlib
import ipaddress
import json
import os
import signal
import socket
import subprocess
import sys
import threading
import uuid
from collections.abc import Iterator
from pathlib import Path

import msgspec

from tests.containers.base_image import system_options
from tests.containers.images import Image, state
from tests.support.waiting import wait_until

SUBNET = ipaddress.ip_network("172.30.0.0/16")
BRIDGE = "containers"


class Mount(msgspec.Struct):
    source: str
    target: str
    is_read_only: bool = False


class Container(msgspec.Struct):
    name: str
    image: Image
    """With the changes that the container's options make."""
    hostname: str = "container"
    network: str = "bridge"
    aliases: list[str] = []
    mounts: list[Mount] = []
    ports: list[tuple[str, int, int]] = []
    """The host's address and port, and the container's port."""
    directory: str = "/"
    is_read_only: bool = False
    restart: str = "no"

    @classmethod
    def named(cls, name: str) -> Container:
        return msgspec.json.decode(state("containers", name).read_bytes(), type=cls)

    @classmethod
    def all(cls) -> list[Container]:
        return [cls.named(path.name) for path in sorted(state("containers").glob("*"))]

    def add_volume(self, name: str, target: str, is_read_only: bool = False) -> None:
        """Mount a volume. An empty one gets the owner, the mode and the files of the image's directory."""
        volume, original = state("volumes", name), Path(self.image.root + target)
        volume.mkdir(exist_ok=True)
        if original.exists() and not any(volume.iterdir()):
            subprocess.run(["cp", "-aT", original, volume], check=True)
        self.mounts.append(Mount(str(volume), target, is_read_only))

    def run(self) -> int:
        """Run to the end, with this process's streams. Return the exit code."""
        for target in set(self.image.volumes) - {mount.target for mount in self.mounts}:
            self.add_volume(uuid.uuid4().hex, target)
        with self._connected() as (namespace, address), state("started", self.name).open("w") as started:
            for host, published, port in self.ports:
                listener = socket.create_server((host, published))
                threading.Thread(target=_publish, args=(listener, (address, port)), daemon=True).start()
            sandbox = ["ip", "netns", "exec", namespace, "bwrap", *self._options(), "--info-fd", str(started.fileno())]
            command = self._as_user([*self.image.entrypoint, *self.image.command])
            return subprocess.run([*sandbox, *command], pass_fds=[started.fileno()]).returncode

    def start(self) -> None:
        """Run in the background."""
        state("containers", self.name).write_bytes(msgspec.json.encode(self))
        for kind in ("started", "ended"):
            state(kind, self.name).unlink(missing_ok=True)
        with state("logs", self.name).open("a") as log:
            command = [sys.executable, "-m", __name__, self.name]
            subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        wait_until(lambda: self._pid or self.exit_code is not None)

    def stop(self) -> None:
        if self.exit_code is None:
            os.kill(self._pid, signal.SIGTERM)
            wait_until(lambda: self.exit_code is not None)

    def remove(self) -> None:
        self.stop()
        state("containers", self.name).unlink()

    @property
    def exit_code(self) -> int | None:
        ended = state("ended", self.name)
        return int(text) if ended.exists() and (text := ended.read_text()) else None

    @property
    def _pid(self) -> int:
        started = state("started", self.name)
        return json.loads(text)["child-pid"] if started.exists() and "}" in (text := started.read_text()) else 0

    def is_healthy(self) -> bool:
        """Run the health check once."""
        assert self.image.health_check, f"{self.name} has no health check"
        assert self.exit_code is None, state("logs", self.name).read_text()
        inside = ["nsenter", f"--target={self._pid}", "--mount", "--net", "--pid", "--uts", "--root", "--wd"]
        check = [*inside, *self._as_user(self.image.health_check)]
        return subprocess.run(check, stdout=sys.stderr).returncode == 0

    def _options(self) -> list[str]:
        options = ["--overlay-src", self.image.root, "--tmp-overlay", "/", *system_options(), "--as-pid-1"]
        options += ["--hostname", self.hostname, "--ro-bind", str(state("networks", self.network)), "/etc/hosts"]
        for mount in self.mounts:
            options += ["--ro-bind" if mount.is_read_only else "--bind", mount.source, mount.target]
        return [*options, "--chdir", self.directory, *["--remount-ro", "/"] * self.is_read_only]

    def _as_user(self, command: list[str]) -> list[str]:
        uid, gid, home = self.image.user, "0", "/"
        for fields in (line.split(":") for line in Path(self.image.root, "etc/passwd").read_text().splitlines()):
            if self.image.user in (fields[0], fields[2]):
                uid, gid, home = fields[2], fields[3], fields[5]
        variables = {"HOME": home, "HOSTNAME": self.hostname, **self.image.environment}
        user = ["/usr/bin/setpriv", f"--reuid={uid}", f"--regid={gid}", "--clear-groups", "--inh-caps=-all"]
        return [*user, "/usr/bin/env", "-i", *(f"{name}={value}" for name, value in variables.items()), *command]

    @contextlib.contextmanager
    def _connected(self) -> Iterator[tuple[str, str]]:
        """Give a new network namespace and its address. Within the block, the container's names resolve to it."""
        with state("starts").open("ab", buffering=0) as counter:
            counter.write(b".")
            number = counter.tell()
        namespace, address, hosts = f"c{number}", str(SUBNET[1 + number]), state("networks", self.network)
        subprocess.run(["sh", "-ec", connection(namespace, address)], check=True)
        line = f" {address} {self.hostname} {' '.join(self.aliases)}\n".encode()
        with hosts.open("ab") as file:
            file.write(b"127.0.0.1 localhost\n" + line)
        try:
            yield namespace, address
        finally:
            # Comment the line out with one byte, because other containers may be reading the file.
            with hosts.open("r+b") as file:
                file.seek(file.read().index(line))
                file.write(b"#")
            subprocess.run(["ip", "netns", "delete", namespace], check=True)


def connection(namespace: str, address: str) -> str:
    """Return the script that makes a network namespace which reaches only the bridge."""
    return f"""
        ip netns add {namespace}
        ip link add {namespace} up master {BRIDGE} type veth peer name eth0 netns {namespace}
        ip -n {namespace} address add {address}/{SUBNET.prefixlen} dev eth0
        ip -n {namespace} link set eth0 up
        ip -n {namespace} link set lo up
    """


def _publish(listener: socket.socket, target: tuple[str, int]) -> None:
    """Forward connections as docker-proxy does: it accepts them, and closes them if the container does not listen."""
    while True:
        near, _ = listener.accept()
        try:
            far = socket.create_connection(target)
        except OSError:
            near.close()
            continue
        for ends in ((near, far), (far, near)):
            threading.Thread(target=_carry, args=ends, daemon=True).start()


def _carry(source: socket.socket, target: socket.socket) -> None:
    # A reset ends a connection as a close does.
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


if __name__ == "__main__":
    code = Container.named(sys.argv[1]).run()
    state("ended", sys.argv[1]).write_text(str(code))
