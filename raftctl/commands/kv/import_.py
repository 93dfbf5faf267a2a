"""raftctl kv import."""

from collections.abc import Iterable, Iterator
from contextlib import closing
from os.path import commonprefix
from typing import Annotated, Any, Final

from msgspec.structs import replace

from raftctl.cli.command import Arg, Opt, command
from raftctl.cli.context import CommandContext
from raftctl.cluster import Cluster
from raftctl.commands.kv.export_file import ExportReader, Item, seekable
from raftctl.commands.kv.parts import read_with_ttls
from raftctl.commands.kv.pipeline import Pipeline
from raftctl.commands.kv.store import DRY_RUN, evaluate, stopped_halfway
from raftctl.commands.kv.values import decode_text, kv_result
from raftctl.output.report import Report
from raftctl.output.text import escape_key
from raftnode.client.transport import Deadline
from raftnode.config.errors import CommandError, NotFound, UsageError
from raftnode.config.interrupts import tell_if_interrupted
from raftnode.wire import kv
from raftnode.wire.counted import counted

BATCH_KEYS: Final = 1000
BATCH_BYTES: Final = 1024 * 1024
"""How much is compared and written at once. A larger key is a batch by itself."""
ENTRY_KEYS: Final = 100
"""How many keys one transaction writes."""

FROM = Opt("--from", "Only the keys that begin with this; without it, the export's prefix.", "PREFIX")
TO = Opt("--to", "Replace that beginning with this.", "PREFIX")
EXPIRING = Opt(
    "--expiring",
    "For keys with a time to live. keep starts that time again. skip leaves these keys out, and permanent imports "
    "them without that time.",
    "WORD",
    ("keep", "skip", "permanent"),
)

Put = kv.Put | kv.PutExpiring


