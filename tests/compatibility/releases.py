"""What is recorded of each release, and the known differences from it."""

import json
import tomllib
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
FILE = "interface.json"

RELEASES: dict[str, dict[str, Any]] = {
    file.parent.name: json.loads(file.read_text(encoding="utf-8")) for file in sorted(HERE.glob(f"*/{FILE}"))
}
"""What programs could use of each release, by kind: see interface.py."""

BREAKS: dict[str, dict[str, str]] = tomllib.loads((HERE / "breaks.toml").read_text(encoding="utf-8"))
"""The changelog's words for each known difference."""
