"""Refuses the steps that would touch a machine that standing.py spares. It does no I/O."""

from raftctl.deploy.facts import Facts, Wishes
from raftctl.deploy.standing import Standings
from raftctl.deploy.state import Placement
from raftctl.deploy.steps import LOCAL, Plan
from raftnode.cli_common.errors import RefusedError
from raftnode.cli_common.text import quote


def check_steps(facts: Facts, wishes: Wishes, standings: Standings, plan: Plan) -> None:
    """Raise RefusedError if a step would stop or change a cluster that the operator has not named."""
    steps = [step for step in plan.steps if step.action not in LOCAL]
    if touched := [place for step in steps for place in step.places if standings[place.host].is_spared]:
        raise _refusal(facts, "stop", touched, "to stop this one, add " + stop_options(touched))
    if steps and not wishes.replaces_cluster:
        check_members(facts, standings)


def check_members(facts: Facts, standings: Standings) -> None:
    """Raise RefusedError if the directory's cluster is outside the file, and has not been named."""
    if any(standings[place.host].is_spared for place in facts.members):
        options = " ".join(f"--remove {place.name}" for place in facts.members)
        raise _refusal(facts, "change", facts.members, f"to move this one to the machines in the file, add {options}")


def stop_options(places: list[Placement]) -> str:
    return " ".join(f"--stop {quote(host)}" for host in dict.fromkeys(place.host for place in places))


def _refusal(facts: Facts, verb: str, places: list[Placement], advice: str) -> RefusedError:
    return RefusedError(
        f"this would {verb} a working cluster {facts.file.name} whose machines are not in {facts.file.path}",
        f"its nodes are {', '.join(map(str, dict.fromkeys(places)))}",
        f"for a second cluster, use a new directory and another name; {advice}",
        code="E_STILL_RUNS",
    )
