"""What the nodes' answers show about the present, where the events leave it open."""

from typing import Final

from raftctl.cluster.view import FULL, HEALTHY, Member, View
from raftctl.events.fields import INF
from raftctl.events.incident import Incident
from raftnode.cli_common.text import name_list

NO_WRITES: Final = "the cluster takes no writes now"

_WAITS: Final = ("is waiting without data", "are waiting without data")
_IS_FULL: Final = ("is out of disk space", "are out of disk space")
_KNOWS_NO_LEADER: Final = ("knows no leader", "know no leader")
_REFUSES: Final = ("refuses connections", "refuse connections")


def describe_present(incident: Incident, view: View) -> str:
    """Return what is known about an incident that has no recorded end; empty if the doubt remains."""
    if _obstacles(view):
        return _verdict(view)
    if view.leader is None or view.rivals or view.voters_up < view.quorum:
        return ""
    if any(outage.ended == INF for outage in incident.outages):
        # The events were read after the nodes answered, so this outage may have begun since.
        return ""
    member = next((member for member in view.members if member.name == incident.node), None)
    # That does not prove that writes work: the quota may be reached.
    known = "the cluster has a leader and a quorum now"
    if member is None:
        return f"{known}, without {incident.node}" if incident.node else known
    state = member.state_text
    return f"{known}, {'and' if state == HEALTHY else 'but'} {member.name} is {state}"


def describe_writes(view: View) -> str:
    """Return why the cluster takes no writes, or why that is not known; empty if its health shows no outage."""
    if not _seems_stopped(view):
        return ""
    if obstacles := _obstacles(view):
        return f"{_verdict(view)}: {', '.join(obstacles)}"
    silent = [member.name for member in view.members if member.kind == "voter" and member.status is None]
    if not silent:
        return ""
    return f"writes may be impossible now: the nodes that answer have no quorum without {name_list(silent)}"


def _verdict(view: View) -> str:
    """Return that the cluster takes no writes, with a condition if that follows only from refused connections."""
    may_work = [m for m in view.members if m.kind == "voter" and _obstacle(m, view) in (None, _REFUSES)]
    if len(may_work) >= view.quorum:
        return f"unless a firewall rejects the connections, {NO_WRITES}"
    return NO_WRITES


def _seems_stopped(view: View) -> bool:
    """Return whether `status` shows an outage. It counts silent voters as down, so this alone proves nothing."""
    return view.health in ("no-quorum", "no-leader") and not view.rivals


def _obstacles(view: View) -> list[str]:
    """Return what prevents writes; nothing if the other voters, including the silent ones, could form a quorum."""
    if not _seems_stopped(view):
        return []
    unable: dict[tuple[str, str], list[str]] = {}
    for member in view.members:
        if member.kind == "voter" and (obstacle := _obstacle(member, view)):
            unable.setdefault(obstacle, []).append(member.name)
    if view.voters - sum(map(len, unable.values())) >= view.quorum:
        return []
    return [f"{name_list(names)} {many if len(names) > 1 else one}" for (one, many), names in unable.items()]


def _obstacle(voter: Member, view: View) -> tuple[str, str] | None:
    """Return why a voter cannot acknowledge a write, in the singular and the plural; None if no answer shows that."""
    if voter.waiting is not None:
        return _WAITS
    if voter.state == FULL:
        return _IS_FULL
    if voter.status is not None:
        return _KNOWS_NO_LEADER if voter.status.leader_id is None else None
    # The address may be closed only to this machine, so a node must confirm it.
    is_confirmed = any(other.status and voter.id in other.status.cannot_dial for other in view.members)
    return _REFUSES if voter.is_closed and is_confirmed else None
