"""The client's docstring lists its layers, and the imports follow that list."""

import re

import raftnode.client
from tests.support.paths import ROOT


def test_no_layer_imports_a_layer_above_it() -> None:
    layers = re.findall(
        r"^    (\w+)(?:\.py|/)  ", raftnode.client.__doc__.partition("The layers share")[0], re.MULTILINE
    )
    assert (layers[0], layers[-1]) == ("client", "connections")
    folder = ROOT / "raftnode/client"
    upward = []
    for path in folder.rglob("*.py"):
        own = path.relative_to(folder).parts[0].removesuffix(".py").removeprefix("async_")
        if own != "__init__":
            above = layers[: layers.index(own)] if own in layers else layers
            imported = re.findall(r"(?:from|import) raftnode\.client\.(?:async_)?(\w+)", path.read_text())
            upward += [(path.name, name) for name in imported if name in above]
    assert upward == []
