"""The objects that Kubernetes must hold, and the clients that work while its store fails."""

import base64
import json
import random
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count

from tests.kubernetes.control_plane import ControlPlane
from tests.kubernetes.programs import UNAVAILABLE, eventually

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
SECRETS = "/api/v1/namespaces/default/secrets"
PODS = "/api/v1/namespaces/default/pods"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
WATCHED = "/api/v1/namespaces/kube-public/configmaps"
OURS = "test-"
"""Kubernetes creates some objects too."""
WRITERS, REPLICAS, THINK_S = 8, 10, 0.1


class Objects:
    """Objects of one kind, each with `size` random bytes that follow from its name."""

    def __init__(self, plane: ControlPlane, path: str, field: str, number: int, size: int) -> None:
        self._plane, self._path, self._field, self._size = plane, path, field, size
        self.names = [f"{OURS}{each:05}" for each in range(number)]

    def _data(self, name: str) -> dict[str, str]:
        return {"value": base64.b64encode(random.Random(name).randbytes(self._size)).decode()}

    def create(self) -> None:
        def create(name: str) -> None:
            self._plane.create(self._path, name, **{self._field: self._data(name)})

        with ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(create, self.names))

    def are_intact(self) -> bool:
        items = ((item["metadata"]["name"], item) for item in self._plane.items(self._path))
        return [name for name, item in items if item.get(self._field) == self._data(name)] == self.names


def check_controllers(plane: ControlPlane, name: str) -> None:
    """The controllers create the pods of a deployment, and delete them after it."""

    def has_pods(number: int) -> bool:
        # The controller manager exits if it cannot renew its lease for 10 seconds. Then systemd would start it.
        if not plane.is_running("controllers"):
            print("starting the controller manager")
            plane.start("controllers")
        return len(list(plane.items(PODS))) == number

    labels = {"app": name}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "app", "image": "none"}]}}
    plane.create(DEPLOYMENTS, name, spec={"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": pod})
    eventually(lambda: has_pods(REPLICAS))
    plane.delete(DEPLOYMENTS, name)
    eventually(lambda: has_pods(0))


class Traffic:
    """A writer that creates objects, and an informer that follows them with a list and a watch."""

    def __init__(self, plane: ControlPlane) -> None:
        self.written: set[str] = set()
        self.seen: set[str] = set()
        self.lists = 0
        self.slowest_s = 0.0
        self._plane = plane
        self._numbers = count()
        self._version = ""

    def write(self) -> None:
        name, began = f"{OURS}{next(self._numbers)}", time.monotonic()
        self._plane.create(WATCHED, name)
        self.written.add(name)
        self.slowest_s = max(self.slowest_s, time.monotonic() - began)

    def follow(self) -> None:
        """Watch for some seconds. List first if the apiserver has said that the watch cannot resume."""
        with suppress(*UNAVAILABLE):
            if not self._version:
                found = json.loads(self._plane.get(WATCHED))
                self.seen = {item["metadata"]["name"] for item in found["items"]}
                self._version = found["metadata"]["resourceVersion"]
                self.lists += 1
            query = f"watch=true&timeoutSeconds=5&resourceVersion={self._version}"
            with self._plane.request("GET", f"{WATCHED}?{query}") as response:
                for event in (json.loads(line) for line in response if line.endswith(b"\n")):
                    if event["type"] == "ERROR":
                        self._version = ""
                        return
                    metadata = event["object"]["metadata"]
                    assert int(metadata["resourceVersion"]) > int(self._version), event
                    self._version = metadata["resourceVersion"]
                    self.seen = self.seen | {metadata["name"]}

    def restart_informer(self) -> None:
        self._version = ""

    def has_seen_all(self) -> bool:
        return {name for name in self.seen if name.startswith(OURS)} == self.written

    def wait_for_writes(self) -> None:
        goal = len(self.written) + 10
        eventually(lambda: len(self.written) >= goal)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Write and follow during the block. Afterwards, the informer must have exactly the acknowledged objects."""
        self.lists, self.slowest_s = 0, 0.0
        with _repeating(self.follow):
            with _repeating(self.write):
                yield
                self.wait_for_writes()
            eventually(self.has_seen_all)


@contextmanager
def _repeating(step: Callable[[], None]) -> Iterator[None]:
    stopping = threading.Event()

    def repeat() -> None:
        while not stopping.wait(THINK_S):
            step()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            stopping.set()
            running.result()
