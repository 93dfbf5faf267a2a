"""The calls of etcd that the gateway refuses, each with what does the job instead."""

import re
from typing import Final

from raftnode.gateway.errors import Code, EtcdError

_INSTEAD: Final = {
    "^/v2": "use API v3",
    "member/?add": "use raftctl member add NAME --address HOST:PORT",
    "member/?remove": "use raftctl member remove NAME",
    "member/?update": "use raftctl member update NAME --address HOST:PORT",
    "member/?promote": "use raftctl member promote NAME",
    "moveleader|transfer-leadership": "use raftctl member transfer",
    "snapshot": "use raftctl snapshot save",
    "hash": "use raftctl cluster verify",
    "alarm": "NOSPACE ends as soon as the data is below the quota; for the next step, use raftctl doctor",
    "downgrade": "the feature level never decreases; to see it, use raftctl status -o wide",
    "auth/": "use raftctl tls client NAME, or raftctl tls token NAME",
}
"""By a pattern that matches the call's path in both protocols."""


def refusal(path: str) -> EtcdError:
    """Return the error for a call that is not supported."""
    instead = next((f": {text}" for pattern, text in _INSTEAD.items() if re.search(pattern, path.lower())), "")
    return EtcdError(Code.UNIMPLEMENTED, f"this gateway does not support {path[:100]}{instead}")
