"""The names of a data directory's files: see raftnode-files(5)."""

from typing import Final

IDENTITY: Final = "identity.json"
INSTANCES: Final = "instances.json"
BOOTS: Final = "boots.json"
WATERMARK_BOOT: Final = "watermark-boot.json"
"""It is not in wal/, because an older copy of that directory must not look as if version 0.1.0 had written it."""
ADDRESSES: Final = "addresses.json"
QUOTAS: Final = "quotas.json"
LOCK: Final = "LOCK"
SETTINGS: Final = "node.toml"
WAL: Final = "wal"
SNAPSHOTS: Final = "snapshots"
EVENTS: Final = "events"
TLS: Final = "tls"
TLS_PATH: Final = "tls-path"
NEVER_TLS: Final = "never-tls"
