"""Loads the modules that Python, or `lazy import`, would load only when a node or a gateway first needs them.

A process that serves must import nothing more. An import fails without a free descriptor, and after an upgrade it finds
other files. The only exception is in `http/server.py`.
"""

# ruff: noqa: F401

import concurrent.futures.thread  # a lookup of a name, and `asyncio.to_thread()`
import copy  # `dataclasses.replace()`, and copies of containers
import difflib  # the advice for a mistyped setting
import encodings.ascii
import encodings.idna  # a host's name in a lookup and in a TLS handshake
import encodings.utf_8_sig
import ssl
import tomllib  # a file that is first written for a reload

import raftnode.cli_common.interrupts  # the exit

# This loads the parser of dates, which the first certificate needs. A reload may turn TLS on.
ssl.cert_time_to_seconds("Jan  1 00:00:00 2000 GMT")
# This loads the patterns for the numbers and dates of TOML.
tomllib.loads("first = 2000-01-01")
