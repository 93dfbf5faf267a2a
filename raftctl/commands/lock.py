"""raftctl lock and raftctl elect."""

import math
import os
from typing import Annotated, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.locks.advice import free_lock, permanence, read_holders
from raftctl.output.report import Report
from raftctl.output.text import bytes_field, duration, escape_bytes, escape_key, positive_duration
from raftctl.store.values import decode_key, key_record
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import UsageError
from raftnode.client.locks.lease import GRACE_S, TTL_S, TTL_S_MAX, grace_max
from raftnode.command_line.command import Arg, Opt
from raftnode.config.values import format_duration
lazy from raftctl.locks.running import Runner
lazy from raftctl.locks.signals import Signals
lazy from raftctl.locks.terms import Terms

SLOTS_MAX: Final = 100

KEY = Arg("KEY", "The lock's key.")
PROGRAM = Arg("COMMAND", "The program to run, and its arguments.", is_program=True)
TTL = Opt(
    "--ttl",
    "How long the lock outlives this host. The minimum is 3 election timeouts, which is 6s with the nodes' "
    "default settings.",
    "DURATION",
    convert=positive_duration,
)
GRACE = Opt(
    "--grace",
    "The time between SIGTERM and SIGKILL. A short --ttl lowers the default.",
    "DURATION",
    convert=duration,
    default_text="5s",
)
WAIT = Opt(
    "--wait", "How long to wait for the lock. 0 does not wait.", "DURATION", convert=duration, default_text="forever"
)
HOLD = Opt(
    "--hold",
    "Keep the lock for this long, even if COMMAND exits earlier. The time starts when the lock is acquired. "
    "An election can double it, so use at most half of a job's interval. If any time is left when COMMAND "
    "exits, the lock stays for at least 6s.",
    "DURATION",
    convert=duration,
)
SLOTS = Opt(
    "--slots",
    "How many hosts can hold the lock at a time. They use the keys KEY/1, KEY/2 and so on.",
    "N",
    bounds=(1, SLOTS_MAX),
)
VALUE = Opt("--value", "The value of the lock's key.", default_text="this host's name")
BUSY_EXIT = Opt("--busy-exit", "The exit code if the lock is held. Nothing is printed then.", "N", bounds=(0, 255))


@command("lock", connects=True)
def lock(
    ctx: CommandContext,
    key: Annotated[str, KEY],
    words: Annotated[tuple[str, ...], PROGRAM] = (),
    *,
    ttl: Annotated[float, TTL] = TTL_S,
    grace: Annotated[float | None, GRACE] = None,
    wait: Annotated[float | None, WAIT] = None,
    hold: Annotated[float | None, HOLD] = None,
    slots: Annotated[int, SLOTS] = 1,
    value: Annotated[str | None, VALUE] = None,
    busy_exit: Annotated[int | None, BUSY_EXIT] = None,
) -> None:
    """Run COMMAND on one host at a time, and exit with its exit code. Without COMMAND, show who holds the lock.

    Put -- before COMMAND, which inherits standard input and output. See LOCKS in raftctl(1) for the guarantees, and
    ENVIRONMENT in raftctl(1) for its variables. This lock and that of `etcdctl lock` do not exclude each other.

    SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 are forwarded to COMMAND, or terminate a waiting raftctl. If
    raftctl gets SIGINT and COMMAND exits with 130, raftctl releases the lock and dies by SIGINT, so that Ctrl-C also
    stops a calling script. As a systemd service with Type=notify, a waiting host counts as started.

    The first answer of the cluster must come within --timeout. After that, an outage or a full disk counts as waiting
    time. If --wait expires during an outage, the exit code is 124 or 125.

    The exit code is that of COMMAND, or 128 + n if signal n killed it, except:

    - 3: Without COMMAND: the lock is free.
    - 123: The lock was lost, and COMMAND was stopped.
    - 124: The lock was not free in time, and COMMAND did not run.
    - 125: COMMAND did not run because of another error, whose code is printed.
    - 126: COMMAND cannot be run.
    - 127: COMMAND does not exist.

    Example: raftctl lock cron/report --wait 0 --busy-exit 0 -- date
    """
    if not words:
        if (ttl, grace, wait, hold, value, busy_exit) != (TTL_S, None, None, None, None, None):
            # Exit code 0 would say that a job has run.
            why = "without it, raftctl lock only shows the holder, and these options have no effect"
            raise UsageError("COMMAND is missing", why, advise("give it", "lock", key, "...", "--", "COMMAND"))
        _show(ctx, decode_key(key, hex_=False), slots)
        return
    _run(ctx, key, words, ttl, grace, wait, hold, slots, value, busy_exit, again=False)


