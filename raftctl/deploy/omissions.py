"""Names what the record beside a backup has, and a restore from this directory does not bring back.

The restore takes over none of this, because a drill may not want it.
"""

import time

from raftctl.deploy.certificates import authority_names_in, recorded_clients, recorded_gateway_hosts
from raftctl.deploy.facts import Wishes
from raftctl.deploy.lineage import access_in, includes
from raftctl.deploy.site import Site
from raftctl.deploy.state import CLUSTER_FILE, Deployment
from raftctl.local.admin import ADMIN
from raftctl.pki.rules import certificate_host
from raftnode.cli_common.advice import advise, raftctl


def omissions(site: Site, record: Deployment | None, wishes: Wishes) -> list[str]:
    """Return the warnings for the plan of a restore."""
    if record is None or not _has_news(site, record):
        return []
    found = []
    if _lacks_gateways(site, record, wishes):
        found.append("gateways, which stay off without --gateway")
    if record.state.has_gateways and (hosts := _further_gateway_hosts(site, record)):
        nodes = [node.name for node in site.file.nodes]
        command = raftctl("tls gateway", *nodes, *(f"--host={host}" for host in hosts), "-f", site.path)
        found.append(f"gateway certificates for {', '.join(hosts)}; after the restore, run this and deploy: " + command)
    if files := sorted(record.files.keys() - site.texts.keys() - {CLUSTER_FILE}):
        found.append(f'{", ".join(files)} under "files"; write them beside {site.path.name}, and deploy')
    if tokens := _missing_tokens(site, record):
        command = raftctl("tls token NAME --role ROLE --install -f", site.path)
        found.append(f"tokens of {', '.join(tokens)}, which stop working; after the restore, run for each: " + command)
    found += _authority_omissions(site, record)
    return ["warning: the record beside the backup has " + text for text in found]


def gateway_advice(site: Site, record: Deployment | None, wishes: Wishes) -> list[str]:
    """Return the command that starts the record's gateways after the restore."""
    if record and _has_news(site, record) and _lacks_gateways(site, record, wishes):
        reason = "the former cluster had gateways; to start them"
        return [advise(reason, "deploy", site.path, *site.login, "--gateway")]
    return []


def _has_news(site: Site, record: Deployment) -> bool:
    """Return False if the directory has had this record, and so lacks its contents on purpose."""
    return record.state.name == site.file.name and not includes(site.state.stamp, record.state.stamp)


def _lacks_gateways(site: Site, record: Deployment, wishes: Wishes) -> bool:
    return bool(record.state.has_gateways) and not site.state.has_gateways and wishes.gateways is None


def _further_gateway_hosts(site: Site, record: Deployment) -> list[str]:
    """Return the names, such as a load balancer's, that no gateway's certificate in pki/ has.

    `localhost` does not count, because each new certificate with a loopback address has it.
    """
    own = {host for name in site.pki.gateways for host in site.pki.hosts_of(name)}
    places = (*record.state.members, *record.state.removed, *record.state.unstopped)
    machines = {certificate_host(place.host) for place in places}
    return sorted(recorded_gateway_hosts(record) - own - machines - {"localhost"})


def _missing_tokens(site: Site, record: Deployment) -> list[str]:
    """Return the owners of the valid tokens that access.toml lacks."""
    access = access_in(record.access)
    own = {token.sha256 for token in site.pki.access.tokens}
    names = set()
    for token in access.tokens:
        has_ended = token.ends_at is not None and token.ends_at <= time.time()
        if token.sha256 not in own and not has_ended and not access.revokes_name_of(token.identity):
            names.add(token.identity.name)
    return sorted(names)


def _authority_omissions(site: Site, record: Deployment) -> list[str]:
    """Return an unfinished rotation, and the clients of CAs that the new cluster will not trust."""
    trusted = site.pki.authority_names if site.pki.exists else []
    recorded = authority_names_in(record.authorities)
    found = []
    if len(recorded) > 1 and recorded[0] in trusted:
        found.append(f"an unfinished rotation, which was to end the trust in {recorded[0]}; rotate the CA afterward")
    clients = [certificate for certificate, _ in recorded_clients(record) if certificate.issuer in recorded]
    served = {ADMIN, *(certificate.identity.name for certificate in clients if certificate.issuer in trusted)}
    if names := sorted({certificate.identity.name for certificate in clients} - served):
        command = raftctl("tls client NAME --role ROLE -f", site.path)
        found.append(f"the clients {', '.join(names)} of another CA; after the restore, run for each: " + command)
    return found
