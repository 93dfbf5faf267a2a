"""When `tls revoke` logs in to a machine to see whether its gateway is stopped."""

from unittest.mock import Mock

import pytest

from raftctl.commands.tls import revoke_target
from raftctl.deploy.ports import Port
from tests.raftctl.facts import make_view


@pytest.mark.parametrize("is_off", [False, True])
def test_a_machine_that_is_off_gets_no_login_and_its_gateway_does_not_count_as_stopped(is_off, monkeypatch):
    monkeypatch.setattr(revoke_target, "probe_from_here", lambda _: Port.REFUSED)
    forwards = Mock(is_stopped=Mock(return_value=True))
    member = make_view().members[1]._replace(up=False, is_unreached=is_off)
    is_stopped = revoke_target._is_stopped(forwards, member, "https://10.0.0.2:2379")
    assert (is_stopped, forwards.reach.called) == (not is_off, not is_off)