@command("elect", connects=True)
def elect(
    ctx: CommandContext,
    key: Annotated[str, KEY],
    words: Annotated[tuple[str, ...], PROGRAM],
    *,
    ttl: Annotated[float, TTL] = TTL_S,
    grace: Annotated[float | None, GRACE] = None,
    wait: Annotated[float | None, WAIT] = None,
    hold: Annotated[float | None, HOLD] = None,
    slots: Annotated[int, SLOTS] = 1,
    value: Annotated[str | None, VALUE] = None,
    busy_exit: Annotated[int | None, BUSY_EXIT] = None,
) -> None:
    """Run COMMAND whenever this host is elected. It is `raftctl lock` in a loop.

    When COMMAND exits or the lock is lost, this host becomes a candidate again after a second, but COMMAND never runs
    while its earlier processes survive. SIGTERM, SIGINT and SIGQUIT stop both COMMAND and raftctl. SIGHUP stops raftctl
    only if it terminates COMMAND.

    A candidate waits through any outage or full disk, even at startup. Only --wait limits each wait, with the exit
    codes of `raftctl lock`.

    Permanent errors, such as wrong credentials, are fatal only before the cluster has accepted its first request.
    Likewise, a COMMAND that cannot be run is fatal only if it has never started. A restore is always fatal.

    Example: raftctl elect svc/billing -- sh -c 'echo elected; exec sleep 1h'
    """
    _run(ctx, key, words, ttl, grace, wait, hold, slots, value, busy_exit, again=True)


def _run(
    ctx: CommandContext,
    key: str,
    words: tuple[str, ...],
    ttl: float,
    grace: float | None,
    wait: float | None,
    hold: float | None,
    slots: int,
    value: str | None,
    busy_exit: int | None,
    *,
    again: bool,
) -> None:
    if ttl > TTL_S_MAX:
        raise UsageError(
            f"--ttl cannot be {format_duration(ttl)}",
            f"a lock's TTL is at most {format_duration(TTL_S_MAX)}",
            "to keep the lock after COMMAND exits, use --hold",
        )
    longest = grace_max(ttl)
    if grace is not None and grace > longest:
        raise UsageError(
            f"--grace cannot be {format_duration(grace)} with a TTL of {format_duration(ttl)}",
            f"it is at most 60% of the TTL minus an election timeout: {format_duration(longest)}",
            "use a longer --ttl",
        )
    terms = Terms(
        key=decode_key(key, hex_=False),
        value=os.fsencode(os.uname().nodename if value is None else value),
        ttl=ttl,
        grace=min(GRACE_S, longest) if grace is None else grace,
        wait=math.inf if wait is None else wait,
        hold=hold or 0.0,
        slots=slots,
        busy_exit=busy_exit,
        is_election=again,
    )
    with ctx.cluster() as cluster, Signals() as signals:
        runner = Runner(ctx, cluster, terms, words, signals)
        if again:
            runner.run_when_elected()
        runner.run()


def _show(ctx: CommandContext, key: bytes, slots: int) -> None:
    """Print who has a lock, or its slots. Raises NotFound if it is free."""
    with ctx.cluster() as cluster:
        held, revision = read_holders(cluster, key, slots)
        if not held:
            raise free_lock(cluster, key, revision, slots, SLOTS_MAX)
        if slots == 1 and (lasting := permanence(cluster, key)):
            ctx.note(*lasting)
    records, lines, names = [], [], []
    for item, is_lock in held:
        holder = bytes_field("holder", item.value) if is_lock else {"holder": None}
        records.append({**key_record(item.key), **holder, "token": item.create_revision})
        if is_lock:
            names.append(escape_bytes(item.value))
            lines.append(f"{escape_key(item.key)} is held by {names[-1]}, with token {item.create_revision}")
        else:
            lines.append(f"{escape_key(item.key)} is taken by a key that no lock has created")
    if slots == 1:
        ctx.output.emit(Report("lock", records[0], lines[0], names=names))
        return
    record = {**key_record(key), "slots": slots, "held": records}
    title = "\n".join(lines)
    ctx.output.emit(Report("lock.slots", record, title, items="held", item_schema="lock", names=names))
