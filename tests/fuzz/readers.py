"""Every function of the two packages that reads foreign bytes or takes them apart, and the target that feeds it.

`calls()` finds them in the code, so that a new one without a row here is noticed; a test also sees each target call
the functions in its rows.
"""

import ast
from collections.abc import Iterator
from pathlib import Path

import raftnode

ROOT = Path(raftnode.__file__).parent.parent

METHODS = frozenset(
    {
        "decode",
        "feed",
        "file_digest",
        "fromhex",
        "loads",
        "pread",
        "read1",
        "read_bytes",
        "read_text",
        "readline",
        "readlines",
        "recv",
        "recv_into",
        "unpack",
        "unpack_from",
    }
)
FUNCTIONS = frozenset(
    {"_unpack_length", "decode_as", "load_toml", "read_command", "read_entry", "read_limited", "read_whole"}
)
FILES = frozenset({"buffer", "file", "os", "stdin", "stream"})
PARSERS = frozenset({"json", "tomllib"})
"""`read()` of one of those and `load()` of one of these: other things have methods of these names, too."""

REAL_NODE = "a real node"
"""Not a target: real_node.py feeds processes."""

READERS = {
    "raftctl.offline.log_entries:command_of": "raftctl log, of sealed records",
    "raftnode.wire.entries:stamp_of": "raftctl log, of sealed records",
    "raftnode.gateway.as_json:from_json": "etcd's requests in JSON",
    "raftnode.core.membership:decode_configuration": "stored configurations",
    "raftnode.machine.kv.machine:KvMachine.apply": "entries",
    "raftnode.machine.kv.machine:KvMachine.check": "entries",
    "raftnode.machine.kv.machine:KvMachine.evaluate": "entries",
    "raftnode.machine.protocol:load_all": "a snapshot's state",
    "raftnode.machine.sessions.machine:SessionMachine.apply": "entries",
    "raftnode.machine.sessions.snapshot:SessionLoader._take": "a snapshot's state",
    "raftnode.machine.stream:FrameLoader.feed": "a snapshot's state",
    "raftnode.wire.calls:read_call": "a machine's calls",
    "raftnode.wire.calls:_shown": "a machine's calls",
    "raftnode.embedded.results:returned": "a machine's calls",
    "raftnode.embedded.errors:_text": "a machine's calls",
    "raftnode.embedded.results:read_result": "a machine's results",
    "raftnode.embedded.values:Codec.unpack": "a machine's snapshot",
    "raftnode.embedded.fields:load_field": "a machine's snapshot",
    "raftnode.embedded.snapshot:StateLoader.feed": "a machine's snapshot",
    "raftnode.wire.calls:PieceReader.feed": "a machine's snapshot",
    "raftnode.wire.calls:PieceReader._take": "a machine's snapshot",
    "raftnode.wire.calls:begins_machine": "a machine's snapshot",
    "raftctl.offline.snapshot_contents:_MachineReader.feed": "a machine's snapshot",
    "raftnode.client.connections.connection:Connection._exchange": "nodes, to a client",
    "raftnode.client.connections.protocol:ClientProtocol.receive_data": "the client's protocol",
    "raftnode.daemon.network.connections:FramedConnection.data_received": REAL_NODE,
    "raftnode.config.settings:parse_toml": "node.toml",
    "raftnode.config.settings:read_file": "node.toml",
    "raftnode.storage.data_dir:_decode": "identity.json, sealed",
    "raftnode.storage.data_dir:_read_content": "identity.json",
    "raftnode.storage.event_files:EventFiles.__init__": "events",
    "raftnode.storage.event_files:EventFiles._load": "events",
    "raftnode.storage.event_files:KeptEvent.event": "events",
    "raftnode.storage.event_files:_EventFile.load": "events",
    "raftnode.storage.filesystem:RealFile.pread": "raftctl log, of a segment",
    "raftnode.storage.filesystem:RealFilesystem.lock": "LOCK",
    "raftnode.storage.filesystem:_CountedFile.pread": "raftctl log, of a segment",
    "raftnode.storage.filesystem:read_whole": "boots.json",
    "raftnode.storage.address_overrides:read_overrides": "moves of members",
    "raftnode.daemon.quota_file:read_quotas": "quotas of members",
    "raftnode.storage.segment:Window.read": "the newest segment",
    "raftnode.storage.segment:decode_batch": "log records, sealed",
    "raftnode.storage.segment:decode_batch_header": "batch headers, sealed",
    "raftnode.storage.segment:decode_head": "segment heads, sealed",
    "raftnode.storage.segment:read_batch": "log records, sealed",
    "raftnode.storage.segment:read_batches": "log records, sealed",
    "raftnode.storage.snapshots:SnapshotReceiver.write": "a snapshot that arrives",
    "raftnode.storage.snapshots:SnapshotStore.read_raw": "a replica and its clients",
    "raftnode.storage.snapshot_file:BlockReader._decode_head": "a snapshot's head, sealed",
    "raftnode.storage.snapshot_file:BlockReader._next_block": "a snapshot's file",
    "raftnode.storage.snapshot_file:BlockReader.feed": "a snapshot's file",
    "raftnode.storage.snapshot_file:with_revocations": "a backup's head, sealed",
    "raftnode.storage.snapshot_file:_read_end": "a snapshot's time, sealed",
    "raftnode.storage.snapshot_file:read_chunks": "a snapshot's first chunk, sealed",
    "raftnode.storage.snapshot_file:_checked_chunks": "a snapshot's first chunk, sealed",
    "raftnode.storage.snapshot_file:read_head": "a snapshot's file",
    "raftnode.storage.wal_open:LogOpening.repair": "the newest segment",
    "raftnode.storage.wal_open:LogOpening._open_segment": "segment heads, sealed",
    "raftnode.storage.watermark:read_watermark": "the watermark, sealed",
    "raftnode.wire.client:decode_answer": "answers",
    "raftnode.wire.client:decode_request": "requests",
    "raftnode.wire.details:decode_details": "a node's details",
    "raftnode.wire.traffic:decode_page": "a page of clients",
    "raftnode.wire.entries:decode_entry": "entries",
    "raftnode.wire.entries:decode_level": "entries",
    "raftnode.wire.entries:extreme_times": "entries",
    "raftnode.wire.frame:FrameDecoder.feed": "frames",
    "raftnode.wire.frame:beginning_of": "requests",
    "raftnode.wire.frame:decode_as": "peer messages",
    "raftnode.wire.hello:decode_hello": "hellos",
    "raftnode.wire.hello:decode_hello_answer": "hellos",
    "raftnode.wire.identity:parse_prefix": "the URI of a certificate",
    "raftnode.wire.kv:decode_command": "entries",
    "raftnode.wire.kv:decode_query": "entries",
    "raftnode.wire.kv:decode_result": "entries",
    "raftnode.wire.peer:decode_member_context": "member contexts",
    "raftnode.wire.peer:decode_peer_frame": "peer messages",
    "raftnode.wire.progress:decode_progress": "progress reports",
    "raftnode.wire.snapshot:decode_kv_part": "a snapshot's state",
    "raftnode.wire.snapshot:decode_part": "a snapshot's state",
    "raftnode.wire.files:decode_text": "node.toml",
    "raftnode.wire.files:load_toml": "node.toml",
    "raftnode.wire.files:read_limited": "node.toml",
    "raftnode.wire.tls:_der_uris": "a certificate's DER",
    "raftnode.wire.tls:_read": "ca.crt",
    "raftctl.bundle.format:from_json": "a bundle's files, sealed",
    "raftctl.bundle.format:read_json": "a bundle's files, sealed",
    "raftctl.bundle.archive:BundleReader._content": "a bundle",
    "raftctl.bundle.archive:BundleReader._read": "a bundle",
    "raftctl.bundle.archive:BundleReader.text_lines": "a bundle's files, sealed",
    "raftnode.daemon.http.connection:HttpConnection._respond": "HTTP requests",
    "raftctl.store.bench_figures:read_earlier": "an earlier benchmark",
    "raftctl.commands.kv.txn_lines:_lines": "a transaction",
    "raftctl.commands.kv.txn_lines:_split": "a transaction",
    "raftctl.store.values:read_file": "a value's file",
    "raftctl.exports.export_file:ExportReader._check_line": "an export",
    "raftctl.exports.export_file:ExportReader._decoded": "an export, sealed",
    "raftctl.exports.export_file:ExportReader._head": "an export",
    "raftctl.exports.input_file:InputFile.read_line": "an export",
    "raftctl.exports.input_file:InputFile.read_part": "an export",
    "raftctl.exports.input_file:_CopiedPipe.readinto": "files of other programs",
    "raftctl.exports.json_stream:JsonStream._decoded": "files of other programs",
    "raftctl.store.watch_state:StateFile.load": "the state of a watch",
    "raftctl.snapshots.files:read_stream.chunks": "raftctl snapshot",
    "raftctl.snapshots.files:sha256_of": "raftctl snapshot",
    "raftnode.client.connections.token_file:read_token": "a token's file",
    "raftctl.launcher.processes:Child.log_tail": "raftnode.log",
    "raftctl.local.contexts:load_contexts": "contexts.toml",
    "raftctl.offline.snapshot_contents:_StoreReader.feed": "raftctl snapshot, of a sealed state",
    "raftctl.recovery.revision_bump:_with_revision": "raftctl snapshot, of a sealed state",
    "raftctl.offline.snapshot_contents:store_parts": "raftctl snapshot, of a sealed state",
    "raftctl.offline.snapshot_contents:_parts": "raftctl snapshot, of a sealed state",
    "raftctl.offline.snapshot_contents:read_contents": "raftctl snapshot, of a sealed state",
    "raftctl.output.text:bytes_field": "raftctl log, of sealed records",
    "raftctl.output.text:escape_key": "raftctl snapshot, of a sealed state",
}

