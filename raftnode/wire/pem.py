"""Reads PEM files as people and other programs write them.

A block may follow a byte order mark, a comment in any encoding, or another block without a line end. OpenSSL skips such
blocks, or stops at them. It also requires the owner's certificate to be the first of its chain.
"""

import os
import re
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from raftnode.wire.files import memory_file

_CERTIFICATE: Final = re.compile(r"-----BEGIN ((?:X509 |TRUSTED )?CERTIFICATE)-----[\0-\x7f]+?-----END \1-----")
_BEGIN: Final = re.compile(r"-----BEGIN (?:X509 |TRUSTED )?CERTIFICATE-----|^-[^\n]*(?<!-----)\Z", re.MULTILINE)
"""The first line of a certificate, or a part of it at the end of a truncated file."""

_KEY: Final = re.compile(r"-----BEGIN ([A-Z ]*PRIVATE KEY)-----[\0-\x7f]+?-----END \1-----")
_LINE: Final = re.compile(r"^-----(?:BEGIN|END) [^\n]+?-----\s*$", re.MULTILINE)

_OTHER_KEY: Final = ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED")
"""OpenSSL's reasons for a certificate and a key that do not match."""


class WrongKeyError(Exception):
    """The private key belongs to none of the certificates."""


class UnusualFileError(Exception):
    """OpenSSL cannot read the file, and no copy in memory could be made. The text says how the file must look."""


def certificates(text: str) -> list[str]:
    """Return the certificates in a file, each with a line end. Raises ValueError for one that was cut off."""
    found = [_tidy(block[0]) for block in _CERTIFICATE.finditer(text)]
    if len(found) < len(_BEGIN.findall(text)):
        raise ValueError("it has an incomplete certificate")
    return found


def private_key(text: str) -> str:
    """Return the first complete private key in a file, with a line end; "" if there is none."""
    found = _KEY.search(text)
    return "" if found is None else _tidy(found[0])


def load_pair(
    context: ssl.SSLContext, files: tuple[str, str], texts: tuple[str, str], password: Callable[[], str]
) -> None:
    """Have `context` use the certificates and the key in two files. The caller has read their `texts`.

    Raises WrongKeyError, UnusualFileError, ssl.SSLError and OSError.
    """
    is_plain = all(map(_is_plain, texts))
    if is_plain and _fits(context, *files, password):
        return
    chain, key = certificates(texts[0]), private_key(texts[1])
    if is_plain and len(chain) == 1:
        # A copy would not fit either, and macOS cannot make one.
        raise WrongKeyError
    for number, own in enumerate(chain):
        # The order of the others does not matter (RFC 8446, section 4.4.2).
        with _in_memory("".join([own, *chain[:number], *chain[number + 1 :], key])) as file:
            if _fits(context, file, file, password):
                return
    raise WrongKeyError


def _fits(context: ssl.SSLContext, certificate: str, key: str, password: Callable[[], str]) -> bool:
    """Load two files. Returns whether the key is that of the first certificate. Raises ssl.SSLError and OSError."""
    try:
        context.load_cert_chain(certificate, key, password)
    except ssl.SSLError as error:
        if error.reason in _OTHER_KEY:
            return False
        raise
    return True


def _is_plain(text: str) -> bool:
    """Return whether OpenSSL finds every block: all BEGIN and END markers must be whole lines."""
    return len(_LINE.findall(text)) == text.count("-----BEGIN ") + text.count("-----END ")


def _tidy(block: str) -> str:
    return "".join(f"{line.strip()}\n" for line in block.splitlines())


@contextmanager
def _in_memory(text: str) -> Iterator[str]:
    """Give the path of a file in memory: `ssl` accepts only paths, and a private key must not be written to a disk.

    Raises UnusualFileError.
    """
    try:
        file = memory_file("pem")
    except OSError as error:
        raise UnusualFileError(
            "the owner's certificate must be the first, and each block must begin on a new line"
        ) from error
    try:
        os.write(file, text.encode("ascii"))
        yield f"/proc/self/fd/{file}"
    finally:
        os.close(file)
