"""Print a pickle of each public result and error type of the imported release: python pickles.py

record.py runs this with the release's Python.
"""

import dataclasses
import enum
import inspect
import json
import pickle
import pkgutil
import sys
from collections.abc import Iterator
from typing import Any

import msgspec

from raftnode.client import ErrorCode

MODULES = ("raftnode", "raftnode.client", "raftnode.embedded", "raftnode.wire.client", "raftnode.wire.kv")
ARGUMENTS = {
    "code": ErrorCode.REFUSED,
    "failures": {},
    "statuses": {},
    "current": None,
    "holders": [],
    "found": {},
    "node_id": 1,
    "seconds": 1.5,
}
"""For the parameters that a constructor looks into. Any other parameter gets its own name as its value."""


def public_types() -> Iterator[tuple[str, type]]:
    for module in map(pkgutil.resolve_name, MODULES):
        for name in dir(module):
            cls = getattr(module, name)
            is_own = inspect.isclass(cls) and cls.__module__.startswith("raftnode.") and not name.startswith("_")
            if is_own and (
                issubclass(cls, Exception | enum.Enum | msgspec.Struct | tuple) or dataclasses.is_dataclass(cls)
            ):
                yield f"{module.__name__}.{name}", cls


def sample(cls: Any) -> object:
    """Return an instance that is the same in every version."""
    if issubclass(cls, enum.Enum):
        return next(iter(cls))
    if issubclass(cls, Exception) and not inspect.isfunction(cls.__init__):
        return cls("reason")
    needed = [name for name, each in inspect.signature(cls).parameters.items() if each.default is each.empty]
    return cls(**{name: ARGUMENTS.get(name, name) for name in needed})


def main() -> None:
    found = {}
    for name, cls in public_types():
        data = pickle.dumps(sample(cls), protocol=4)
        try:
            pickle.loads(data)
        except TypeError as error:
            print(f"the release cannot load its own pickle of {name}: {error}", file=sys.stderr)
        else:
            found[name] = data.hex()
    print(json.dumps(found, indent=0))


if __name__ == "__main__":
    main()
