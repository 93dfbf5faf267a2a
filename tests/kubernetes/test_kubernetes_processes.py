"""A real Kubernetes control plane keeps its objects while its store fails. `pytest -s` shows the figures."""

import os
import signal
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tests.kubernetes.control_plane import ControlPlane
from tests.kubernetes.programs import eventually
from tests.kubernetes.stores import MEMBERS, EtcdMembers, Members, RaftnodeMembers
from tests.kubernetes.workload import CONFIG_MAPS, SECRETS, Objects, Traffic, check_controllers

PROGRAMS = os.environ.get("RAFT_TEST_KUBERNETES", "")
"""The directory with kube-apiserver, kube-controller-manager, and etcd and etcdctl 3.4 or 3.5."""
SCALE = float(os.environ.get("RAFT_TEST_KUBERNETES_SCALE", 1))
"""Multiplies the number of objects."""

pytestmark = [pytest.mark.skipif(not PROGRAMS, reason="RAFT_TEST_KUBERNETES is not set"), pytest.mark.timeout(3600)]


@contextmanager
def timed(title: str) -> Iterator[None]:
    began = time.monotonic()
    yield
    print(f"{title}: {time.monotonic() - began:.1f} s", flush=True)


class Story:
    """The steps of the test."""

    def __init__(self, store: Members, plane: ControlPlane) -> None:
        self.store, self.plane, self.traffic = store, plane, Traffic(plane)
        self.config_maps = Objects(plane, CONFIG_MAPS, "binaryData", round(10_000 * SCALE), 1000)
        self.secrets = Objects(plane, SECRETS, "data", round(400 * SCALE), 500_000)

    def fill(self) -> None:
        self.store.start(*self.store.commands)
        self.store.wait_healthy()
        self._start_apiserver()
        self.plane.start("controllers")
        with self.traffic.running():
            with timed("create the config maps"):
                self.config_maps.create()
            with timed("create the secrets"):
                self.secrets.create()

    def kill_leader(self) -> None:
        with self.traffic.running():
            self._restart(self.store.leader(), signal.SIGKILL)
        assert self.traffic.lists == 0, "the watch has delivered every event"

    def restart_members(self) -> None:
        with self.traffic.running():
            for member in MEMBERS:
                self._restart(member, signal.SIGTERM)
        assert self.traffic.lists == 0, "the watch has delivered every event"

    def restart_apiserver(self) -> None:
        with self.traffic.running():
            self.plane.stop("apiserver", how=signal.SIGKILL)
            self._start_apiserver()

    def restore(self) -> None:
        """The objects that were created after the backup disappear, and the deleted ones return."""
        with timed("take a backup"):
            self.store.save()
        saved = set(self.traffic.written)
        with self.traffic.running():
            self.plane.delete(CONFIG_MAPS, self.config_maps.names[0])
            self.plane.delete(SECRETS, self.secrets.names[0])
        self.traffic.written = saved
        with timed("restore, until the informer has the backup"):
            if isinstance(self.store, EtcdMembers):
                # A restore of etcd repeats revisions, so all its clients must restart.
                self.plane.close()
                self.store.restore()
                self.store.wait_healthy()
                self._start_apiserver()
                self.traffic.restart_informer()
            else:
                self.store.restore()
            with self.traffic.running():
                self.store.wait_healthy()

    def move(self, old: EtcdMembers, new: RaftnodeMembers) -> None:
        """Follow "Move from etcd" in the manual."""
        new.start(*new.commands)
        new.wait_healthy()
        self.plane.stop("apiserver", how=signal.SIGKILL)
        old.export_keys(file := old.path / "etcd.json")
        old.close()
        new.import_keys(file)
        new.save()
        new.restore()
        new.wait_healthy()
        self.store, before, after = new, ",".join(old.urls.values()), ",".join(new.urls.values())
        self.plane.commands["apiserver"] = [word.replace(before, after) for word in self.plane.commands["apiserver"]]
        with self.traffic.running():
            self._start_apiserver()

    def check(self, step: str) -> None:
        print(f"{step}: slowest write {self.traffic.slowest_s:.1f} s, {self.traffic.lists} lists by the informer")
        eventually(self.config_maps.are_intact)
        eventually(self.secrets.are_intact)
        check_controllers(self.plane, step.replace("_", "-"))
        assert all(map(self.store.is_running, self.store.commands))

    def _restart(self, member: str, how: int) -> None:
        self.store.stop(*self.store.programs_of(member), how=how)
        self.traffic.wait_for_writes()
        with timed(f"start {member}"):
            self.store.start(*self.store.programs_of(member))
            self.store.wait_healthy()

    def _start_apiserver(self) -> None:
        with timed("start the apiserver"):
            self.plane.start("apiserver")
            eventually(lambda: self.plane.get("/readyz"))


@pytest.mark.parametrize("system", ["raftnode", "etcd"])
def test_kubernetes_keeps_its_objects(tmp_path: Path, system: str) -> None:
    store = EtcdMembers(tmp_path, Path(PROGRAMS)) if system == "etcd" else RaftnodeMembers(tmp_path)
    with closing(store), closing(ControlPlane(tmp_path, Path(PROGRAMS), store.urls.values())) as plane:
        story = Story(store, plane)
        for step in (story.fill, story.kill_leader, story.restart_members, story.restart_apiserver, story.restore):
            step()
            story.check(step.__name__)
    print(f"CPU time of the store: {store.cpu_s:.0f} s; peak memory in MiB: {dict(store.peak_mib)}")
    for name in store.commands:
        assert "Traceback" not in (tmp_path / f"{name}.log").read_text()


def test_running_controllers_follow_a_move_from_etcd(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    old, new = EtcdMembers(tmp_path_factory.mktemp("etcd"), Path(PROGRAMS)), RaftnodeMembers(tmp_path)
    with closing(old), closing(new), closing(ControlPlane(tmp_path, Path(PROGRAMS), old.urls.values())) as plane:
        # Without a lease to lose, the controller manager keeps running, as a kubelet does.
        plane.commands["controllers"].append("--leader-elect=false")
        story = Story(old, plane)
        story.fill()
        story.check("fill")
        story.move(old, new)
        assert plane.is_running("controllers")
        story.check("move")
