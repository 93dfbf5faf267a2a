"""Quotes the words of a command that a message recommends, in a node and in raftctl."""

import shlex


def quote(text: object) -> str:
    """Return a word of a command that can be pasted into a shell, and is safe to print.

    Unprintable characters become $'\\ooo', which bash, zsh and ksh read.
    """
    word = str(text)
    if word.isprintable():
        return shlex.quote(word)
    escaped = "".join(
        f"\\{c}" if c in "\\'" else c if c.isprintable() else "".join(f"\\{byte:03o}" for byte in _bytes(c))
        for c in word
    )
    return f"$'{escaped}'"


def _bytes(character: str) -> bytes:
    return character.encode("utf-8", "surrogateescape")
