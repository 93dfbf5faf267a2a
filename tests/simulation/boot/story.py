"""Draws what happens to some machines and to their cluster files. It does not depend on what the nodes do."""

import random
from collections.abc import Mapping
from dataclasses import dataclass, replace

Listing = tuple[str, ...]
"""The names in one version of the cluster file, in their order."""

FAULTS = {
    "grow": 5, "reorder": 3, "shrink": 4, "demote": 3, "stale file": 4, "files arrive": 3,
    "wipe": 7, "wipe a majority": 0.4, "wipe an old file": 1, "strand an old file": 0.7, "kill": 3, "kill all": 1,
    "cut": 2, "cut one way": 2, "firewall": 2, "isolate": 2, "heal": 6,
}  # fmt: skip
"""How often each one is drawn."""

STRANDED_SECONDS = 10.0
"""Long enough for wiped nodes that no member reaches to form a cluster."""


@dataclass(frozen=True)
class Fault:
    """`pause` seconds after the last fault, the machines in `files` get these, and then `kind` happens to `names`."""

    pause: float
    kind: str
    names: tuple[str, ...]
    files: Mapping[str, Listing]
    current: Listing
    """The newest version of the file from now on."""


@dataclass(frozen=True)
class Story:
    rejoin: bool
    kinds: Mapping[str, str]
    """The kind of each machine's node, in every file that lists it."""
    first: Listing
    faults: tuple[Fault, ...]


def draw_story(seed: int, length: int, weights: Mapping[str, float] = FAULTS, machines: int = 6) -> Story:
    """Return a story of `length` faults. Two of three seeds have --rejoin. Every file has at least two voters."""
    rng = random.Random(f"story {seed}")
    names = [f"n{number}" for number in range(1, machines + 1)]
    kinds = dict.fromkeys(names, "voter")
    for name in rng.sample(names[2:], rng.choice((0, 1, 2))):
        kinds[name] = rng.choice(("learner", "observer"))
    size = rng.choice((2, 2, 3, 3, 4, machines - 1))
    versions = [tuple(rng.sample(names[:size], size))]
    if rng.random() < 0.3:
        # The cluster outgrows its first file, whose nodes are then a minority.
        weights = {**weights, "grow": 4 * weights["grow"]}
    faults: list[Fault] = []
    while len(faults) < length:
        (kind,) = rng.choices(list(weights), list(weights.values()))
        if fault := _draw_fault(rng, kind, kinds, versions):
            if faults and faults[-1].kind == "strand an old file":
                fault = replace(fault, pause=STRANDED_SECONDS)
            faults.append(fault)
            if fault.current != versions[-1]:
                versions.append(fault.current)
    return Story(seed % 3 != 2, kinds, versions[0], tuple(faults))


def _draw_fault(rng: random.Random, kind: str, kinds: Mapping[str, str], versions: list[Listing]) -> Fault | None:
    """Return a fault of this kind; None: the file does not allow one."""
    current = versions[-1]
    voters = [name for name in current if kinds[name] == "voter"]
    names: tuple[str, ...] = (rng.choice(current),)
    files: dict[str, Listing] = {}
    match kind:
        case "grow":
            if not (spare := [name for name in kinds if name not in current]):
                return None
            names, at = (rng.choice(spare),), rng.choice((0, len(current), len(current)))
            current = current[:at] + names + current[at:]
            files[names[0]] = current
        case "reorder":
            current = tuple(rng.sample(current, len(current)))
        case "shrink":
            if names[0] in voters and len(voters) == 2:
                return None
            current = tuple(name for name in current if name not in names)
        case "demote":
            names = (rng.choice(voters),)
        case "stale file":
            if len(versions) == 1:
                return None
            files[names[0]] = rng.choice(versions[:-1])
        case "files arrive":
            files = dict.fromkeys(kinds, current)
        case "wipe a majority":
            names = tuple(rng.sample(voters, len(voters) // 2 + 1))
        case "wipe an old file" | "strand an old file":
            # Machines that are built again from an old image. The cluster may live on in the others.
            names = min(rng.choices(versions, k=3), key=len)
            files = dict.fromkeys(names, names)
        case "kill all":
            names = tuple(kinds)
        case "cut" | "cut one way" | "firewall":
            names = tuple(rng.sample(current, 2))
    if current != versions[-1]:
        share = rng.choice((0.5, 1.0, 1.0))
        files |= {name: current for name in kinds if rng.random() < share}
    return Fault(rng.choice((0.02, 0.3, 1.5, 4.0)) * rng.uniform(0.5, 1.5), kind, names, files, current)
