"""A revocation that one node takes ends the access at all nodes and gateways, which have no file that says so."""

import hashlib
import http.client
import shutil
import ssl
import subprocess
import sys

import pytest

from raftnode.client import Client, NotAllowed
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.config.access_file import Token, render_revocations, render_token
from raftnode.testing.nodes import NodeProcesses, reserved_ports
from raftnode.wire import client as wire
from raftnode.wire.gateway import member_key
from raftnode.wire.identity import CLIENT, Identity
from raftnode.wire.revocations import by_serial
from raftnode.wire.tls import Credentials
from tests.gateway.processes import running_gateway
from tests.support.certificates import authority
from tests.support.waiting import wait_until

KEY = {"key": "YS9i", "serializable": True}
TOKENS = [Token(Identity("", CLIENT, "ci", ("reader",)), hashlib.sha256(s).hexdigest()) for s in (b"one", b"two")]


class Site:
    """Three nodes with TLS, and the files of the gateway of n1."""

    def __init__(self, path, ports):
        self.path = path
        self.nodes = NodeProcesses(path, [f"127.0.0.1:{port}" for port in ports])
        for name in self.nodes.names:
            authority().issue(self.nodes.data_dir(name) / "tls", f"raft://test/node/{name}")
        self.nodes.trust = TlsConfig(self.issue("admin", "admin"))
        self.own, self.billing = self.issue("n1-gateway", "writer"), self.issue("billing", "reader")
        (self.own / "access.toml").write_text("".join(map(render_token, TOKENS)))

    def issue(self, name, role):
        return authority().issue(self.path / name, f"raft://test/client/{name}?role={role}")

    def issue_gateway(self, node):
        """Unlike a client's certificate with the same name, it has a host."""
        uri = f"raft://test/client/{node}-gateway?role=writer"
        return authority().issue(self.path / f"gateway-of-{node}", uri, hosts=["localhost"])

    def change(self, action, *fields, **named):
        request = wire.ChangeMembers(0, [wire.MemberOperation(action, *fields, **named)])
        assert isinstance(self.ask(self.nodes.wait_leader(), request), wire.MembersChanged)

    def reads(self, name, directory):
        """Return whether a node gives data to this client."""
        with Client(self.nodes.addresses[name], credentials=directory, timeout=30) as client:
            try:
                client.get("a", consistency="local")
            except NotAllowed:
                return False
        return True

    def gateway(self):
        return running_gateway(self.path, self.nodes.addresses["n1"], "--credentials", str(self.own))

    def ask(self, name, request):
        address = self.nodes.addresses[name]
        return ask_all([address], request, Deadline(30), trust=self.nodes.trust).answers[address]

    def revoke(self, name, *revocations):
        """Return when the gateway has confirmed it, if one runs."""
        self.ask(name, wire.AddRevocations(0, list(revocations)))
        wait_until(lambda: all(each.is_current for each in self.ask(name, wire.GetRevocations(0)).gateways))

    def tls(self, directory=None):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(self.own / "ca.crt")
        if directory is not None:
            context.load_cert_chain(directory / "client.crt", directory / "client.key")
        return context

    def admits(self, gateway, directory=None, token=""):
        try:
            return gateway.post("/v3/kv/range", KEY, self.tls(directory), token)[0] == 200
        except OSError, http.client.HTTPException:
            return False

    def shown_to(self, name):
        return {each.name: each for each in self.ask(name, wire.GetRevocations(0)).certificates}


@pytest.fixture
def site(tmp_path):
    with reserved_ports(3) as ports:
        found = Site(tmp_path, ports)
        try:
            found.nodes.start()
            found.nodes.wait_started()
            found.nodes.wait_leader()
            yield found
        finally:
            found.nodes.kill()


def test_it_ends_a_watch_and_one_of_two_tokens_and_outlasts_every_restart(site):
    with site.gateway() as gateway, gateway.watch("YS94", site.tls(site.billing)) as watch:
        wait_until(lambda: site.ask("n3", wire.GetRevocations(0)).gateways)
        site.revoke("n3", "name:billing", by_serial(TOKENS[0].serial))
        assert [site.admits(gateway, token=secret) for secret in ("one", "two")] == [False, True]
        with pytest.raises(http.client.IncompleteRead):
            watch.read()
    wait_until(lambda: site.ask("n3", wire.GetRevocations(0)).stored_by == [1, 2, 3])
    site.nodes.kill()
    for name, address in site.nodes.addresses.items():
        site.nodes.start(name)
        site.nodes.wait_started(name)
        with Client(address, credentials=site.billing) as client, pytest.raises(NotAllowed, match="revoked"):
            client.get("a", consistency="local")
    with site.gateway() as gateway:
        assert (site.admits(gateway, site.billing), site.admits(gateway, token="two")) == (False, True)


