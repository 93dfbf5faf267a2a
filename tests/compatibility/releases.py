"""What is recorded of the releases, and the known differences from the last one."""

import json
import tomllib
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
FILE = "interface.json"

(LAST,) = (file.parent.name for file in HERE.glob(f"*/{FILE}"))
"""The last release. The folders of the others have only stored data."""

INTERFACE: dict[str, Any] = json.loads((HERE / LAST / FILE).read_text(encoding="utf-8"))
"""What programs could use of the last release, by kind: see interface.py."""

COMMITS: dict[str, str] = {
    "0.1.0": "f1b554c306b2c839906bed65892fb9045d6d44b9",
    "0.2.0": "ea3c74582ede594a9f858333f65aa5f4d1feb19c",
    "0.3.0": "b9d9d362f422be541a6258372b91fc886b0efca1",
    "0.13.0": "93299227a2fa6cbc6f757b12c30c627c40a2cfd4",
    LAST: INTERFACE["commit"],
}
"""The releases that tests install from the history of this repository."""

BREAKS: dict[str, dict[str, str]] = tomllib.loads((HERE / "breaks.toml").read_text(encoding="utf-8"))
"""The upgrade step for each known difference, by the kind of test that sees it."""