NO_READERS = {
    "raftnode.wire.rights:_as_argument": "turns any bytes into text, and cannot fail",
    "raftnode.machine.kv.ttl_table:unpack_time": "reads a record that this process has packed",
    "raftctl.store.bench_load:run_load": "reads what its own processes have measured",
    "raftctl.store.revisions:in_the_log": "makes text of a key, whatever bytes it has",
    "raftctl.exports.export_file:_text_or_bytes": "makes text of any bytes",
    "raftctl.offline.corruption_hints:": "makes a constant from hexadecimal",
    "raftnode.daemon.preload:": "parses a constant, to load the parser",
    "raftctl.commands.metrics:metrics": "makes text of metrics",
    "raftctl.deploy.tls_install:_copy_here": "makes text of what the shell reports",
    "raftctl.deploy.backups:examine": "reads what raftctl has printed on a machine",
    "raftctl.deploy.certificates:untrusted_by": "makes text of any bytes",
    "raftctl.deploy.certificates:_authorities": "makes text of any bytes",
    "raftctl.deploy.machine.report:identity": "passes on what raftnode has written",
    "raftctl.deploy.machine.report:shared_revocations": "passes on what raftnode has written",
    "raftctl.deploy.machine.report:digests": "hashes any bytes",
    "raftctl.deploy.machine.report:staged_sha256": "hashes any bytes",
    "raftctl.deploy.machine.backup:check_intact": "hashes any bytes, and reads what the job has written",
    "raftctl.deploy.machine.report:backups": "passes on what the backup job has written",
    "raftctl.deploy.machine.backup:": "reads what deploy has written",
    "raftctl.deploy.machine.backup:copy_record": "copies any bytes",
    "raftctl.deploy.machine.backup:numbered_name": "reads what deploy has written, and refuses anything else",
    "raftctl.deploy.machine.backup:read_receipt": "reads what the job has written, and ignores anything else",
    "raftctl.deploy.machine.backup:reason_in": "makes text of any output",
    "raftctl.deploy.machine.backup:save": "reads what raftctl has printed, and the identity of a running node",
    "raftctl.deploy.schedule:Schedule.files_for": "copies its own script",
    "raftnode.config.deployed:backup_status": "reads what the backup job has written",
    "raftctl.deploy.machine.report:text": "makes text of any bytes",
    "raftctl.deploy.packages:_version": "reads what packaging/build.sh has written",
    "raftctl.deploy.records:_node_targets": "reads what deploy has written",
    "raftctl.deploy.records:read_targets": "reads what deploy has written",
    "raftctl.local.cluster_edit:_read": "reads text again that load_cluster_file has read",
    "raftctl.local.cluster_edit:text_with_node": "reads text again that load_cluster_file has read",
    "raftctl.deploy.site:Site.read_file": "reads text again that load_cluster_file has read",
    "raftctl.deploy.ssh:SshCall.messages": "makes text of what ssh reports",
    "raftctl.deploy.ssh:_end_jump": "reads the kernel's list of its own child processes",
    "raftctl.deploy.state:load_state": "reads what deploy has written",
    "raftctl.local.deployment:with_deployed_id": "reads what deploy has written",
    "raftctl.deploy.survey:_traces": "reads the copy of the cluster file that a deployment has sent",
    "raftctl.deploy.machines:Machines.reports.report": "reads what its own script reports",
    "raftctl.deploy.adoption:Adoption._keep_aside": "copies any bytes",
    "raftctl.deploy.adoption:_text_of": "makes text of any bytes",
    "raftctl.deploy.state:decode_deployment": "reads what deploy has written, and ignores anything else",
    "raftctl.deploy.site:Site.load": "makes text of any bytes",
    "raftctl.deploy.site:run_quietly": "reads what raftctl has printed",
    "raftctl.deploy.state:update_gitignore": "copies any bytes",
    "raftctl.pki.directory:Pki.public_texts.text": "makes text of any bytes",
    "raftctl.pki.rotation:_is_newest_key": "makes text of any bytes",
    "raftctl.deploy.ssh:SshCall.exchange": "passes on any bytes",
    "raftctl.launcher.gateways:url_of": "reads what cluster up has written",
    "raftctl.launcher.gateways:_number_in": "reads what cluster up has written, and skips other bytes",
    "raftctl.launcher.started_gateways:started_gateways": "reads what cluster up has written, and skips other bytes",
    "raftctl.cluster.gateways:read_metrics": "gives the metrics of a gateway to Prometheus's parser",
    "raftctl.cluster.gateway_request:_receive": "gives the bytes of a gateway to TLS and to h11",
    "raftnode.daemon.traffic_table:_text": "makes text of any bytes",
    "raftnode.wire.gateway:registered_gateways": "makes text of any bytes",
    "raftctl.local.node:_candidates": "makes a path of any bytes",
    "raftctl.output.text:escape_bytes": "makes text of any bytes",
    "raftctl.output.text:key_shown_as": "reads a word of the command line",
    "raftctl.store.search:composed_otherwise": "compares a word of the command line with keys",
    "raftnode.config.tls_path:recorded_tls_dir": "makes a path of any bytes",
    "raftnode.config.system:machine_id": "reads what the kernel says of itself",
    "raftnode.config.memory_limit:_read": "reads what the kernel says of this process",
    "raftnode.storage.mount_options:unsafe_options": "reads what the kernel says of a disk",
    "raftnode.daemon.details:_memory": "reads what the kernel says of this process",
    "raftnode.machine.kv.usage:describe_leases": "makes text of any bytes",
    "raftctl.pki.certificates:Signer.__init__": "reads what the authority's owner has written",
    "raftctl.pki.certificates:_load": "reads what the authority's owner has written",
    "raftctl.pki.directory:Pki.add_access": "reads what the authority's owner has written",
    "raftctl.pki.directory:Pki.read": "reads what the authority's owner has written",
    "raftctl.local.toml_edit:change_toml": "reads text again that load_contexts has read",
    "raftctl.diagnosis.node_directory:is_stopped": "reads what the kernel says of a process",
    "raftctl.launcher.disks:why_unreadable": "only tries to read, and ignores the content",
    "raftctl.launcher.settings:plan_copy": "hands node.toml to parse_toml and parse_values, as a start does",
    "raftctl.launcher.processes:_has_locked": "reads what the kernel says of a process",
    "raftctl.launcher.processes:other_start": "reads what the kernel says of a process",
    "raftctl.launcher.removed_nodes:outlives_removal": "reads what the kernel says of a process",
    "raftctl.local.process_tree:_read": "reads what the kernel says of processes",
    "raftctl.locks.environment:environment_for": "reads what the kernel says of this process",
    "raftctl.locks.advice:about_key": "makes text of keys, whatever bytes they have",
    "raftnode.daemon.reload:_peer_user": "reads what the kernel says of a process",
    "raftnode.daemon.reload:request_reload": "reads the answer of a node that runs as root or as the directory's owner",
    "raftnode.storage.wal_open:trailing_start": "hands heads to decode_head, as a start does",
    "raftnode.gateway.no_grpc:install_advice": "searches any bytes",
    "raftnode.storage.wal_open:read_segment_head": "hands a head to decode_head, as a start does",
    "raftnode.storage.segment:scrub_segment": "hands a segment to decode_head and SegmentScan, as a start does",
    "raftnode.storage.snapshot_file:scrub_chunks.read": "hands a snapshot to _checked_chunks, as read_chunks does",
    "raftnode.storage.wal:Wal._begin_segment": "compares what it has just written",
    "raftctl.local.programs:_first_line": "looks at a program that could not be run for the cause",
    "raftctl.local.process_tree:_start": "reads what its own child reports",
    "raftctl.local.atomic_write:_check_written": "reads what it has written, for its SHA-256 only",
    "raftctl.store.values:decode_text": "reads a word of the command line",
    "raftctl.completion.offer:_keys_below.page": "makes text of keys, whatever bytes they have",
    "raftctl.store.search:nearest_key": "makes text of keys, whatever bytes they have",
    "raftctl.cli.options:confirm": "reads a person's yes or no",
    "raftctl.output.screen:Screen.keys": "reads the numbers of signals from a pipe",
    "raftctl.output.screen:_read_keys": "reads the keys that a person presses",
    "raftnode.embedded.node:Node.apply": "hands a result to Adapter.decode",
    "raftnode.embedded.options:NodeOptions._may_adopt": "hands a snapshot to StateLoader.feed",
    "raftnode.embedded.transition:call_in_transition": "hands a result to Adapter.decode",
    "raftnode.embedded.values:Codec.pack": "reads what it has just written",
    "raftnode.embedded.values:Codec._pack_compared": "reads what it has just written",
    "raftnode.embedded.values:Codec._compare": "reads what it has just written",
    "raftnode.embedded.fields:_pack_exact": "reads what it has just written",
    "raftnode.embedded.fields:_pack_inexact": "reads what it has just written",
    "raftnode.embedded.fields:_reloaded": "reads what it has just written",
    "raftnode.embedded.signature:Signature.__init__": "reads what it has just written",
    "raftnode.testing.machine_replay:outcome_of": "reads the results of the machine under test",
    "raftnode.testing.machine_process:other_process.run": "reads what its own process answers",
    "raftnode.testing.machine_process:_serve": "reads what the check that started it asks for",
    "raftnode.testing.cluster:ProxyProcess.cut": "reads what its own process answers",
    "raftnode.testing.nodes:NodeProcesses.log_text": "reads the logs of its own nodes",
    "raftnode.testing.proxy:_run": "reads what the test that started it asks for",
    "raftnode.testing.files:_Disk._copy": "reads what the storage under test has written",
    "raftnode.testing.files:_Disk._note": "reads what the storage under test has written",
    "raftctl.offline.corruption_hints:name_alteration": "looks at a file that is damaged already for the cause",
    "raftctl.snapshots.files:_lacks_bytes": "looks at a file that is damaged already for the cause",
    "raftctl.bundle.archive:BundleReader._passage": "looks at a file that is damaged already for the cause",
    "raftctl.snapshots.download:checked": "hands what comes to BlockReader, as SnapshotReceiver.write does",
}
"""Functions that only look like readers, or that read what the person says who runs them."""


