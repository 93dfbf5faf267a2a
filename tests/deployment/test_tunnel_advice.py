"""The ssh commands and the context that a deployment behind a jump host prints."""

import shlex
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from raftctl.deploy.facts import place_of
from raftctl.deploy.site import Site
from raftctl.deploy.state import State
from raftctl.deploy.tunnel_advice import tunnel_advice
from raftctl.local.contexts import EndpointSource, changing_contexts, config_path


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTCTL_CONFIG", str(tmp_path / "contexts.toml"))


def deployed(*hosts: str, name: str = "prod") -> Site:
    """Only the last machine is on. Later members have names that sort first."""
    text = f'[cluster]\nname = "{name}"\n'
    for number, host in enumerate(hosts, 1):
        text += f'[[node]]\nid = {number}\nname = "n{100 - number}"\naddress = "{host}:7001"\n'
    Path("cluster.toml").write_text(text)
    machines = Mock(user="admin")
    machines.forwards.out_of_reach = lambda addresses: addresses[:1]
    site = Site("cluster.toml", machines)
    site.state = State(cluster_id="c1", members=tuple(sorted(map(place_of, site.file.nodes))))
    return site


def logins(site: Site) -> list[list[str]]:
    return [shlex.split(note) for note in tunnel_advice(site, site.state) if note.startswith("ssh ")]


def ports(site: Site) -> dict[str, int]:
    return {words[-1]: int(words[words.index("-L") + 1].split(":")[1]) for words in logins(site)}


def test_each_member_gets_a_login_on_its_machine_even_if_that_is_off() -> None:
    first, second = logins(deployed("m1", "[fd00::2]"))
    assert first[-5:] == ["-L", "127.0.0.1:21229:m1:7001", "-l", "admin", "m1"]
    assert second[-5:] == ["-L", "127.0.0.1:31723:[fd00::2]:7001", "-l", "admin", "fd00::2"]
    assert {"-oControlPath=none", "-oServerAliveInterval=15", "-oConnectTimeout=10"} <= set(first)


def test_a_port_depends_on_the_name_and_the_address_but_not_on_other_members() -> None:
    port = ports(deployed("m1", "m2"))["m2"]
    assert port == ports(deployed("m2", "m3"))["m2"]
    assert port != ports(deployed("m1", "m2", name="staging"))["m2"]
    assert port != ports(deployed("m1", "drill2"))["drill2"]


def test_a_new_member_with_the_same_hash_takes_another_port() -> None:
    port = ports(deployed("m1"))["m1"]
    assert ports(deployed("a20048")) == {"a20048": port}
    assert ports(deployed("m1", "a20048")) == {"m1": port, "a20048": port + 1}


def test_a_drill_with_productions_name_gets_another_context_with_its_own_id() -> None:
    with changing_contexts(config_path(), dry_run=False) as contexts:
        contexts.saved["prod"] = EndpointSource(("127.0.0.1:17001",), "production")
    site = deployed("m1")
    assert "context set NAME -e 127.0.0.1:21229 --cluster-id c1 --credentials " in tunnel_advice(site, site.state)[-1]


def test_a_drill_that_has_yet_to_restore_prints_no_way_to_production() -> None:
    production = deployed("m1").state
    assert tunnel_advice(deployed("drill1", name="drill"), production) == []


def test_no_context_is_advised_without_an_id() -> None:
    site = deployed("m1")
    assert tunnel_advice(site, replace(site.state, cluster_id="")) == []
