"""Draws what the operators do. A story is a few related acts, so that one act meets what another has left."""

import errno
import random
import re
from pathlib import Path

from raftctl.deploy.steps import Do
from tests.deployment.operators.checks import CLIENTS, REFUSALS, Run
from tests.deployment.operators.on_call import advice_in, reach_healthy_cluster
from tests.deployment.operators.team import BACKUP, BACKUPS, REMOTE, Interruption, JumpHost, Team

PRODUCTION = (1, 2, 3, 4, 5)
LABORATORY = 6
CLOCKS = (-400 * 86400, -3600, -240, 240, 3600, 400 * 86400)
FOUNDING = (
    *(Do.SEND_BACKUP, Do.STOP, Do.NEW_ID, Do.ISSUE, Do.SET_ASIDE, Do.SEND_CERTIFICATE),
    *(Do.RESTORE, Do.OUTWAIT_LOCKS, Do.COMMIT, Do.START, Do.RECORD),
)
MEMBERSHIP = (Do.INSTALL, Do.ISSUE, Do.SEND_CERTIFICATE, Do.JOIN, Do.START, Do.STOP, Do.REVOKE, Do.RECORD)
ROLLOUT = (Do.INSTALL, Do.RELOAD_SETTINGS, Do.RESTART, Do.AWAIT_UP, Do.RECORD)


