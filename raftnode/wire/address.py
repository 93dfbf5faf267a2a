"""Addresses ("host:port") and names of nodes: the one grammar of both programs."""

import re
from collections.abc import Iterable, Sequence
from typing import Final
lazy import ipaddress

ADDRESS_RULE: Final = 'must be "host:port" with a port from 1 to 65535, such as {}'
_EXAMPLES: Final = '"10.0.0.1:7001" or "[::1]:7001"'
_PORT: Final = 7001
"""The port of every example, and of the default endpoint."""

MEMBER_ADDRESS_RULE: Final = (
    "must be an address that the other nodes can dial; 0.0.0.0 and [::] stand for all interfaces of the machine itself"
)

NAME_RULE: Final = "must be 1 to 63 letters, digits, '.', '_' or '-', begin with a letter or digit, and not be a number"

# Compiled on first use: every command loads this module, and few need them.
_IPV6: Final = r"\[[0-9A-Fa-f:.]+(?:%[0-9A-Za-z._-]+)?\]"
_NUMBERS: Final = r"(0x[0-9a-f]+|0[0-7]*|[1-9][0-9]*)(\.(0x[0-9a-f]+|0[0-7]*|[1-9][0-9]*)){0,3}"
_NAME: Final = r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}"


def parse_address(value: object) -> tuple[str, int]:
    """Return (host, port) from "host:port" or "[ipv6]:port". Raises ValueError with ADDRESS_RULE and an example."""
    if (found := _read_address(value)) is None:
        corrected = correct_address(value) if isinstance(value, str) else ""
        raise ValueError(ADDRESS_RULE.format(f'"{corrected}"' if corrected else _EXAMPLES))
    return found


def _read_address(value: object) -> tuple[str, int] | None:
    if not isinstance(value, str) or not value.isprintable():
        return None
    host, _, port = value.rpartition(":")
    is_host = host and (set(host).isdisjoint(" :[]") or re.fullmatch(_IPV6, host))
    is_port = port.isascii() and port.isdigit() and len(port) <= 5 and 0 < int(port) < 65536
    return (host.strip("[]"), int(port)) if is_host and is_port else None


def correct_address(text: str) -> str:
    """Return the address that a wrong one probably means, such as a host without its port; "" if unclear."""
    text = re.sub(r"^\w+://|/.*$", "", text.strip())
    if text.count(":") > 1:
        # An IPv6 address without brackets; four decimal digits at its end are more likely the port.
        found = re.fullmatch(r"\[?([^\]]*?)\]?(?::([1-9][0-9]{3,}))?", text)
        host, port = (f"[{found[1]}]", found[2]) if found else ("", "")
    else:
        host, _, port = text.partition(":")
    if host.isdigit():
        # A number alone is a port on this machine.
        return next(filter(_read_address, [f"127.0.0.1:{host}"]), "")
    if re.fullmatch(r"[0-9.]+", host) and host.count(".") != 3:
        return ""
    if not re.fullmatch(r"[\w.-]+|\[.*\]", host):
        return ""
    return next(filter(_read_address, (f"{host}:{port}", f"{host}:{_PORT}")), "")


def parse_member_address(value: object) -> tuple[str, int]:
    """Return (host, port) of a member's address, which the others dial. Raises ValueError with the rule it breaks."""
    host, port = parse_address(value)
    if is_unspecified(str(value)):
        raise ValueError(MEMBER_ADDRESS_RULE)
    return host, port


def is_unspecified(address: str) -> bool:
    """Return whether an address stands for all interfaces of a machine. Raises ValueError."""
    return normal_address(address)[0] in ("0.0.0.0", "::")


def normal_address(address: str) -> tuple[str, int]:
    """Return (host, port) in the form that all spellings of one address share. Raises ValueError.

    No name is resolved: two names of one machine remain two. `localhost` is 127.0.0.1.
    """
    host, port = parse_address(address)
    host = host.lower().removesuffix(".")
    if ":" in host:
        try:
            ip = ipaddress.IPv6Address(host)
        except ValueError:
            return host, port
        return str(ip.ipv4_mapped or ip), port
    if re.fullmatch(_NUMBERS, host):
        return _dotted(host), port
    return ("127.0.0.1" if host == "localhost" else host), port


def _dotted(numbers: str) -> str:
    """Return the IPv4 address that the system reads here: the last number fills the rest, so 127.1 is 127.0.0.1."""
    *head, last = (int(n, 16 if n.startswith("0x") else 8 if n.startswith("0") else 10) for n in numbers.split("."))
    rest = 4 - len(head)
    if max(head, default=0) > 255 or last >= 256**rest:
        return numbers
    return ".".join(map(str, (*head, *last.to_bytes(rest, "big"))))


def same_address(one: str, other: str) -> bool:
    """Whether two spellings mean the same address. An invalid address equals only itself."""
    try:
        return one == other or normal_address(one) == normal_address(other)
    except ValueError:
        return False


def is_loopback(host: str) -> bool:
    """Return whether only this machine reaches a host. A name other than localhost is not looked up."""
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost"
    if isinstance(ip, ipaddress.IPv6Address) and ip.ipv4_mapped is not None:
        ip = ip.ipv4_mapped
    return ip.is_loopback


def cannot_connect(who: Sequence[str], whom: str, address: str, reasons: Iterable[str]) -> str:
    """Return "n2 and n3 cannot connect to n1 at 10.0.0.1:7001: connection refused"."""
    names = " and ".join(filter(None, (", ".join(who[:-1]), who[-1])))
    return f"{names} cannot connect to {whom} at {address}: {'; '.join(dict.fromkeys(reasons))}"


def parse_node_name(value: object) -> str:
    """Return the name of a node or a cluster. Raises ValueError with NAME_RULE.

    A number is not a name, because operators identify a member by its name or its id.
    """
    if not isinstance(value, str) or not re.fullmatch(_NAME, value) or value.isdigit():
        raise ValueError(NAME_RULE)
    return value


def split_endpoints(texts: Iterable[str]) -> tuple[str, ...]:
    """Return the addresses in `texts`, each once. A text may hold several, separated by commas.

    They are not checked: `parse_address()` does that.
    """
    return tuple(dict.fromkeys(part.strip() for text in texts for part in text.split(",") if part.strip()))
