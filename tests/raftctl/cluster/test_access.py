"""What `status` and `doctor` say about revocations and tokens that nodes and gateways lack."""

import datetime

import pytest

from raftctl.cluster.access import KnownAccess, access_problems, differing_nodes, read_access
from raftnode.config.access_file import Token, render_token
from raftnode.wire.identity import CLIENT, Identity
from tests.raftctl.access import HAS, LACKS, A, B, examined, file, holder

TOKEN = render_token(Token(Identity("", CLIENT, "ci", ("reader",)), "ab" * 32, datetime.datetime.now(datetime.UTC)))


def problems(*nodes, **details):
    return [(each.code, *each.members) for each in access_problems(*examined(*nodes, **details))]


@pytest.mark.parametrize("authority", [None, file(), file(A)])
def test_files_may_differ_in_revocations_that_the_list_has(authority):
    nodes = HAS, holder([A], file(A)), holder([A], file(more="# edited"))
    assert problems(*nodes, authority=authority, gateway=HAS) == []
    view, _, known = examined(*nodes, authority=authority)
    assert differing_nodes(view, known) == set()


def test_a_node_or_gateway_that_lacks_one_is_named():
    assert problems(HAS, LACKS, HAS) == [("revocations.missing", "n2")]
    assert problems(HAS, holder([B]), HAS) == [("revocations.missing", "n1", "n2", "n3")]
    assert problems(HAS, HAS, HAS, gateway=LACKS) == [("gateway.revocations-missing", "n2")]
    view, _, known = examined(HAS, LACKS, HAS)
    assert differing_nodes(view, known) == {"n2"}


def test_one_that_has_it_in_its_file_does_not_lack_it():
    assert problems(HAS, holder([], file(A)), HAS, gateway=holder([], file(A))) == []


@pytest.mark.parametrize(
    ("nodes", "authority", "late", "what"),
    [
        ([holder([], file(A, B))] * 3, file(A, B), (), "them"),
        ([holder([], file(A, B))] * 3, file(A), (), "them"),
        ([HAS] * 3, file(A, B), ("n1", "n2", "n3"), "it"),
        ([LACKS, holder([], file(A)), LACKS], None, ("n1", "n3"), "it"),
    ],
    ids=["after an upgrade", "the CA's file is old", "after --offline", "a local override"],
)
def test_revocations_that_are_only_in_files_get_the_command_that_shares_them(nodes, authority, late, what):
    command = f"share {what} with all members: raftctl tls revoke --from-file"
    (problem,) = access_problems(*examined(*nodes, authority=authority))
    assert (problem.code, problem.members, problem.remedy) == ("revocations.unshared", late, command)


def test_the_certificate_of_a_member_is_not_advised_because_that_would_be_refused():
    assert problems(LACKS, LACKS, LACKS, authority=file("serial:01")) == []


def test_without_the_lists_the_nodes_with_unshared_revocations_are_named():
    (problem,) = access_problems(*examined(LACKS, holder([], file(A)), LACKS, has_lists=False))
    assert problem.fact.startswith("n2 has revocations that are only in access.toml")


def test_other_tokens_need_a_copy_of_the_file():
    has_token = holder([], file(more=TOKEN))
    assert problems(has_token, LACKS, has_token, gateway=LACKS) == [("access.differs", "n2")]
    assert problems(*[has_token] * 3, gateway=LACKS) == [("gateway.access-differs", "n2")]
    assert problems(*[has_token] * 3, authority=file()) == [("access.differs", "n1", "n2", "n3")]


def test_a_status_without_a_list_is_judged_by_its_file():
    """Old bundles have such statuses."""
    installed, old = holder([], file(A)), [1, 2, 3, "gateway"]
    assert problems(*[installed] * 3, old=old, gateway=installed, authority=file(A), has_lists=False) == []
    assert problems(installed, installed, LACKS, old=old, authority=file(A), has_lists=False) == [
        ("access.differs", "n3")
    ]


def test_a_gateway_without_a_list_is_named_if_the_members_have_one():
    assert problems(HAS, HAS, HAS, old=["gateway"], gateway=LACKS) == [("gateway.revocations-missing", "n2")]
    assert problems(LACKS, LACKS, LACKS, old=["gateway"], gateway=LACKS) == []


def test_an_invalid_file_of_the_authority_is_reported_and_does_not_end_the_command(tmp_path):
    assert read_access(str(tmp_path)) == KnownAccess()
    (tmp_path / "access.toml").write_text("[[revoked]\n")
    (problem,) = access_problems(examined(HAS, HAS, HAS)[0], (), read_access(str(tmp_path)))
    assert problem.fact.startswith("the CA's access.toml cannot be compared: ")
    assert str(tmp_path) in problem.fact
