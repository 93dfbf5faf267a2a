"""raftctl kv import on a real node with TLS."""

from pathlib import Path

from tests.raftctl.conftest import Cli
from tests.support.processes import neighboring_ports


def test_a_certificate_for_two_prefixes_imports_keys_of_both(cli: Cli, tmp_path: Path) -> None:
    """No request is denied. A file with another key is refused before the first write."""
    directory, file = tmp_path / "demo", tmp_path / "keys.jsonl"
    assert cli(f"cluster init {directory} --tls --nodes 1 --base-port {neighboring_ports(1)}").code == 0
    assert cli(f"tls client app --role writer --prefix a/ --prefix c/ --pki {directory}/pki").code == 0
    command = f"kv import {file} --format jsonl --credentials {directory}/pki/app -o json"
    lines = "".join(f'{{"key":"{prefix}/{n}","value":"1"}}\n' for n in range(501) for prefix in "ac")
    try:
        assert cli(f"cluster up -f {directory}/cluster.toml").code == 0
        file.write_text(lines)
        assert cli(command).json["written"] == 1002
        assert cli(command).json["unchanged"] == 1002
        assert "denied" not in cli("events list").out
        file.write_text(lines.replace('"1"', '"2"') + '{"key":"b/1","value":"2"}')
        assert cli(command).error == "E_DENIED"
        assert "denied" in cli("events list").out
        assert cli("kv get a/0 --raw").out == "1"
    finally:
        assert cli(f"cluster down --kill -f {directory}/cluster.toml").code == 0
