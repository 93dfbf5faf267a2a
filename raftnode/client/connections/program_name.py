"""Finds the name that a client gives its program, if the program has not chosen one.

Other people see this name. So it never comes from `sys.argv`, where a program may have moved a password to the front.
"""

import os
import sys
from typing import Final

UNNAMED: Final = "python"


def program_name() -> str:
    """Return the base name of the main script, or of the package whose `__main__.py` runs, or else UNNAMED."""
    try:
        main = sys.modules["__main__"]
        # Python deletes `__file__` at the end of a script, before its threads and exit handlers have finished.
        path = os.fsdecode(getattr(main, "__file__", None) or main.__loader__.path)  # type: ignore[union-attr]
    except Exception:
        # A prompt has no file, and a launcher may put any object there. Neither may keep a client from connecting.
        return UNNAMED
    folder, name = os.path.split(os.path.normpath(path))
    if name == "__main__.py":
        name = os.path.basename(folder)
    return UNNAMED if name in ("", "<stdin>") else name
