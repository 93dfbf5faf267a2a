"""How much the random tests do: in the default run, and in the deep one (`tests/run --deep`). All of it stands here.

The default run covers every rule in minutes. The deep run repeats the same tests with more seeds, states and inputs,
and adds mutants (tests/support/mutation.py). RAFT_TEST_DEEP multiplies what is random in it:

    RAFT_TEST_DEEP=10 tests/run --deep         ten times as many seeds, states and inputs

A seed gives the same run whatever the factor is.
"""

import os

FACTOR = float(os.environ.get("RAFT_TEST_DEEP") or 0)
"""How many times the deep run's random parts are done; 0: this is the default run."""

DEEP = FACTOR > 0


def scaled[T](default: T, deep: T) -> T:
    """Return what this run takes."""
    return deep if DEEP else default


def counted(default: int, deep: int) -> int:
    """Return how many seeds, states or inputs this run takes."""
    return max(1, round(FACTOR * deep)) if DEEP else default


SIMULATION_SEEDS = counted(28, 1700)
"""Whole nodes under random faults (tests/simulation): thousands of events and a healing each."""

CLIENT_SEEDS = counted(100, 5000)
"""Random stories of the real clients, besides their table (tests/simulation/client)."""

MIXED_SEEDS = counted(3, 1200)
"""Clusters whose nodes are restarted with either of two versions (tests/simulation/mixed.py)."""

LOCK_SEEDS = counted(2, 300)
"""Clients that take locks and make transactions while nodes fail (tests/simulation/locks.py)."""

LEASE_SEEDS = counted(3, 200)
"""Upgrades to feature level 4, with leases and etcd's transactions, while nodes fail (tests/simulation/leases.py)."""

BOOT_STORIES = counted(18, 600)
"""Machines that all run the boot line, while files, disks and links change (tests/simulation/boot)."""

LOCK_MODEL_STATES = scaled(2_000, 1_000_000)
"""States of each model of the rules for locks (tests/simulation/lock_models.py). The deep run needs fewer for all."""

FAULT_COUNT_MIN = counted(36, 2_400)
"""How often each kind of fault has to fire in these seeds."""

EFFECT_COUNT_MIN = counted(4, 300)
"""How often each of the rarer things that faults and clients aim at has to come about."""

CALLER_SEEDS = counted(2, 400)
"""The same with callers who may do only some things (tests/simulation/intruder.py)."""

MAINTENANCE_SEEDS = counted(4, 400)
"""The same with priorities, and an operator who drains voters."""

DAMAGE_SEEDS = counted(3, 400)
"""The same with damage in the files of running nodes, and crashes while they heal it (tests/simulation/damage.py)."""

PAST_SEEDS = counted(8, 400)
"""The same with a retained past, and with bounds on disk, memory and bytes sent (tests/simulation/past.py)."""

CORE_SIMULATION_SEEDS = counted(6, 1500)
"""Cores under random faults (tests/core/simulator.py): 8,000 events each."""

EXPLORED_STATES = counted(50_000, 4_000_000)
"""States of small clusters of cores, in every order of events (tests/core/exploration.py)."""

EXPLORED_DEPTH_MIN = scaled(6, 8)
"""How many events deep each scenario has to be explored with them."""

FUZZ_INPUTS = counted(20, 1500)
"""Mutated inputs for each reader of bytes (tests/fuzz)."""

FUZZ_EXAMPLES = counted(60, 6000)
"""Edits by hypothesis, over all readers."""

STRUCT_EXAMPLES = counted(4, 100)
"""Values of each struct that are encoded and decoded (tests/wire/test_structs.py)."""

WIRE_EXAMPLES = counted(60, 3000)
"""Random bodies of frames, and as many changed messages, for each decoder (tests/wire/test_structs.py)."""

NODE_INPUTS = counted(400, 4000)
"""Wrong inputs for a real node (tests/fuzz/real_node.py)."""

MODEL_EXAMPLES = counted(25, 1000)
"""Random histories for each comparison with a model: of the sessions, the keys and the core's log."""

RESTORE_SEEDS = counted(4, 100)
"""Random writes, deletions and about 50 restores each (tests/raftctl/exports/test_kv_restore_random.py)."""

CLASS_SEEDS = counted(4, 200)
"""Fifty generated machines each, with one snapshot (tests/embedded/test_generated_classes.py)."""

VALUE_SEEDS = counted(8, 1000)
"""Ten random types each, whose values go through an embedded machine (tests/embedded/test_values.py)."""

WAL_SEEDS = counted(60, 1500)
"""Random operations and power losses of one log (tests/storage/test_wal_random.py)."""

