"""The services of the Compose file in the working directory. A key that this module does not know is an error."""

import json
import subprocess
from graphlib import TopologicalSorter
from pathlib import Path

from tests.containers.container import Container, Mount
from tests.containers.images import Image, build, state
from tests.support.waiting import wait_until

APPLIED = {
    *("build", "command", "depends_on", "entrypoint", "environment", "healthcheck", "hostname", "image", "networks"),
    *("ports", "profiles", "read_only", "restart", "user", "volumes", "working_dir"),
}
IGNORED = {"cap_drop", "security_opt", "stop_grace_period", "ulimits"}
"""No container gains privileges, and only root has capabilities."""


def read_project(directory: Path) -> dict:
    """Return the file with its anchors, defaults and paths resolved. That needs no daemon."""
    command = ["docker-compose", "--profile", "*", "config", "--format", "json"]
    text = subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, text=True, check=True).stdout
    return json.loads(text.replace("$$", "$"))


class Project:
    def __init__(self) -> None:
        self._file = read_project(Path.cwd())
        self._services = self._file["services"]
        self._network = self._file["networks"]["default"]["name"]

    def up(self) -> None:
        """Build, start the services in their order, and wait until they are healthy. Running ones stay."""
        active = {name: service for name, service in self._services.items() if "profiles" not in service}
        for service in active.values():
            if source := service.get("build"):
                context = Path(source["context"])
                build(service["image"], context / source["dockerfile"], context, source.get("target", ""))
        running = {container.name for container in Container.all() if container.exit_code is None}
        needs = {name: service.get("depends_on", {}) for name, service in active.items()}
        for name in TopologicalSorter(needs).static_order():
            for other, need in needs[name].items():
                assert need["condition"] == "service_completed_successfully", need
                _await_success(self.container(other))
            if (container := self.container(name)).name not in running:
                container.start()
        for container in map(self.container, active):
            if container.image.health_check:
                wait_until(container.is_healthy)

    def down(self, with_volumes: bool) -> None:
        for container in Container.all():
            if container.network == self._network:
                container.remove()
        if with_volumes:
            volumes = [state("volumes", volume["name"]) for volume in self._file["volumes"].values()]
            subprocess.run(["rm", "-rf", *volumes], check=True)

    def container(self, name: str) -> Container:
        service = {key: value for key, value in self._services[name].items() if value is not None}
        assert service.keys() <= APPLIED | IGNORED, service.keys() - APPLIED - IGNORED
        assert list(service["networks"]) == ["default"]
        container = Container(
            f"{self._file['name']}-{name}-1",
            _image_of(service),
            hostname=service.get("hostname", "container"),
            network=self._network,
            aliases=[name],
            ports=[(p.get("host_ip", ""), int(p["published"]), p["target"]) for p in service.get("ports", ())],
            directory=service.get("working_dir", "/"),
            is_read_only=service.get("read_only", False),
            restart=service.get("restart", "no"),
        )
        for volume in service.get("volumes", ()):
            source, target, is_read_only = volume["source"], volume["target"], volume.get("read_only", False)
            if volume["type"] == "bind":
                if not Path(source).exists():
                    Path(source).mkdir()
                container.mounts.append(Mount(source, target, is_read_only))
            else:
                container.add_volume(self._file["volumes"][source]["name"], target, is_read_only)
        return container


def _image_of(service: dict) -> Image:
    image = Image.named(service["image"])
    image.user = service.get("user", image.user)
    image.environment |= service.get("environment", {})
    if "entrypoint" in service:
        image.entrypoint, image.command = service["entrypoint"], []
    image.command = service.get("command", image.command)
    if "healthcheck" in service:
        kind, *words = service["healthcheck"]["test"]
        image.health_check = {"CMD": words, "CMD-SHELL": ["sh", "-c", *words]}[kind]
    return image


def _await_success(container: Container) -> None:
    wait_until(lambda: container.exit_code is not None)
    assert container.exit_code == 0, state("logs", container.name).read_text()