def test_a_gateway_whose_own_node_is_down_gets_it_from_the_others(site):
    with site.gateway() as gateway:
        wait_until(lambda: site.ask("n2", wire.GetRevocations(0)).gateways)
        site.nodes.kill("n1", "n3")
        site.revoke("n2", "name:billing")
        assert not site.admits(gateway, site.billing)


def test_every_node_knows_the_present_certificates_of_the_members_and_the_gateway(site):
    def serial(directory):
        return Credentials(directory).certificate.serial

    with site.gateway():
        old = serial(site.own)
        wait_until(lambda: all(site.shown_to(name)["n1"].gateway == (old,) for name in site.nodes.names))
        new = serial(site.issue("n1-gateway", "writer"))
        wait_until(lambda: all(site.shown_to(name)["n1"].gateway == (old, new) for name in site.nodes.names))
    wanted = {name: (serial(site.nodes.data_dir(name) / "tls"),) for name in site.nodes.names}
    assert {name: each.node for name, each in site.shown_to("n2").items()} == wanted


def test_a_gateway_keeps_a_vanished_file_and_loads_a_new_one_without_its_key(site):
    file = site.own / "access.toml"
    with site.gateway() as gateway:
        (site.own / "client.key").write_text("damaged")
        file.write_text(file.read_text() + render_revocations(["name:billing"]))
        wait_until(lambda: not site.admits(gateway, site.billing))
        file.unlink()
        wait_until(lambda: "access.toml is missing" in gateway.log.read_text())
        assert (site.admits(gateway, site.billing), site.admits(gateway, token="one")) == (False, True)


def test_a_gateway_that_the_nodes_refuse_no_longer_answers_from_its_mirror(site):
    with site.gateway() as gateway:
        assert site.admits(gateway, site.billing)
        site.ask("n1", wire.AddRevocations(0, [by_serial(Credentials(site.own).certificate.serial)]))
        wait_until(lambda: not site.admits(gateway, site.billing))
        assert site.ask("n1", wire.GetRevocations(0)).gateways == []


def test_config_check_warns_of_a_revoked_certificate_that_a_start_would_load(site):
    directory = site.nodes.data_dir("n1")
    command = [sys.executable, "-m", "raftnode", "config", "check", "--data-dir", directory]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stderr == ""
    new = authority().issue(site.path / "new", "raft://test/node/n1")
    site.ask("n1", wire.AddRevocations(0, [by_serial(serial_of(new))], wait_ms=4000))
    shutil.copytree(new, directory / "tls", dirs_exist_ok=True)
    said = subprocess.run(command, capture_output=True, text=True, check=True).stderr
    assert f"warning: the certificate {serial_of(new)} in {directory / 'tls'} is revoked" in said


def test_a_node_that_was_down_at_its_removal_learns_of_it_although_it_is_revoked(site):
    serial = Credentials(site.nodes.data_dir("n3") / "tls").certificate.serial
    site.nodes.kill("n3")
    leader = site.nodes.wait_leader()
    site.ask(leader, wire.ChangeMembers(0, [wire.MemberOperation(wire.MemberAction.REMOVE, 3)]))
    site.nodes.wait_for(
        "the removal",
        lambda found: all(s.commit_index == s.applied_index >= s.configuration_index > 0 for s in found.values()),
    )
    assert site.ask(leader, wire.AddRevocations(0, [by_serial(serial)], wait_ms=4000)).stored_by == [1, 2]
    site.nodes.start("n3")
    wait_until(lambda: "event=node.removed" in site.nodes.log_text("n3"))
    assert "event=node.revoked" not in site.nodes.log_text("n3")


def test_a_damaged_list_stops_the_start_until_it_is_copied_from_another_member(site):
    site.ask("n1", wire.AddRevocations(0, ["name:billing"], wait_ms=4000))
    site.nodes.kill("n3")
    file = site.nodes.data_dir("n3") / "revoked.json"
    file.write_bytes(file.read_bytes()[:-9])
    site.nodes.start("n3")
    with pytest.raises(AssertionError, match=r"(?s)did not start.*revoked.json is damaged.*copy revoked.json from"):
        site.nodes.wait_started("n3")
    shutil.copy(site.nodes.data_dir("n1") / "revoked.json", file)
    site.nodes.start("n3")
    site.nodes.wait_started("n3")
    assert site.ask("n3", wire.GetRevocations(0)).shared == ["name:billing"]


def serial_of(directory):
    return Credentials(directory).certificate.serial