CRASH_PIECES = scaled(7, 12)
"""Up to how many unsynced pieces of a log a power loss is tried with each choice of survivors; else with about 100."""

CRASHES_MIN = scaled(500, 8000)
"""How many such choices there have to be (tests/storage/test_wal_crash.py)."""

FAULTS_EVERY = scaled(13, 1)
"""At which bits of a file or lines of a module a fault is tried: each of them, or every thirteenth one."""

HISTORIES = counted(2, 240)
"""Random histories with overlapping faults, whose outages are checked (tests/raftctl/events/test_outages.py)."""

ODD_TIMELINES = counted(60, 3000)
"""Timelines with ten wrong values each that must be told without an error (tests/raftctl/events/test_incidents.py)."""

BACKUP_CLOCK_SEEDS = counted(8, 300)
"""Series of backups with clocks that jump and return (tests/raftctl/snapshots/test_rotation.py)."""

DOCTOR_CLOCK_SEEDS = counted(4, 120)
"""Elections with clocks that jump and return (tests/raftctl/diagnosis/test_doctor_clocks.py)."""

HOSTILE_SEEDS = counted(1, 30)
"""Random requests and messages for whole clusters (tests/replica/test_replica_hostile.py)."""

STORIES = counted(6, 30)
"""Random stories for storages in memory (tests/testing/test_conformance.py), besides the written ones."""

FILE_STORIES = counted(3, 30)
"""Random stories for storages on real files (tests/testing/test_conformance.py), besides the written ones."""

FAULT_ROUNDS = counted(1, 3)
"""With how many seeds the tests of real programs (tests/faults) inject their faults."""

GATEWAY_FAULT_CYCLES = scaled(1, 4)
"""How often each kind of fault happens in one round of tests/gateway/test_faults_processes.py."""

BOOT_PROCESS_STORIES = counted(2, 20)
"""Stories of the boot line on real processes, half of them with TLS (tests/faults/test_boot_processes.py)."""

KILLS = scaled(5, 30)
"""How many times one round of tests/faults/test_kill_processes.py kills nodes."""

DEATHS_AT_ONCE = scaled(2, 3)
"""How many times one round of tests/faults/test_kill_processes.py kills all nodes."""

SHARED_WRITES = counted(2_000, 10_000)
"""How many writes have to be acknowledged in each program of tests/faults/test_shared_clients_processes.py."""

SHARED_FAULTS = counted(1, 10)
"""How often each kind of fault has to happen to each of these programs."""

FOLLOWED_SECONDS = counted(8, 120)
"""For how long nodes fail under watches and mirrors (tests/faults/test_followers_processes.py)."""

PAUSE_SECONDS = scaled(3.0, 5.0)
"""How long a leader stands still (tests/faults/test_pauses_processes.py): longer than the longest election timeout."""

BUSY_SECONDS = scaled(12.0, 60.0)
"""How long nodes have little time (tests/faults/test_busy_processes.py)."""

SLOW_LINK_BYTES = scaled(900_000, 7 << 20)
"""How much goes over a link of 2 Mbit/s (tests/faults/test_slow_links_processes.py)."""

FLOOD_CALLERS = scaled(200, 10_000)
"""How many come to a leader at once (tests/faults/test_floods_processes.py)."""

DEATH_SECONDS = scaled((0.5,), (0.05, 0.3, 0.5, 1.0, 1.5, 2.5, 4.0, 6.0))
"""When after a voter's death an operator's commands are tried (tests/faults/test_evidence_processes.py)."""

THINK_SECONDS = 0.008
"""How long a client of the real programs pauses between two operations, on average (tests/support/load.py).

Clients without a pause take both cores for as long as a test waits for anything.
"""

SECONDS_MAX = scaled(900, 3600 * max(1, round(FACTOR)))
"""The time limit of a test that runs seeds. Every other test has the limit in pyproject.toml."""

OPERATOR_SEEDS = counted(6, 60)
"""Teams of operators on real nodes (tests/deployment/operators)."""

OPERATOR_STORIES = scaled(2, 4)
"""The stories of each team. A seed's first stories are the same in both runs."""

CLOCK_SEEDS = counted(8, 400)
"""Logs and retained pasts whose clocks jump and return (tests/raftctl/log, tests/replica/test_retention.py)."""

BOOT_SEEDS = counted(3, 40)
"""Histories of members whose nodes run their boot lines after each step (tests/provisioning)."""

ARCHIVE_SEEDS = counted(60, 3000)
"""Random lives of a log with an archive (tests/storage/test_archive.py)."""
