"""raftctl kv import."""

from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from itertools import groupby
from os.path import commonprefix
from typing import Annotated, Any, Final

from msgspec.structs import replace

from raftctl.cli.command import Arg, Opt, command
from raftctl.cli.context import CommandContext
from raftctl.cluster import Cluster
from raftctl.commands.kv.export_file import ExportReader, Item, NotAsWritten
from raftctl.commands.kv.import_formats import READERS, FormatReader, recognize
from raftctl.commands.kv.import_selection import Selection
from raftctl.commands.kv.input_file import InputFile, open_input
from raftctl.commands.kv.json_stream import WrongFormat
from raftctl.commands.kv.parts import read_with_ttls
from raftctl.commands.kv.pipeline import Pipeline
from raftctl.commands.kv.store import DRY_RUN, evaluate, stopped_halfway
from raftctl.commands.kv.values import decode_text, kv_result
from raftctl.output.report import Report
from raftctl.output.text import escape_key
from raftctl.view.keys import readable_prefixes
from raftnode.client.transport import Deadline
from raftnode.config.errors import CommandError, UsageError
from raftnode.config.interrupts import tell_if_interrupted
from raftnode.wire import kv
from raftnode.wire.counted import counted

ENTRY_KEYS: Final = 100
"""How many keys one transaction writes."""

FORMAT = Opt("--format", "The file's format. For an edited export, give jsonl.", "WORD", ("export", *READERS))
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
    file: Annotated[str, Arg("FILE", "An export, or a file in another --format; - is standard input.")],
    *,
    format_: Annotated[str, FORMAT] = "export",
    from_: Annotated[str | None, FROM] = None,
    to: Annotated[str | None, TO] = None,
    if_absent: Annotated[bool, Opt("--if-absent", "Leave existing keys as they are.")] = False,
    expiring: Annotated[str, EXPIRING] = "keep",
    hex_: Annotated[bool, Opt("--hex", "The prefixes are given in hexadecimal.")] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Write the keys of an export, or of a file from Consul, etcd or another program. Other keys stay.

    The whole file is checked first. If it is invalid, or if an export was cut, changed, or made by a later version, the
    exit code is 3, and nothing is written. For that, a pipe is copied to TMPDIR as it is read. Nothing is written
    either if your certificate or token does not allow one of the keys. Files are in UTF-8. Line ends of Windows do no
    harm.

    Only an export has checksums. In the other formats, a key that is there twice is an error:

    - consul: The output of `consul kv export`. A folder is a key with an empty value. Flags are dropped, with a
      warning. If the file has locks, give --expiring skip or permanent.
    - etcd: The output of `etcdctl get --prefix PREFIX -w json`. Output of --keys-only, or output that --limit has cut,
      is refused. If a key has a lease, give --expiring skip or permanent.
    - json: One object, such as {"a/1": "x", "a/2": 5}. Numbers, true and false are stored as they are written. Null,
      arrays and objects are refused. The output of `kv list -o json` is also read.
    - jsonl: An object for each key, with the fields of an export: key or key_b64, value or value_b64, and perhaps
      ttl_ms. This reads an export that you have edited, and `kv list -o jsonl`. A list has no times to live, so its
      keys become permanent, even locks.

    The keys are written in many steps, which other clients can see. Keys that already have their value are not written,
    unless the export has a time to live for them. So if an import stops, run it again. --timeout is for each step.

    If only the cluster has a time to live for a key, it stays, because the key may be a lock. A warning counts these
    keys.

    Only keys with a time to live raise the cluster's feature level. Older versions refuse them: to move data to such a
    cluster, give --expiring skip, or --expiring permanent if none of these keys is a lock.

    Example: raftctl kv import users.jsonl --from users/ --to old/users/
    """
    old, new = (None if text is None else decode_text(text, hex_=hex_, what="prefix") for text in (from_, to))
    with open_input(file) as source:
        with _name_format(ctx, source, format_):
            reader = ExportReader(source) if format_ == "export" else READERS[format_](source)
            chosen = Selection(reader, old, new, expiring)
            chosen.check(ctx)
        if isinstance(reader, FormatReader) and reader.warning:
            ctx.note(f"warning: {reader.warning}")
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


@contextmanager
def _name_format(ctx: CommandContext, source: InputFile, given: str) -> Iterator[None]:
    """If the block refuses a file that another --format would read, put that command into the error."""
    try:
        yield
    except (NotAsWritten, WrongFormat) as error:
        found, description = recognize(source) or ("", "")
        if given != "export":
            if found not in ("", given) and (found, given) != ("export", "jsonl"):
                error.next_step += f"; if it is {description}, run: {ctx.again(format_=found)}"
        elif found == "export":
            error.next_step += f"; if you edited it on purpose: {ctx.again(format_='jsonl')}"
        elif found:
            again = f"give its --format: {ctx.again(format_=found)}"
            raise WrongFormat(f"{source.name} is not an export", f"it looks like {description}", again) from error
        else:
            error.next_step = f"for other data, give --format {'|'.join(READERS)}; or {error.next_step}"
        raise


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
        self._prefixes = readable_prefixes(cluster.call_any, named=ctx.trust is not None)
        self.seen = self.written = self.still_expiring = 0
        self.first_expiring = b""
        """The first key that has a time to live only in the cluster."""

    def write_all(self, chosen: Selection) -> None:
        """Raises CommandError."""
        progress, again = self._ctx.progress(), f"run it again for the rest: {self._ctx.again()}"
        self._check_access(chosen)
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

    def _check_access(self, chosen: Selection) -> None:
        """If a key is outside the caller's prefixes, let a node refuse it before anything is written."""
        if b"" in self._prefixes:
            return
        outside = next((item.key for item in chosen.items() if not item.key.startswith(self._prefixes)), None)
        self._cluster.deadline = Deadline(self._ctx.timeout)
        if outside is not None:
            evaluate(self._cluster, outside, kv.Put(outside, b""))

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
        # The caller may have the right to read only some prefixes, so no read may span two of them.
        for _, group in groupby(keys, lambda key: next(filter(key.startswith, self._prefixes), b"")):
            yield from self._present_in_range(list(group))

    def _present_in_range(self, keys: list[bytes]) -> Iterator[tuple[kv.KeyValue, bool]]:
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
