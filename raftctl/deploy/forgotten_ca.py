"""Refuses a restore whose pki/ trusts a CA that the deployment has forgotten, perhaps because its key was given away.

lineage.py refuses a stale directory only while a machine still has the record. After a total loss, the evidence is in
the records that inheritance.py reads. Such a record may be older than the directory, and then lacks a CA because it has
never seen it. So a CA that a record lacks counts as forgotten only in these cases:

- The record has a certificate from that CA, or lists the CA as lost.
- The record descends from the directory, and the CA is older than the record.
- The record lies beside the backup, and the directory has no state that could show which of them is older.
- The record lies beside the backup, and may continue this deployment although it has another lineage.
"""

from raftctl.deploy.certificates import authority_names_in, recorded_certificates, untrusted_by
from raftctl.deploy.facts import Facts
from raftctl.deploy.inheritance import BESIDE_BACKUP, other_records
from raftctl.deploy.lineage import includes
from raftctl.deploy.state import Deployment, State
from raftnode.cli_common.errors import RefusedError
from raftnode.config.access_file import ACCESS_FILE
from raftnode.config.values import rfc3339
from raftnode.wire.identity import BACKDATED_S
from raftnode.wire.tls import Certificate
lazy from raftctl.pki.directory import Pki


def find_forgotten_ca(pki: Pki, facts: Facts, beside_backup: Deployment | None) -> RefusedError | None:
    """Return the refusal for a restore from this directory; None if no record shows a forgotten CA."""
    if not pki.exists:
        return None
    for where, record in other_records(facts, beside_backup):
        if not authority_names_in(record.authorities):
            # The first record of a deployment is older than its CA.
            continue
        source = f"the record {where} (cluster {record.state.cluster_id}, {record.state.stamp})"
        if forgotten := _forgotten_by(record, pki, facts.state):
            what = f"{pki.authorities_file} trusts a CA that the deployment has forgotten"
            why = f"{source} no longer trusts {_listed(forgotten)}; a restore would admit its certificates again"
            return _refusal(what, why, _way_out(pki, facts, record))
        if where == BESIDE_BACKUP and (doubt := _doubt(record, pki, facts)):
            what = f"{pki.authorities_file} trusts a CA that the deployment may have forgotten"
            advice = _way_out(pki, facts, record) + "; if your CA has replaced the record's, only a new CA is safe"
            return _refusal(what, f"{source} {doubt}", advice)
    return None


def _doubt(record: Deployment, pki: Pki, facts: Facts) -> str:
    """Return why a record may have dropped a CA of pki/, although it has no trace of that CA; else ""."""
    unknown = untrusted_by(pki, record.authorities)
    if unknown and facts.state == State():
        names = _listed([authority.issuer for authority in unknown])
        return f"lacks {names}, and the directory has no state that shows which is older"

    # A restore without the directory begins a lineage. A cluster that runs, such as a drill's, shows that its CA is
    # still in use.
    own, recorded = facts.state.stamp, record.state.stamp
    may_continue = record.state.source and recorded.lineage != own.lineage and recorded.at > own.at
    older = [authority.issuer for authority in unknown if _is_older(authority, record)]
    if may_continue and older and not facts.has_leader:
        return f"lacks {_listed(older)}, and is later than this directory; its deployment may be this one, restored"
    return ""


def _is_older(authority: Certificate, record: Deployment) -> bool:
    return rfc3339(authority.not_before + BACKDATED_S) <= record.state.stamp.at


def _forgotten_by(record: Deployment, pki: Pki, state: State) -> list[str]:
    """Return the CAs of pki/ that a record has dropped."""
    known = {found.issuer for found, _ in recorded_certificates(record)} | set(record.state.lost_authorities)
    dropped = known.difference(authority_names_in(record.authorities))
    descends = includes(record.state.stamp, state.stamp)
    names = []
    for authority in untrusted_by(pki, record.authorities):
        if authority.issuer in dropped or (descends and _is_older(authority, record)):
            names.append(authority.issuer)
    return names


def _way_out(pki: Pki, facts: Facts, record: Deployment) -> str:
    """Return how to restore with the record's CA, or with a new one."""
    if facts.has_leader:
        return "the cluster that runs trusts it too, so replace it first: see ROTATE THE CA in raft-operations(7)"
    current = authority_names_in(record.authorities)[-1]
    advice = (
        f"copy the key of {current} to {pki.key_file}, and the current ca.crt to {pki.authorities_file} (the clients "
        'have it, and so has the record, under "authorities"); or, for a new CA and new client certificates, move '
        f"everything but {ACCESS_FILE} out of {pki.directory}; then repeat the command"
    )
    # check_authority() would refuse both ways, because another CA locks these nodes out.
    if hosts := [place.host for place, report in facts.listed_reports.items() if report.identity]:
        return f"on {', '.join(hosts)}, stop the node, and move the contents of its data directory away; {advice}"
    return advice


def _listed(names: list[str]) -> str:
    # A CA's name has a comma.
    return " and ".join(names)


def _refusal(what: str, why: str, advice: str) -> RefusedError:
    return RefusedError(what, why, advice, code="E_FORGOTTEN_CA")
