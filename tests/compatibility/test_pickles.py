"""Results and errors that a release pickled, for example into a cache or a task queue, load with all attributes."""

import json
import pickle
import pkgutil
from pathlib import Path

import pytest

from tests.compatibility.pickles import sample
from tests.compatibility.releases import HERE


@pytest.mark.parametrize("file", sorted(HERE.glob("*/pickles.json")), ids=lambda path: path.parent.name)
def test_the_pickles_of_a_release_load(file: Path) -> None:
    for name, data in json.loads(file.read_text()).items():
        loaded = pickle.loads(bytes.fromhex(data))
        assert type(loaded) is pkgutil.resolve_name(name)
        expected = sample(type(loaded))
        if isinstance(loaded, Exception):
            # The wording may change.
            vars(expected).pop("reason", None)
            assert {field: getattr(loaded, field) for field in vars(expected)} == vars(expected), name
        else:
            assert loaded == expected
