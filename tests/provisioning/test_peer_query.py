"""Before a new data directory is made, the nodes of the file are asked, and a refusal is not taken for silence."""

import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftnode.config.data_files import BOOTS
from raftnode.wire import client as wire
from raftnode.wire.hello import REJECT_BUSY, REJECT_DENIED, REJECT_VERSION, REJECT_WAITING, Rejected, Waiting
from tests.daemon.command import Command, assert_problem
from tests.support.certificates import DAY, Authority, authority
from tests.support.fake_node import FakeNode, make_status
from tests.support.processes import free_ports


def status(*, met: str = "", cluster_id: str = "id", number: int = 1):
    """Return the handler of a founder that has data, and knows the directory `met` of n2."""
    members = [wire.MemberStatus(n, f"n{n}", "", "voter", instance_id=met * (n == 2)) for n in (1, 2, 3)]
    found = make_status(number, members, cluster_id=cluster_id, last_log_index=9)
    return lambda request: wire.StatusResult(request.id, found)


class Site:
    """The machine of n2, which cannot see the directories of the other nodes."""

    def __init__(self, path: Path, raftnode: Command, stack: ExitStack) -> None:
        self.path, self.raftnode, self._stack = path, raftnode, stack
        self.data = path / "data"
        self.addresses = {n: f"127.0.0.1:{port}" for n, port in enumerate(free_ports(3), 1)}
        self.kind_of_n3 = "voter"

    def start(self, handler=None, *, number: int = 1, tls: str = "", ends_s: float = DAY, **options) -> None:
        """Start another node. `tls` is the cluster in its certificate."""
        if tls:
            uri = f"raft://{tls}/node/n{number}"
            options["credentials"] = authority().issue(self.path / f"n{number}", uri, begins_s=-99 * DAY, ends_s=ends_s)
        self.addresses[number] = self._stack.enter_context(FakeNode(handler or status(), **options)).address

    def certify(self, cluster: str = "demo", ca: Authority | None = None, where: str = "data/tls") -> Path:
        return (ca or authority()).issue(self.path / where, f"raft://{cluster}/node/n2")

    def format(self, *options: str | Path) -> int:
        text = '[cluster]\nname = "demo"\nid = "id"\n'
        for n, address in self.addresses.items():
            text += f'[[node]]\nid = {n}\nname = "n{n}"\naddress = "{address}"\n'
        file = self.path / "cluster.toml"
        file.write_text(f'{text}kind = "{self.kind_of_n3}"\n')
        return self.raftnode("format", "--cluster-file", file, "--name", "n2", "--data-dir", self.data, *options)

    def assert_stops(self, exit_code: int, code: str, *said: str) -> None:
        before = sorted(self.path.glob("data/**/*"))
        assert self.format() == exit_code, self.raftnode.err
        assert_problem(self.raftnode, code, *said)
        assert sorted(self.path.glob("data/**/*")) == before


@pytest.fixture
def site(tmp_path, monkeypatch, capsys):
    with ExitStack() as stack:
        yield Site(tmp_path, Command(monkeypatch, capsys), stack)


@pytest.mark.parametrize("kind", ["voter", "learner"])
def test_a_node_that_requires_tls_stops_format_until_it_has_a_certificate(site, kind):
    site.kind_of_n3 = kind
    site.start(number=3, tls="demo")
    site.assert_stops(9, "E_TLS_REQUIRED", site.addresses[3], str(site.data / "tls"), "--credentials", "tls node n2")
    site.certify()
    assert site.format() == 0


def test_the_certificate_may_lie_outside_the_directory(site):
    site.start(status(met="instance"), tls="demo")
    site.start(status(number=3), number=3, tls="demo")
    assert site.format("--credentials", site.certify(where="outside")) == 6
    assert_problem(site.raftnode, "E_LOST_DATA", f"--credentials {site.path / 'outside'}")
    assert "put its certificate" not in site.raftnode.err
    site.start(tls="demo")
    assert site.format("--credentials", site.path / "outside") == 0


