"""A removed node's key loses its rights on real nodes, and each way to bring a node back works with TLS."""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.launcher import steps
from raftctl.launcher.processes import raftnode_command, send_signal
from raftnode.config.access_file import render_revoked
from raftnode.config.cluster_file import move_away
from raftnode.wire.tls import Credentials
from tests.raftctl.launcher.real_demo import FILE, Demo, kill, running
from tests.support.waiting import wait_until

N3 = "demo/data/n3"


@pytest.fixture
def demo(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    demo = Demo(cli)
    demo.children = []
    demo.start("--tls")
    shutil.copytree("demo/pki/n3", "old")
    yield demo
    for child in demo.children:
        child.kill()
        child.wait()
    kill(*running())


def shell(line):
    return subprocess.run(line, shell=True, capture_output=True, text=True, timeout=120)


def join_line(demo, more=""):
    return f"raftnode join --cluster {demo.address(1)} --name n3 --address {demo.address(3)} --data-dir {N3} {more}"


def is_refused(demo, credentials="old"):
    outcomes = [demo.cli(f"whoami -e {demo.address(number)} --credentials {credentials}") for number in (1, 2)]
    return all(outcome.code == 9 for outcome in outcomes)


def lose_the_disk(demo):
    """The operator has put the certificate of n3 back."""
    kill(N3)
    shutil.rmtree(N3)
    shutil.copytree("demo/pki/n3", f"{N3}/tls")


def install_n3():
    shutil.copytree("demo/pki/n3", f"{N3}/tls", dirs_exist_ok=True)


def start(demo, *options):
    with open("n3.log", "a") as log:
        command = raftnode_command("run", "--data-dir", N3, *options)
        demo.children.append(subprocess.Popen(command, stdout=log, stderr=log))


def boot(demo, *options):
    start(demo, "--cluster-file", str(FILE), "--name", "n3", *options)


def logged(words):
    wait_until(lambda: words in Path("n3.log").read_text())
    return next(line for line in Path("n3.log").read_text().splitlines() if words in line)


def check_back(demo):
    wait_until(lambda: demo.members().get("n3", (0, ""))[0] > 3)
    demo.ask("wait --voters 3 --health healthy")


def renew_as_advised(demo, text):
    (command,) = re.findall(r"raftctl (tls renew n3)", text)
    demo.run(f"{command} --pki demo/pki")
    install_n3()


@pytest.mark.parametrize("caller", ["operator", "old"])
def test_an_operator_without_the_pki_and_the_leaver_itself_revoke_both_keys(demo, caller):
    demo.run(f"cluster up demo --gateway --gateway-port {demo.port + 12} --timeout 60s")
    demo.run("tls client operator --role operator -f demo")
    for name in ("operator", "n3-gateway"):
        shutil.copytree(f"demo/pki/{name}", name)
    demo.ask("member transfer n3")
    done = demo.run(f"member remove n3 --yes -e {demo.address(3)} --credentials {caller} -o json").json
    assert (len(done["revoked"]), is_refused(demo), is_refused(demo, "n3-gateway")) == (2, True, True), done
    assert caller == "old" or "warnings" not in done
    assert not Path("demo/pki/access.toml").exists()


def test_an_operator_with_the_pki_leaves_an_unseen_certificate_to_an_admin(demo):
    demo.run("tls client operator --role operator -f demo")
    demo.run("tls renew n3 -f demo")
    done = demo.run(f"member remove n3 --yes -e {demo.address(1)} --credentials demo/pki/operator")
    assert (is_refused(demo), is_refused(demo, "demo/pki/n3"), "as an admin" in done.err) == (True, False, True)
    demo.run(done.advice[0].replace("pki/operator", "pki/admin"))
    assert is_refused(demo, "demo/pki/n3")


def test_a_removed_key_cannot_join_again_and_the_advice_brings_the_node_back(demo):
    kill(N3)
    demo.ask("member remove n3 --yes")
    with_data = shell(join_line(demo))
    assert (with_data.returncode, "tls renew n3" in with_data.stderr) == (9, True), with_data
    shell(move_away(Path(N3)))
    without_data = shell(join_line(demo))
    assert (without_data.returncode, list(demo.members())) == (9, ["n1", "n2"])
    renew_as_advised(demo, without_data.stderr)
    assert shell(join_line(demo)).returncode == 0
    start(demo)
    demo.ask(f"member add n3 --address {demo.address(3)}")
    assert is_refused(demo)


def test_a_member_that_was_down_learns_of_its_removal_although_its_certificate_is_revoked(demo):
    kill(N3)
    demo.ask("member remove n3 --yes")
    start(demo)
    assert is_refused(demo)
    logged("event=node.removed")


def test_the_boot_line_and_member_add_say_that_the_certificate_is_revoked(demo):
    lose_the_disk(demo)
    demo.ask("member remove n3 --yes")
    add = f"member add n3 --address {demo.address(3)} {demo.options}"
    assert "tls renew n3" in demo.run(f"{add} --dry-run").err
    boot(demo)
    line = logged("has revoked the certificate of n3")
    refused = demo.cli(add)
    assert (refused.code, "tls renew n3" in refused.advice[0], list(demo.members())) == (6, True, ["n1", "n2"])
    renew_as_advised(demo, line)
    check_back(demo)


def test_a_member_that_the_others_refuse_gets_the_advice_to_renew(demo):
    for name in ("n1", "n2"):
        revocation = render_revoked("serial", Credentials("old").certificate.serial)
        Path(f"demo/data/{name}/tls/access.toml").write_text(revocation)
        assert shell(f"raftnode config reload --data-dir demo/data/{name}").returncode == 0
    wait_until(lambda: "raftctl tls renew n3" in Path(N3, "raftnode.log").read_text())
    wait_until(lambda: "raftctl tls renew n3" in demo.cli(f"doctor {demo.options}").out)
    renew_as_advised(demo, demo.cli(f"status {demo.options}").err)
    demo.ask("wait --voters 3 --health healthy")


@pytest.mark.parametrize("is_renewed", [False, True])
def test_a_waiting_node_keeps_the_certificate_that_it_has(demo, is_renewed):
    if is_renewed:
        demo.run("tls renew n3 -f demo")
    lose_the_disk(demo)
    boot(demo)
    assert "raftctl member remove n3 --keep-certificate" in logged("is already a member")
    assert "because n3 waits to join again" in demo.ask("member remove n3 --yes").err
    check_back(demo)
    assert is_refused(demo) == is_renewed


def test_rejoin_revokes_nothing_and_nor_does_a_later_apply(demo):
    lose_the_disk(demo)
    boot(demo, "--rejoin")
    check_back(demo)
    assert demo.ask("cluster apply demo --yes -o json").json["revoked"] == []
    assert (demo.ask("member remove 3 --yes --if-exists -o json").json["changed"], is_refused(demo)) == (False, False)


@pytest.mark.parametrize("adviser", ["join", "format", "doctor"])
def test_the_advice_for_a_dead_disk_keeps_the_certificate(demo, adviser):
    lose_the_disk(demo)
    # On one machine, the commands would advise `cluster add`.
    Path("elsewhere.toml").write_text(re.sub(r"(?m)^data_dir.*", "", FILE.read_text()))
    format_line = f"raftnode format --cluster-file elsewhere.toml --name n3 --data-dir {N3}"
    if adviser == "doctor":
        demo.run("cluster down demo")
        assert shell(format_line).returncode == 0
        demo.run("cluster up demo --node n1 --node n2")
        FILE.unlink()
        start(demo)
        wait_until(lambda: "member remove" in demo.cli(f"doctor {demo.options}").out)
        said = demo.cli(f"doctor {demo.options}").out
    else:
        said = shell(join_line(demo) if adviser == "join" else format_line).stderr
    removal = re.search(r"raftctl [^;\n]*member remove n3[^;\n]*", said)
    assert removal, said
    assert shell(f"{removal[0]} --yes").returncode == 0
    lose_the_disk(demo)
    assert shell(join_line(demo)).returncode == 0
    start(demo)
    demo.ask(f"member add n3 --address {demo.address(3)}")


def test_an_addition_that_timed_out_is_undone_without_a_revocation(demo):
    demo.run("tls node n4 --pki demo/pki")
    failed = demo.cli(f"member add n4 --address {demo.address(4)} {demo.options} --timeout 3s")
    demo.run(f"{failed.advice[-1]} --yes")
    assert (list(demo.members()), is_refused(demo, "demo/pki/n4")) == (["n1", "n2", "n3"], False)


def test_in_a_scaling_group_the_new_machine_revokes_its_predecessor(demo):
    kill(N3)
    demo.run("tls node n4 --pki demo/pki")
    shutil.copytree("demo/pki/n4", "n4/tls")
    text = FILE.read_text().replace('"n3"', '"n4"').replace(demo.address(3), demo.address(4))
    Path("group.toml").write_text(re.sub(r"(?m)^data_dir.*", "", text))
    command = raftnode_command("run", "--cluster-file", "group.toml", "--name", "n4", "--data-dir", "n4")
    demo.children.append(subprocess.Popen(command, stderr=subprocess.DEVNULL))
    apply = f"cluster apply -f group.toml -e {demo.address(1)} --credentials n4/tls --dead-after 2s --yes"
    wait_until(lambda: demo.cli(apply).code == 0)
    assert (list(demo.members()), is_refused(demo)) == (["n1", "n2", "n4"], True)


def test_a_replacement_revokes_and_so_does_its_repetition(demo, monkeypatch):
    demo.add("n4 --learner")
    with monkeypatch.context() as patch:
        patch.setattr("raftctl.members.revocation.Revocation.make", interrupt)
        assert demo.cli(f"member replace n3 n4 --yes {demo.options}").code == 130
    assert (list(demo.members()), is_refused(demo)) == (["n1", "n2", "n4"], False)
    assert (demo.ask("member replace n3 n4 --yes -o json").json["changed"], is_refused(demo)) == (True, True)
    assert demo.ask("member replace n3 n4 -o json").json["changed"] is False


@pytest.mark.parametrize("line", ["member replace n3 n4", "cluster add demo n4 --replace n3", "cluster apply new.toml"])
def test_a_revocation_that_every_node_has_leaves_no_warning(demo, line):
    demo.add("n4 --learner")
    head, *tables = FILE.read_text().replace('kind = "learner"', "").split("[[node]]")
    Path("new.toml").write_text("[[node]]".join([head, *tables[:2], tables[3]]))
    done = demo.run(f"{line} --yes")
    assert ("warning" in done.err, is_refused(demo)) == (False, True), done.err


def test_a_frozen_member_is_named_and_gets_the_revocation_later(demo):
    demo.add("n4")
    demo.ask("member transfer n1")
    send_signal("demo/data/n4", signal.SIGSTOP)
    assert "keeps spreading: n4" in demo.ask("member remove n3 --yes --no-wait").err
    send_signal("demo/data/n4", signal.SIGCONT)
    wait_until(lambda: demo.cli(f"whoami -e {demo.address(4)} --credentials old").code == 9)


@pytest.mark.parametrize("kind", ["", "--learner"])
def test_apply_revokes_its_caller_after_the_last_step(demo, kind):
    demo.add(f"n4 {kind}")
    demo.ask("member transfer n1")
    Path("two.toml").write_text("[[node]]".join(FILE.read_text().split("[[node]]")[:3]))
    demo.run(f"cluster apply -f two.toml -e {demo.address(1)} --credentials old --yes")
    assert (list(demo.members()), is_refused(demo), is_refused(demo, "demo/pki/n4")) == (["n1", "n2"], True, True)


def interrupt(*_):
    raise KeyboardInterrupt


def test_a_resumed_addition_installs_the_present_access_toml(demo, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(steps.Steps, "_write", interrupt)
        assert demo.cli("cluster add demo n4").code == 130
    demo.run("tls token ci --role writer --file token -f demo")
    demo.add("n4")
    assert Path("demo/data/n4/tls/access.toml").read_text() == Path("demo/pki/access.toml").read_text()