def test_a_renewed_gateway_never_serves_its_revoked_key(site):
    """The nodes refuse the gateway, so it cannot fetch the revocation until it has its new certificate."""
    stolen = shutil.copytree(site.own, site.path / "stolen")
    with site.gateway() as gateway, gateway.watch("YS94", site.tls(site.billing)) as watch:
        assert site.admits(gateway, stolen)
        site.ask("n1", wire.AddRevocations(0, [by_serial(serial_of(stolen))], wait_ms=4000))
        assert b"the cluster refuses this gateway" in watch.read()
        with gateway.connect(site.tls(site.path / "admin")) as connection:
            connection.request("GET", "/clients")
            assert b"the cluster refuses this gateway" in connection.getresponse().read()
        site.issue("n1-gateway", "writer")

        def has_returned():
            assert not site.admits(gateway, stolen)
            return site.admits(gateway, site.billing)

        wait_until(has_returned)
        assert not site.admits(gateway, stolen)


def test_a_gateway_that_has_new_files_before_the_revocation_never_writes_for_its_old_key(site):
    """A new connection with the new certificate would hide the refusal."""
    stolen = shutil.copytree(site.own, site.path / "stolen")
    with site.gateway() as gateway:
        site.issue("n1-gateway", "writer")
        site.ask("n1", wire.AddRevocations(0, [by_serial(serial_of(stolen))], wait_ms=4000))

        def writes(directory):
            try:
                return gateway.post("/v3/kv/put", {"key": "YQ=="}, site.tls(directory))[0] == 200
            except OSError, http.client.HTTPException:
                return False

        def has_returned():
            assert not writes(stolen)
            return writes(site.path / "admin")

        wait_until(has_returned)


def test_a_gateway_keeps_its_certificate_if_the_new_one_is_revoked(site):
    """Also for its new connections to the nodes."""
    new = site.issue_gateway("n1")
    with site.gateway() as gateway:
        site.ask("n1", wire.AddRevocations(0, [by_serial(serial_of(new))], wait_ms=4000))
        wait_until(lambda: "gateway.revocations_fetched" in gateway.log.read_text())
        shutil.copytree(new, site.own, dirs_exist_ok=True)
        wait_until(lambda: f"{serial_of(new)} is revoked" in gateway.log.read_text())
        site.nodes.kill()
        site.nodes.start()
        wait_until(lambda: gateway.post("/v3/kv/put", {"key": "YQ=="}, site.tls(site.path / "admin"))[0] == 200)


def test_the_gateway_of_a_removed_member_gets_no_data_until_the_name_returns(site):
    """That gateway has never run, and nothing is revoked. Ordinary clients with such names keep working."""
    removed, ordinary = site.issue_gateway("n3"), [site.issue(f"{name}-gateway", "writer") for name in ("api", "n3")]
    site.nodes.kill("n3")
    site.nodes.wait_leader()
    with site.gateway() as gateway, Client(site.nodes.addresses["n1"], credentials=removed, timeout=30) as client:
        client.put("a", "1")
        with gateway.watch("YS94", site.tls(removed)) as watch:
            site.change(wire.MemberAction.REMOVE, 3)
            assert not site.admits(gateway, removed)
            with pytest.raises(http.client.IncompleteRead):
                watch.read()
        with pytest.raises(NotAllowed, match="n3 is not a member"):
            client.put("a", "2")
        assert all(site.admits(gateway, each) and site.reads("n2", each) for each in ordinary)
        site.nodes.kill("n2")
        site.nodes.start("n2")
        site.nodes.wait_started("n2")
        wait_until(lambda: not site.reads("n2", removed))
        site.change(wire.MemberAction.ADD_LEARNER, name="n3", address=site.nodes.addresses["n3"])
        client.put("a", "3")
        wait_until(lambda: site.admits(gateway, removed))


def test_the_running_gateway_of_a_removed_leader_stops_serving_from_its_mirror(site):
    """Its own node still answers, so its search for a leader ends without a refusal."""
    leader = site.nodes.wait_leader()
    options = ("--credentials", str(site.issue_gateway(leader)))
    with running_gateway(site.path, site.nodes.addresses[leader], *options) as gateway:
        assert site.admits(gateway, site.billing)
        site.change(wire.MemberAction.REMOVE, int(leader[1:]))
        wait_until(lambda: not site.admits(gateway, site.billing))


@pytest.mark.parametrize(("node", "said"), [("n2", "n1 needs n1-gateway"), ("n9", "n9 is not a member")])
def test_a_gateway_does_not_start_with_the_certificate_of_another_nodes_gateway(site, node, said):
    with reserved_ports(1) as (port,):
        options = ["--node", site.nodes.addresses["n1"], "--listen", f"127.0.0.1:{port}"]
        command = [sys.executable, "-m", "raftnode", "gateway", *options, "--credentials", site.issue_gateway(node)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    assert (done.returncode, said in done.stderr) == (9, True), done.stderr
    with Client(site.nodes.addresses["n1"], credentials=site.path / "admin", timeout=30) as client:
        assert client.get(member_key(1)) is None