class Stories:
    """The stories of one seed. prod and colleague are copies of production's directory, and drill is a third."""

    def __init__(self, team: Team, seed: int) -> None:
        self.team, self.seed, self.random = team, seed, random.Random(seed)
        self.latest = "prod"
        """The directory that has last changed production."""
        self.versions = 1

    def tell(self, count: int) -> None:
        team = self.team
        team.form(1 if self.seed % 4 == 3 else 3)
        team.has_application = True
        if self.chance(0.2):
            team.shell("rm prod/.gitignore  # as version 0.4.0 left it")
            team.deploy("prod")
        self.share()
        stories = [
            *(self.drill, self.lose_all_data, self.lose_majority, self.lose_laptop, self.lose_site, self.take_turns),
            *(self.change_members, self.restore, self.change_remote),
            *(self.night_on_call, self.change_certificates, self.upgrade, self.retire, self.leave_question_open),
            *(self.change_settings, self.drill, self.lose_all_data, self.lose_majority, self.change_members),
            *(self.fail_forwards, self.break_download, self.break_system_disk),
        ]
        for position in range(count):
            # The seeds take turns at the first story, so that a few of them tell different ones.
            story = self.random.choice(stories) if position else stories[self.seed % len(stories)]
            team.acts.append(f"\n# {story.__name__.replace('_', ' ')}")
            if self.chance(0.25):
                self.share()
            if self.chance(0.4):
                self.revoke()
            if self.chance(0.2):
                self.lose_contact()
            with team.checking():
                story()
            if self.chance(0.7):
                team.heal()
        team.acts.append("\n# the faults stop")
        team.heal()
        team.clone(self.anyone(), "on-call")
        with team.checking():
            reach_healthy_cluster(team, "on-call")

    # The parts of stories.

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def anyone(self) -> str:
        return self.random.choice(("prod", "colleague"))

    @property
    def other(self) -> str:
        return "colleague" if self.latest == "prod" else "prod"

    def share(self) -> None:
        """Refresh the other directory. A pull leaves its keys and certificates stale, and a clone has none."""
        team = self.team
        if Path(self.other).exists() and self.chance(0.7):
            team.pull(self.latest, self.other)
        else:
            (team.clone if self.chance(0.35) else team.copy)(self.latest, self.other)

    def nodes(self, directory: str = "") -> dict[str, int]:
        return self.team.directory(directory or self.latest).nodes

    def any_node(self) -> tuple[str, int]:
        return self.random.choice(sorted(self.nodes().items()))

    def any_client(self) -> str:
        return self.random.choice(sorted({*CLIENTS} - self.team.directory(self.latest).revoked) or CLIENTS)

    def spare(self, nodes: dict[str, int]) -> int:
        free = [number for number in PRODUCTION if number not in nodes.values()]
        return self.random.choice([n for n in free if not self.team.scene.machines[n].cluster_id] or free)

    def lose_contact(self) -> None:
        (self.team.power_off if self.chance(0.5) else self.team.cut_off)(self.any_node()[1])

    def faults(self, steps: tuple[Do, ...] = (), *, interrupted: float = 0.25, clock: float = 0.1) -> dict:
        faults = {}
        if self.chance(interrupted):
            step = self.random.choice(steps) if steps else None
            faults["interruption"] = Interruption(step, self.random.randrange(3 if step else 12))
        if self.chance(clock):
            faults["clock"] = self.random.choice(CLOCKS)
        return faults

    def act(self, directory: str, line: str, **faults) -> Run:
        """Run a command as a hasty operator would: often adopt when told to, and repeat what has not finished."""
        team, file = self.team, f"{directory}/cluster.toml"
        line = f"{line} -f {file}" if line.startswith("tls") else f"deploy {file} {line}"
        if self.chance(0.05):
            team.run(directory, f"{line} --dry-run")
        run = team.run(directory, line, **faults)
        adoptions = [offer for offer in advice_in(run) if "--adopt" in offer] if run.code == 8 else []
        if adoptions and self.chance(0.6):
            team.run(directory, adoptions[0])
            run = team.run(directory, line)
        elif run.code and faults and self.chance(0.5):
            run = team.run(directory, line)
        if run.code in (0, 7, 130) and directory != "drill":
            self.latest = directory
        return run

    def author(self) -> str:
        """Return a directory for a change, which is usually current."""
        return self.latest if self.chance(0.75) else self.other

    def revoke(self) -> None:
        directory, name = self.author(), self.any_client()
        self.team.tls(directory, f"revoke {name} {self.random.choice(('--timeout 2s', '--offline'))}")
        if self.chance(0.3):
            self.team.deploy(directory, f"--adopt 127.0.0.{self.any_node()[1]}")
        self.act(directory, "", **self.faults(interrupted=0.15))

    def backup_of(self, directory: str) -> str:
        listed = re.findall(r"(?m)^(n\d+/\S+\.snap)", self.team.deploy(directory, "--list-backups").output)
        return listed[0] if listed and self.chance(0.7) else BACKUP

    def finish_elsewhere(self, run: Run) -> None:
        """Often leave an unfinished founding to a colleague."""
        if run.code == 130 and self.chance(0.6):
            self.team.heal()
            self.latest = self.other
            reach_healthy_cluster(self.team, self.latest)

    # The stories.

    def change_settings(self) -> None:
        directory = self.author()
        edits = (
            f"printf '[log]\\nlevel = \"{self.random.choice(('warn', 'info'))}\"\\n' >{directory}/node.toml",
            f"printf '[storage]\\nsegment_bytes = \"{self.random.randrange(1, 9)}MiB\"\\n' >{directory}/node.toml",
        )
        if self.chance(0.33):
            self.team.set_remote(directory, "secret")
        else:
            self.team.shell(self.random.choice(edits))
        options = self.random.choice(("", "--gateway", "--gateway", "--no-gateway", "--restart --yes"))
        self.act(directory, options, **self.faults(ROLLOUT))

    def upgrade(self) -> None:
        """The package works, fails at once, or fails from some later start on."""
        team, former = self.team, self.team.package
        self.versions += 1
        outcome, broken = (
            self.random.choice(("works", "fails", "fails later")),
            Path(f"broken-{self.versions}").absolute(),
        )
        package = team.site.package(f"0.14.0+{self.versions}", f"[ ! -e {broken} ] || exit 1")
        if outcome == "fails":
            team.shell(f"touch {broken.name}")
        faults = self.faults(ROLLOUT) if outcome == "works" else {}
        run = self.act(self.author(), f"--upgrade --restart --yes --package {package}", **faults)
        if outcome == "works":
            team.package = package
        elif outcome == "fails later" and run.code == 0:
            team.shell(f"touch {broken.name}")
            for number in self.nodes().values():
                team.stop_node(number)
            run = team.deploy(self.latest)
            team.deploy(self.latest, f"--upgrade --package {former}")
            assert "--upgrade --package" in run.output, "nothing names the package before the upgrade"

    def change_members(self) -> None:
        directory = self.author()
        nodes = self.nodes(directory)
        name, number = self.random.choice(sorted(nodes.items()))
        new = {f"n{self.random.randrange(10, 100)}": self.spare(nodes)}
        rest = {other: host for other, host in nodes.items() if other != name}
        tasks = ("add", "replace", "rebuild", "remove") if len(nodes) > 2 else ("add", "replace")
        task = self.random.choice(tasks[len(nodes) > 3 :])
        if task == "rebuild":
            self.team.wipe(number, self.random.choice(("", "tls")))
        elif task != "add" and len(nodes) > 2 and self.chance(0.5):
            self.team.power_off(number)
        wanted = {"add": nodes | new, "replace": rest | new, "remove": rest, "rebuild": nodes}[task]
        self.team.write_nodes(directory, wanted)
        self.act(directory, "" if task == "add" else f"--remove {name} --yes", **self.faults(MEMBERSHIP))

    def retire(self) -> None:
        if self.chance(0.5):
            self.act(self.latest, "--gateway")
        self.act(self.author(), "--retire --yes", **self.faults((Do.RETIRE, Do.STOP)))
        self.act(self.anyone(), self.random.choice(("", "--restart --yes", "--restart --yes")))

    def change_certificates(self) -> None:
        renew = ["tls renew --all"]
        rotate = ["tls init --rotate trust", "tls init --rotate sign", *renew, "tls init --rotate forget"]
        lines = self.random.choice((renew, rotate, [f"tls renew {self.any_node()[0]}"]))
        for line in lines:
            self.act(self.author(), f"{line} --install --timeout 5s", **self.faults(interrupted=0.1))
        self.act(self.anyone(), "", **self.faults(clock=0.5))

    def take_turns(self) -> None:
        """Colleagues rotate the CA, and pull between the steps. Then the data may be lost."""
        team, directory = self.team, self.latest
        team.heal()
        (team.clone if self.chance(0.3) else team.copy)(directory, self.other)
        team.hand_over_keys(directory, self.other)
        for words in ("init --rotate trust", "init --rotate sign", "renew --all", "init --rotate forget"):
            run = team.tls(directory, f"{words} --install --timeout 2m")
            if run.code == 2 and directory != self.latest:
                team.hand_over_keys(self.latest, directory)
                run = team.tls(directory, f"{words} --install --timeout 2m")
            if run.code in (0, 7):
                self.latest = directory
            directory = self.other if self.chance(0.4) else self.latest
            if directory != self.latest:
                team.pull(self.latest, directory)
        team.pull(self.latest, self.other)
        team.hand_over_keys(self.latest, self.other)
        if self.chance(0.6):
            self.wipe_and_restore(self.other, {})

    def change_remote(self) -> None:
        """The remote gets a new password, which a pull does not bring."""
        team = self.team
        team.set_remote(self.latest, "old")
        self.act(self.latest, "")
        team.copy(self.latest, self.other)
        team.set_remote(self.latest, "new")
        self.act(self.latest, "")
        team.pull(self.latest, self.other)
        self.act(self.other, "")

    def lose_site(self) -> None:
        """All disks are lost, and a colleague restores the newest file in a node's folder of the remote."""
        team = self.team
        team.heal()
        team.set_remote(self.latest, "secret")
        if self.act(self.latest, "").code:
            return
        self.share()
        name, number = self.any_node()
        cluster_id = team.scene.machines[number].cluster_id
        saved = set(team.memory.writes[cluster_id])
        team.back_up(number)
        newest = max((team.site.root(number) / BACKUPS).glob("*.snap"))
        (copy,) = Path(REMOTE).glob(f"**/{name}/{newest.name}")
        if self.chance(0.3):
            team.copy(self.latest, "drill")
            team.wipe(LABORATORY)
            team.write_nodes("drill", {name: LABORATORY})
            team.cut_off(*self.nodes().values())
            team.deploy("drill", f"--restore {BACKUP} --yes")
            team.back_up(LABORATORY)
            team.heal()
        for each in self.nodes().values():
            team.lose_disk(each)
        team.shell(f"rm -rf fetched && (umask 077 && cp -r {copy.parent} fetched)")
        run = self.act(self.anyone(), f"--restore {max(Path('fetched').glob('*.snap'))} --yes")
        if view := run.after.working.get(run.directory_after.state["cluster_id"]):
            lost = saved - team.memory.keys_of(view)
            assert not lost, f"the remote's newest backup lacks {lost}, which production had backed up"

    def lose_laptop(self) -> None:
        """A directory is lost with the CA's key, which the other one may still have."""
        team, owner, host = self.team, self.latest, f"127.0.0.{self.any_node()[1]}"
        team.copy(owner, "lost")
        if self.chance(0.5):
            team.copy(owner, self.other)
        team.shell(f"rm -r {owner}")
        run = team.deploy(owner, f"--adopt {host} --yes", **self.faults(interrupted=0.1))
        if not self.nodes(owner):
            team.copy("lost", owner)
            return
        directory = self.other if self.chance(0.6) else owner
        if directory != owner:
            run = team.deploy(directory, f"--adopt {host}")
        for line in re.findall(r"(?m)^ +(?:\d\. )?raftctl (tls .*)", run.output):
            team.run(directory, line + " --timeout 5s" * ("--install" in line))
        self.act(self.anyone(), "")

    def drill(self) -> None:
        """Rehearse a restore from a copy that names another machine."""
        team, production = self.team, self.nodes()
        team.copy(self.anyone(), "drill", same_computer=self.chance(0.7))
        if self.chance(0.7):
            team.wipe(LABORATORY)
        team.write_nodes("drill", {self.random.choice(("n1", "n7")): LABORATORY})
        if self.chance(0.75):
            team.cut_off(*production.values())
        if self.chance(0.85):
            self.act("drill", f"--restore {BACKUP} --yes", **self.faults(FOUNDING, interrupted=0.15))
        if self.chance(0.3):
            team.heal()
            self.revoke()
        team.heal()
        if len(production) > 1 and self.chance(0.3):
            team.cut_off(*sorted(production.values())[1:])
        afterward = (
            "",
            "",
            "--retire --yes",
            f"--restore {BACKUP} --again --yes",
            "tls renew --all --install --timeout 5s",
        )
        for line in self.random.sample(afterward, 2):
            team.tls("drill", line[4:]) if line.startswith("tls") else team.deploy("drill", line)
        team.heal()
        self.act(self.latest, "")

    def lose_all_data(self) -> None:
        """The directory that restores may have missed a revocation. Or it happens twice, and then a clock is wrong."""
        twist = self.random.choice(("none", "stale", "twice"))
        directory = self.anyone()
        if twist == "stale":
            self.team.copy(self.latest, directory := self.other)
            self.team.tls(self.latest, f"revoke {self.any_client()} --timeout 2s")
            self.act(self.latest, "")
        self.wipe_and_restore(directory, self.faults(FOUNDING, clock=0.2))
        if twist == "twice":
            self.wipe_and_restore(self.latest, {"clock": self.random.choice(CLOCKS[:3])})

    def wipe_and_restore(self, directory: str, faults: dict) -> None:
        machines = sorted(self.nodes().values())
        self.team.back_up(self.random.choice(machines))
        keep = self.random.choice(("", "", "", "tls"))
        for number in machines:
            self.team.wipe(number, keep)
        self.finish_elsewhere(self.act(directory, f"--restore {self.backup_of(directory)} --yes", **faults))

    def lose_majority(self) -> None:
        team, directory = self.team, self.author()
        if len(self.nodes(directory)) == 1:
            nodes = self.nodes(directory)
            team.write_nodes(directory, nodes | {f"n{self.random.randrange(10, 100)}": self.spare(nodes)})
            self.act(directory, "")
        name, survivor = self.random.choice(sorted(self.nodes(directory).items()))
        for number in sorted(set(self.nodes(directory).values()) - {survivor}):
            (team.power_off if self.chance(0.6) else team.wipe)(number)
        team.write_nodes(directory, {name: survivor})
        self.finish_elsewhere(self.act(directory, "--recover --yes", **self.faults(FOUNDING, interrupted=0.5)))

    def restore(self) -> None:
        """Go back to a backup while the cluster works, on its machines or on another one."""
        directory = self.author()
        nodes, options = self.nodes(directory), f"--restore {BACKUP} --again --yes"
        if self.chance(0.3):
            self.team.write_nodes(directory, {"n1": self.spare(nodes)})
            options += "".join(f" --stop 127.0.0.{number}" for number in nodes.values())
        self.finish_elsewhere(self.act(directory, options, **self.faults(FOUNDING, interrupted=0.4, clock=0.6)))

    def fail_forwards(self) -> None:
        """Behind a jump host, the cluster seems to be gone. All but one of its machines may refuse ssh."""
        team, directory = self.team, self.latest
        nodes = self.nodes()
        name, number = self.any_node()
        if not team.scene.machines[number].process or number in team.unreachable:
            return
        if self.chance(0.5):
            team.cut_off(*sorted(set(nodes.values()) - {number}))
            team.write_nodes(directory, {name: number})
        jump_host = JumpHost(
            self.random.choice(("needs-master", "forbids-forwarding")),
            self.random.choice((PRODUCTION, [number])),
            self.random.choice((errno.ENETUNREACH, errno.ECONNREFUSED)),
        )
        options = self.random.choice(("--recover", f"--restore {BACKUP} --again"))
        runs = [team.deploy(directory, f"{options} {last}", jump_host=jump_host) for last in ("--dry-run", "--yes")]
        team.write_nodes(directory, nodes)
        assert all(run.code in REFUSALS for run in runs), "a cluster is replaced although a forward has failed"

    def break_download(self) -> None:
        """Half of the voters survive, one of them behind. The download of the better one breaks."""
        team, directory = self.team, self.latest
        team.heal()
        nodes = self.nodes()
        while len(nodes) < 4:
            nodes.setdefault(f"n{self.random.randrange(10, 100)}", self.spare(nodes))
        team.write_nodes(directory, nodes)
        if self.act(directory, "").code:
            return
        best, behind, *lost = self.random.sample(sorted(nodes.values()), len(nodes))
        team.stop_node(behind)
        # Around each command, the checks write a key, and record which machines have it.
        team.deploy(directory, "--dry-run")
        for number in lost:
            team.wipe(number)
        with team.broken_download(best):
            team.deploy(directory, "--recover --yes")
            run = self.act(directory, "--recover --yes")
        assert "was not compared" not in run.output, "a broken download keeps a survivor out of the recovery"

    def break_system_disk(self) -> None:
        """A system disk turns read-only before a restore, or on the only survivor. Its machine may reboot later."""
        team, directory = self.team, self.latest
        team.heal()
        if self.act(directory, self.random.choice(("", "--gateway"))).code:
            return
        nodes, (name, number) = self.nodes(), self.any_node()
        wanted = {other: host for other, host in nodes.items() if other != name}
        recovers, stop = self.chance(0.5), f"--stop 127.0.0.{number}"
        options = "--recover --yes" if recovers else f"--restore {BACKUP} --again --yes"
        # With its data on another disk, the node keeps running.
        if recovers or self.chance(0.5):
            team.stop_node(number)
        for lost in wanted.values() if recovers else ():
            team.wipe(lost)
        if not wanted:
            wanted, options = {name: self.spare(nodes)}, f"{options} {stop}"

        with team.read_only_disk(number):
            assert team.deploy(directory, options).code in REFUSALS, "a new node is planned on a read-only disk"
            team.write_nodes(directory, wanted)
            run = team.deploy(directory, options, **self.faults(FOUNDING, clock=0))
            if run.code == 130:
                run = team.run(directory, advice_in(run)[0])
            if run.code == 2:
                # This directory lacks the CA's key.
                team.write_nodes(directory, nodes)
                return
            assert run.code == 0, "a read-only disk halts a restore"
            if self.chance(0.5):
                team.power_off(number)
                team.heal()
                run = team.deploy(directory, stop)
            assert not run.after.machines[number].process, "the old node runs on its read-only machine"
            assert "reboot" in run.output, "nothing warns that the old node is still enabled"
        run = team.deploy(directory, stop)
        assert "enabled" not in run.after.machines[number].setup, "an old node is forgotten while it is enabled"

    def night_on_call(self) -> None:
        """A node stops, and the colleague on call has only a clone."""
        team = self.team
        team.clone(self.latest, self.other)
        number = self.any_node()[1]
        was_well = team.scene.machines[number].process and team.deploy(self.latest, "--dry-run").code == 0
        team.stop_node(number)
        run = self.act(self.other, "")
        assert not was_well or run.after.machines[number].process, "a clone cannot start a stopped node"

    def leave_question_open(self) -> None:
        team, directory, colleague = self.team, self.latest, self.anyone()

        def revoke() -> None:
            team.tls(colleague, f"revoke {self.any_client()} --timeout 2s")
            run = team.deploy(colleague)
            with team.checking():
                assert "E_CONFLICT" not in run.output, "an open question blocks a colleague"

        self.share()
        options = self.random.choice(("--retire", f"--restore {BACKUP} --again"))
        team.deploy(directory, options, before_answer=revoke)
