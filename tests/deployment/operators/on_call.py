"""A colleague who knows only what the commands print."""

import re

from tests.deployment.operators.checks import Run
from tests.deployment.operators.team import BACKUP, Team

COMMANDS_MAX = 20
_COMMAND = re.compile(r"raftctl ((?:deploy|tls) [^;,\n]*)")
_OPTIONS = re.compile(r"(?:pass|add) ((?:--[a-z]+(?: n\d+| 127[.\d]+\d)? ?)+)")


def advice_in(run: Run) -> list[str]:
    """Return the commands that a run's error offers, in their order. Options are added to the run's own command."""
    error = run.output[max(0, run.output.rfind("error: ")) :]
    offers = [(found.start(), found[1]) for found in _COMMAND.finditer(error)]
    own = re.sub(r" --package \S+", "", run.line)
    offers += [(found.start(), f"{own} {found[1]}") for found in _OPTIONS.finditer(error)]
    return [line.replace("BACKUP", BACKUP).strip() for _, line in sorted(offers)]


def reach_healthy_cluster(team: Team, directory: str) -> None:
    """Deploy, and follow the printed commands until the machines match. An offer that led back here is not retaken."""
    plain = f"deploy {directory}/cluster.toml"
    line, taken = plain, set()
    for _ in range(COMMANDS_MAX):
        run = team.run(directory, line)
        if run.code == 0 and line == plain:
            view = run.after.working.get(run.directory_after.state["cluster_id"])
            up = {member.name for member in view.members if member.up} if view else set()
            assert up >= run.directory.nodes.keys(), "the machines are said to match, but the cluster is not healthy"
            return
        if run.code == 0:
            # What was refused before this success may work now.
            line, taken = plain, {(error, offer) for error, offer in taken if offer == line}
            continue
        if unlisted := re.search(r"without (.*); write these members into the file", run.output):
            members = {name: int(number) for name, number in re.findall(r"(n\d+) \(127\.0\.0\.(\d)", unlisted[1])}
            team.write_nodes(directory, run.directory.nodes | members)
            continue
        error = run.output[run.output.rfind("error: ") :]
        offers = [offer for offer in advice_in(run) if (error, offer) not in taken]
        assert offers or line != plain, "no printed command leads on"
        line = offers[0] if offers else plain
        taken.add((error, line))
        if (useless := re.search(r"delete (\S+/ca\.key)", error)) and "--adopt" in line:
            team.shell(f"rm {useless[1]}")
    raise AssertionError(f"{COMMANDS_MAX} printed commands did not lead to a healthy cluster")