@command("kv import", connects=True, timeout=30.0)
def import_(
    ctx: CommandContext,
    file: Annotated[str, Arg("FILE", "What kv export wrote; - is standard input.")],
    *,
    from_: Annotated[str | None, FROM] = None,
    to: Annotated[str | None, TO] = None,
    if_absent: Annotated[bool, Opt("--if-absent", "Leave existing keys as they are.")] = False,
    expiring: Annotated[str, EXPIRING] = "keep",
    hex_: Annotated[bool, Opt("--hex", "The prefixes are given in hexadecimal.")] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Write the keys of an export. Other keys stay.

    The whole export is checked first. If it was cut, changed, or made by a later version, the exit code is 3, and
    nothing is written. For that, a pipe is copied to TMPDIR. Line ends of Windows do no harm.

    The keys are written in many steps, which other clients can see. Keys that already have their value are not written,
    unless the export has a time to live for them. So if an import stops, run it again. --timeout is for each step.

    If only the cluster has a time to live for a key, it stays, because the key may be a lock. A warning counts these
    keys.

    Only keys with a time to live raise the cluster's feature level. Older versions refuse them: to move data to such a
    cluster, give --expiring skip, or --expiring permanent if none of these keys is a lock.

    Example: raftctl kv import users.jsonl --from users/ --to old/users/
    """
    with seekable(file) as source:
        reader = ExportReader(source, file)
        old = reader.prefix if from_ is None else decode_text(from_, hex_=hex_, what="prefix")
        new = old if to is None else decode_text(to, hex_=hex_, what="prefix")
        chosen = _Selection(reader, old, new, expiring)
        chosen.check(ctx)
        if from_ and not chosen.matches:
            raise NotFound(
                f"no key in {reader.name} begins with '{escape_key(old)}'",
                f"it has the keys that begin with '{escape_key(reader.prefix)}'" if reader.prefix else "it was checked",
                "correct --from, or leave it out",
            )
        with ctx.cluster() as cluster, closing(Pipeline(ctx, cluster)) as pipeline:
            run = _Import(
                ctx, cluster, pipeline, if_absent=if_absent, permanent=expiring == "permanent", dry_run=dry_run
            )
            run.write_all(chosen)
    unchanged = run.seen - run.written
    counts: dict[str, Any] = {"written": run.written, "unchanged": unchanged, "skipped": chosen.skipped}
    if run.still_expiring:
        counts["still_expiring"] = run.still_expiring
        ctx.note(
            f"warning: {counted(run.still_expiring, 'key')} without a time to live in the export will still expire",
            f"a write keeps the time to live that a key has in the cluster; first: '{escape_key(run.first_expiring)}'",
            "to keep such a key, write it with --ttl 0; or delete it, and import again",
        )
    text = f"{counted(run.written, 'key')} {'to write' if dry_run else 'written'}, {unchanged} unchanged"
    text += f", {chosen.skipped} skipped" if chosen.skipped else ""
    ctx.output.emit(Report("kv.import", *ctx.changed(run.written > 0, text, **counts, export_revision=reader.revision)))


class _Selection:
    """The writes for an export: one for each chosen key that exists at the export's revision."""

    def __init__(self, reader: ExportReader, old: bytes, new: bytes, expiring: str) -> None:
        self._reader = reader
        self._old, self._new = old, new
        self._expiring = expiring
        self._last_line: dict[bytes, int] = {}
        """The keys that changed during the export, each with the line that counts."""
        self._lines = 1
        self.matches = False
        self.skipped = 0
        self.shortest: kv.PutExpiring | None = None
        """A write with the shortest time to live; None: no write has one."""

    @property
    def share(self) -> float:
        """How much of the export was given, from 0 to 1."""
        return self._reader.number / self._lines

    def check(self, ctx: CommandContext) -> None:
        """Read all of the export. Raises CommandError if it cannot be imported."""
        progress, reader = ctx.progress(), self._reader
        for key, _, ttl_ms, revision in reader.items():
            if not reader.number % BATCH_KEYS:
                progress(f"checking {reader.name}: line {reader.number}")
            if not key.startswith(self._old):
                continue
            self.matches = True
            if revision:
                self._last_line[key] = reader.number
            if not 0 < (size := len(key) - len(self._old) + len(self._new)) <= kv.KEY_BYTES_MAX:
                raise UsageError(
                    f"the key in line {reader.number} would have {size} bytes",
                    f"a key has from 1 to {kv.KEY_BYTES_MAX} bytes",
                    "give another --to",
                )
            if ttl_ms and self._expiring == "keep" and (self.shortest is None or ttl_ms < self.shortest.ttl_ms):
                self.shortest = kv.PutExpiring(self._new + key[len(self._old) :], b"", ttl_ms)
        self._lines = reader.number

    def batches(self) -> Iterator[list[Item]]:
        """Give the chosen keys under their new names, some at a time."""
        batch: list[Item] = []
        size = 0
        reader, cut = self._reader, len(self._old)
        for key, value, ttl_ms, _ in reader.items():
            is_last = self._last_line.get(key, reader.number) == reader.number
            if value is None or not is_last or not key.startswith(self._old):
                continue
            if ttl_ms and self._expiring == "skip":
                self.skipped += 1
                continue
            key = self._new + key[cut:]
            if batch and (len(batch) == BATCH_KEYS or size + len(key) + len(value) > BATCH_BYTES):
                yield batch
                batch, size = [], 0
            batch.append(Item(key, value, ttl_ms))
            size += len(key) + len(value)
        if batch:
            yield batch


class _Import:
    """Compares keys with those of a cluster, and writes those that differ."""

    def __init__(
        self,
        ctx: CommandContext,
        cluster: Cluster,
        pipeline: Pipeline,
        *,
        if_absent: bool,
        permanent: bool,
        dry_run: bool,
    ) -> None:
        self._ctx = ctx
        self._cluster = cluster
        self._pipeline = pipeline
        self._if_absent = if_absent
        self._dry_run = dry_run
        self._permanent = permanent
        self.seen = self.written = self.still_expiring = 0
        self.first_expiring = b""
        """The first key that has a time to live only in the cluster."""

    def write_all(self, chosen: _Selection) -> None:
        """Raises CommandError."""
        progress, again = self._ctx.progress(), f"run it again for the rest: {self._ctx.again()}"
        has_ttls = self._cluster.leader_status(self._ctx.timeout).level >= kv.LATER_LEVEL
        if chosen.shortest is not None:
            self._check_ttl(chosen.shortest)
        # If the level must rise, the first write does that. So a refusal comes before anything is written.
        in_transactions = has_ttls or chosen.shortest is not None

        def done() -> str:
            return f"after {counted(self.seen, 'key')}"

        with tell_if_interrupted(lambda: (f"the import was interrupted {done()}", "what was written stays", again)):
            try:
                for batch in chosen.batches():
                    puts = self._needed(batch)
                    self.written += len(puts) if self._dry_run else self._write(puts, in_transactions=in_transactions)
                    self.seen += len(batch)
                    progress(f"importing: {counted(self.seen, 'key')}, {chosen.share:.0%}", chosen.share)
            except CommandError as error:
                if self._pipeline.has_written:
                    raise stopped_halfway(f"the import stopped {done()}", error, again) from error
                raise

    def _check_ttl(self, put: kv.PutExpiring) -> None:
        try:
            evaluate(self._cluster, put.key, put)
        except UsageError as error:
            raise UsageError(
                "the cluster does not accept the export's times to live",
                error.what,
                "leave these keys out: " + self._ctx.again(expiring="skip"),
                code=error.code,
            ) from error

    def _needed(self, batch: Iterable[Item]) -> list[Put]:
        """Return the writes for those keys that the cluster does not have as they should be."""
        puts: dict[bytes, Put] = {}
        made_permanent = set()
        for key, value, ttl_ms, _ in batch:
            if ttl_ms and self._permanent:
                made_permanent.add(key)
            expires = ttl_ms and not self._permanent
            puts[key] = kv.PutExpiring(key, value or b"", ttl_ms) if expires else kv.Put(key, value or b"")
        for found, has_ttl in self._present(sorted(puts)):
            put = puts.get(found.key)
            if self._if_absent:
                puts.pop(found.key, None)
            elif isinstance(put, kv.Put) and has_ttl and put.key in made_permanent:
                puts[put.key] = kv.PutExpiring(put.key, put.value, 0)
            elif isinstance(put, kv.Put):
                if has_ttl:
                    self.still_expiring += 1
                    self.first_expiring = self.first_expiring or put.key
                if put.value == found.value:
                    del puts[put.key]
        return list(puts.values())

    def _present(self, keys: list[bytes]) -> Iterator[tuple[kv.KeyValue, bool]]:
        """Give those of these sorted keys that the cluster has, and perhaps others, each with whether it expires."""
        # The caller may have the right to read only some prefixes.
        prefix = commonprefix([keys[0], keys[-1]]) or b""  # noqa: RUF071
        while keys:
            self._cluster.deadline = Deadline(self._ctx.timeout)
            query = kv.List(prefix, keys[0], len(keys), self._if_absent)
            part, ttls_ms, _ = read_with_ttls(self._cluster, query, kv.ListResult)
            yield from zip(part.items, map(bool, ttls_ms), strict=True)
            keys = [key for key in keys if part.more and key > part.items[-1].key]

    def _write(self, puts: list[Put], *, in_transactions: bool) -> int:
        """Write these keys, and return how many were written. With --if-absent, another client may come first."""
        count = 0
        if in_transactions and len(puts) > 1:
            groups = [puts[at : at + ENTRY_KEYS] for at in range(0, len(puts), ENTRY_KEYS)]
            results = self._pipeline.write([self._transaction(group) for group in groups])
            held = [kv_result(result, kv.Transacted).held for result in results]
            left = [put for group, is_done in zip(groups, held, strict=True) if not is_done for put in group]
            count, puts = len(puts) - len(left), left
        if self._if_absent:
            puts = [replace(put, expected_revision=0) for put in puts]
        for result in self._pipeline.write(puts):
            if not isinstance(kv.decode_result(result), kv.ConflictResult):
                kv_result(result, kv.PutResult)
                count += 1
        return count

    def _transaction(self, puts: list[Put]) -> kv.Transact:
        return kv.Transact([kv.ModRevisionIs(put.key, 0) for put in puts if self._if_absent], [*puts])