def test_unusable_credentials_on_the_command_line_stop_only_a_new_directory(site):
    assert site.format("--credentials", site.path / "nowhere") == 2
    assert_problem(site.raftnode, "E_TLS_FILES", "nowhere")
    assert site.format() == 0
    assert site.format("--credentials", site.path / "nowhere") == 0


def test_an_unusable_certificate_matters_only_if_a_node_requires_one(site):
    (site.certify() / "node.key").write_text("damaged")
    silent = dict(site.addresses)
    site.start(tls="demo")
    site.assert_stops(2, "E_TLS_FILES", "node.key")
    site.addresses = silent
    assert site.format() == 0


def test_another_ca_stops_format(site):
    site.certify(ca=Authority.create("other CA"))
    site.start(tls="demo")
    site.assert_stops(9, "E_TLS_CA", "tls node n2")


def test_an_expired_certificate_stops_format(site):
    site.certify()
    site.start(tls="demo", ends_s=-30 * DAY)
    site.assert_stops(9, "E_TLS_EXPIRED", "tls renew")


def test_only_a_certificate_of_the_files_cluster_shows_that_a_node_is_of_another(site):
    site.certify("other")
    site.start(tls="demo")
    site.assert_stops(9, "E_TLS_NAME")
    site.certify()
    site.start(tls="other")
    assert site.format() == 0


def test_another_cluster_that_answers_does_not_stop_format(site):
    site.start(status(met="instance", cluster_id="other"))
    assert site.format() == 0


def test_the_refusal_of_another_cluster_does_not_cut_off_a_slow_node(site):
    def slowly(request):
        time.sleep(0.6)
        return status(met="instance")(request)

    site.certify()
    site.start(slowly, tls="demo")
    site.start(number=3, tls="other")
    site.assert_stops(6, "E_LOST_DATA")


@pytest.mark.parametrize("mode", ["off", "optional"])
def test_a_node_without_tls_is_asked_without_it_if_the_settings_allow_that(site, mode):
    site.certify()
    site.start(status(met="instance"))
    site.assert_stops(9, "E_TLS_PLAIN", 'mode = "off"')
    (site.data / "node.toml").write_text(f'[tls]\nmode = "{mode}"\n')
    site.assert_stops(6, "E_LOST_DATA")
    site.start()
    assert site.format() == 0


@pytest.mark.parametrize(
    ("rejection", "exit_code", "code"),
    [(REJECT_DENIED, 9, "E_DENIED"), (REJECT_VERSION, 8, "E_CONFLICT"), (REJECT_BUSY, 8, "E_CONFLICT")],
)
def test_a_rejection_stops_format_although_another_node_answers(site, rejection, exit_code, code):
    site.start()
    site.start(number=3, rejects=Rejected(rejection, "its reason"))
    site.assert_stops(exit_code, code, "its reason")


def test_a_denied_request_stops_format(site):
    site.start(lambda request: wire.Failed(request.id, wire.ErrorCode.DENIED, "its reason"))
    site.assert_stops(9, "E_DENIED", "its reason")


def test_proof_of_lost_data_comes_before_a_refusal(site):
    site.start(status(met="instance"))
    site.start(number=3, tls="demo")
    site.assert_stops(6, "E_LOST_DATA")


def test_a_waiting_node_has_no_data(site):
    site.start(rejects=Rejected(REJECT_WAITING, "no data", waiting=Waiting("n1", "demo", "run", "digest")))
    assert site.format() == 0


def test_a_refusal_does_not_stop_format_for_an_existing_directory(site):
    assert site.format() == 0
    (site.data / BOOTS).write_text("only a start writes this file")
    site.kind_of_n3 = "learner"
    site.start(tls="demo")
    assert site.format() == 0
    assert "changed: false" in site.raftnode.err
