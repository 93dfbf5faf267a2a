"""The location and the time limit of the tutorial's programs."""

from pathlib import Path

TUTORIAL = Path(__file__).parents[2] / "examples" / "embedded"


SECONDS = 60.0
"""How long anything may take."""