def calls(root: Path = ROOT) -> list[str]:
    """Return the functions that call what reads, as "module:Class.function", in order."""
    found: list[str] = []
    for package in ("raftnode", "raftctl"):
        for path in sorted((root / package).rglob("*.py")):
            module = ".".join(path.relative_to(root).with_suffix("").parts)
            found += [f"{module}:{name}" for name in dict.fromkeys(_functions(ast.parse(path.read_bytes()), ()))]
    return found


def _functions(node: ast.AST, inside: tuple[str, ...]) -> Iterator[str]:
    for child in ast.iter_child_nodes(node):
        match child:
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                yield from _functions(child, (*inside, child.name))
                continue
            case ast.Call(func=ast.Attribute(attr="decode", value=value)) if _is_own(value):
                pass
            case ast.Call(func=ast.Attribute(attr=name)) if name in METHODS:
                yield ".".join(inside)
            case ast.Call(func=ast.Attribute(attr=name, value=ast.Name(id=of) | ast.Attribute(attr=of))) if (
                name == "read" and of in FILES
            ) or (name == "load" and of in PARSERS):
                yield ".".join(inside)
            case ast.Call(func=ast.Name(id=name)) if name in FUNCTIONS:
                yield ".".join(inside)
        yield from _functions(child, inside)


def _is_own(value: ast.expr) -> bool:
    """Return whether a text is made of bytes that this program wrote: a constant, or base64."""
    match value:
        case ast.Name(id=name):
            return name.isupper()
        case ast.Call(func=ast.Name(id=name)):
            return name == "b64encode"
        case _:
            return False
