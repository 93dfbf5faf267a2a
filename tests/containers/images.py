"""Follows a Dockerfile. An instruction that it does not know is an error."""

import hashlib
import json
import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path
from string import Template

import msgspec

from tests.containers import base_image

STATE_VARIABLE = "RAFT_TEST_DOCKER"


def state(*names: str) -> Path:
    """Return a path in the directory with the images, containers and volumes. Its parent exists."""
    path = Path(os.environ[STATE_VARIABLE], *names)
    path.parent.mkdir(parents=True, exist_ok=True)
    return path


class Image(msgspec.Struct):
    root: str
    environment: dict[str, str]
    user: str = "root"
    entrypoint: list[str] = []
    command: list[str] = []
    health_check: list[str] = []
    volumes: list[str] = []

    @classmethod
    def named(cls, name: str) -> Image:
        return msgspec.json.decode(state("images", name).read_bytes(), type=cls)


def build(name: str, dockerfile: Path, context: Path, target: str = "") -> None:
    """Build a stage, by default the last one. Stages are cached by their text, so the context must not change."""
    if not state("base").exists():
        base_image.make_base(state("base"))
        base_image.make_wheels(state("wheels"))
    text = re.sub(r"^#.*\n|\\\n", "", dockerfile.read_text(), flags=re.MULTILINE)
    stages: dict[str, Image] = {}
    for stage in re.split(r"^FROM ", text, flags=re.MULTILINE)[1:]:
        head, *lines = filter(None, stage.splitlines())
        base, _, stage_name = head.partition(" AS ")
        assert base == base_image.NAME, head
        cache = state("stages", hashlib.sha256(f"{context.resolve()} {stage}".encode()).hexdigest())
        if not (cache / "image").exists():
            image = Image(str(cache / "root"), dict(base_image.ENVIRONMENT))
            shutil.copytree(state("base"), image.root, symlinks=True)
            for line in lines:
                _follow(line, image, context, stages)
            (cache / "image").write_bytes(msgspec.json.encode(image))
        stages[stage_name] = msgspec.json.decode((cache / "image").read_bytes(), type=Image)
    state("images", name).write_bytes(msgspec.json.encode(stages[target or stage_name]))


def _follow(line: str, image: Image, context: Path, stages: dict[str, Image]) -> None:
    instruction, _, rest = line.partition(" ")
    match instruction:
        case "COPY":
            *sources, target = shlex.split(rest)
            if sources[0].startswith("--from="):
                context = Path(stages[sources.pop(0).removeprefix("--from=")].root)
            for source in sources:
                _copy(context / source.lstrip("/"), image.root + target)
        case "RUN":
            assert image.user == "root", line
            files = ["--bind", image.root, "/", "--ro-bind", state("wheels"), "/wheels", *base_image.system_options()]
            variables = [f"{name}={value}" for name, value in image.environment.items()]
            command = ["bwrap", "--unshare-net", *files, "--chdir", "/", "/usr/bin/env", *variables, "sh", "-c", rest]
            subprocess.run(command, check=True)
        case "ENV":
            for name, _, value in (word.partition("=") for word in shlex.split(rest)):
                image.environment[name] = Template(value).substitute(image.environment)
        case "USER":
            image.user = rest
        case "VOLUME":
            image.volumes += rest.split()
        case "EXPOSE":
            pass  # It only documents a port.
        case "ENTRYPOINT":
            image.entrypoint = json.loads(rest)
        case "CMD":
            image.command = json.loads(rest)
        case "HEALTHCHECK":
            image.health_check = json.loads(re.fullmatch(r"(?:--(?:interval|timeout)=\d+s +)*CMD (.*)", rest)[1])
        case _:
            raise NotImplementedError(line)


def _copy(source: Path, target: str) -> None:
    """Copy as Docker does: a directory's contents, and links as links."""
    if source.is_dir():
        shutil.copytree(source, target, symlinks=True, dirs_exist_ok=True)
    else:
        os.makedirs(os.path.dirname(target), exist_ok=True)
        shutil.copy(source, target)
