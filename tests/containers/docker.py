"""Stands in for `docker`, with the commands and options that our pages use. It talks to no daemon.

Three commands are its own: `health NAME` runs a health check once, `exit-code NAME` prints how a container has ended,
and `restart-daemon` does to the containers what a restart of Docker does.
"""

import argparse
import sys
import uuid
from pathlib import Path

from tests.containers.compose import Project
from tests.containers.container import Container, Mount
from tests.containers.images import Image, build, state


def parse(words: list[str], flags: str = "", options: str = "") -> argparse.Namespace:
    parser = argparse.ArgumentParser("docker", allow_abbrev=False, add_help=False)
    for flag in flags.split():
        parser.add_argument(flag, action="store_true")
    for option in options.split():
        parser.add_argument(option, default="")
    parser.add_argument("subject")
    parser.add_argument("rest", nargs=argparse.REMAINDER)
    return parser.parse_args(words)


def set_command(image: Image, given: argparse.Namespace) -> None:
    if given.entrypoint:
        image.entrypoint, image.command = [given.entrypoint], []
    image.command = given.rest or image.command


def add_mount(container: Container, given: argparse.Namespace) -> None:
    if given.v:
        source, target, mode = given.v.split(":")
        container.mounts.append(Mount(source, target, mode == "ro"))


def run(words: list[str]) -> int:
    given = parse(words, "--rm --detach", "--name -p -v --network --user --entrypoint")
    container = Container(given.name or uuid.uuid4().hex, Image.named(given.subject))
    set_command(container.image, given)
    container.image.user = given.user or container.image.user
    container.aliases = [container.name]
    if given.network:
        assert state("networks", given.network).exists(), given.network
        container.network = given.network
    if given.p:
        host, published, port = given.p.split(":")
        container.ports.append((host, int(published), int(port)))
    add_mount(container, given)
    if not given.detach:
        return container.run()
    container.start()
    return 0


def compose_run(words: list[str]) -> int:
    given = parse(words, "--rm -T", "-v --entrypoint")
    container = Project().container(given.subject)
    container.name, container.ports = uuid.uuid4().hex, []
    add_mount(container, given)
    set_command(container.image, given)
    return container.run()


def restart_daemon() -> None:
    """A container that stops in order exits with 0, so `on-failure` does not start it again."""
    running = [container for container in Container.all() if container.exit_code is None]
    for container in running:
        container.stop()
    for container in running:
        if container.restart in ("always", "unless-stopped"):
            container.start()


def main(words: list[str]) -> int:
    match words:
        case ["build", *rest]:
            given = parse(rest, options="-t -f --target")
            build(given.t, Path(given.f), Path(given.subject), given.target)
        case ["run", *rest]:
            return run(rest)
        case ["stop", name]:
            Container.named(name).stop()
        case ["compose", "up", "--build", "--detach", "--wait"]:
            Project().up()
        case ["compose", "run", *rest]:
            return compose_run(rest)
        case ["compose", "down"] | ["compose", "down", "--volumes"]:
            Project().down("--volumes" in words)
        case ["health", name]:
            return int(not Container.named(name).is_healthy())
        case ["exit-code", name]:
            print(Container.named(name).exit_code)
        case ["restart-daemon"]:
            restart_daemon()
        case _:
            raise NotImplementedError(words)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
