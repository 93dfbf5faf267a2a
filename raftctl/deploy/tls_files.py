"""The shell commands that put TLS files on a node's machine, for a login with sudo.

The files go through a pipe straight into the node's directory, so that no private key stays anywhere else.
"""

import shlex
from collections.abc import Sequence

from raftnode.config import data_files


def enter_data_dir(candidates: Sequence[str], cluster: str, node: str) -> str:
    """Return a script that changes to the first of these directories that belongs to the node, or else fails."""
    owns = " && ".join(
        f'grep -qsF {shlex.quote(field)} "$d/{data_files.IDENTITY}"'
        for field in (f'"cluster_name":"{cluster}"', f'"node_name":"{node}"')
    )
    missing = shlex.quote(f"its data directory is not at {' or '.join(candidates)}")
    each = " ".join(map(shlex.quote, candidates))
    return f'for d in {each}; do {owns} && break; d=; done; [ "$d" ] || {{ echo {missing} >&2; exit 1; }}; cd "$d"'


def check_stamp(data_dir: str, stamp: str) -> str:
    """Return a script that fails if the node belongs to a deployment whose stamp does not have this id."""
    record = shlex.quote(f"{data_dir}/{data_files.TLS}/{data_files.DEPLOYMENT}")
    field = shlex.quote(f'"id":"{stamp}"')
    reason = shlex.quote("it belongs to a deployment, so name the cluster file of a current directory with -f")
    return f"[ ! -e {record} ] || grep -qF {field} {record} || {{ echo {reason} >&2; exit 1; }}"


def enter_gateway_dir(directory: str) -> str:
    """Return a script that changes to the directory of the gateway's service, or else fails."""
    missing = shlex.quote(f"{directory} is missing: install the package, which makes it")
    return f"[ -d {shlex.quote(directory)} ] || {{ echo {missing} >&2; exit 1; }}; cd {shlex.quote(directory)}"


def extract(tls_dir: str) -> str:
    """Return a script that extracts standard input into `tls_dir`, for the owner of the working directory.

    The old files are replaced only when all new ones are on the disk. "" stands for the data directory's `tls`, which
    is created if it is missing. Hidden files, which the tar of macOS adds, are dropped.
    """
    tls = shlex.quote(tls_dir or data_files.TLS)
    make = "" if tls_dir else f"mkdir -pm 700 {tls}; chown --reference=. {tls}; "
    return (
        f"{make}rm -rf {tls}/.new; mkdir -m 700 {tls}/.new; tar -xof - -C {tls}/.new; "
        f"chown --reference=. {tls}/.new/*; sync {tls}/.new/*; mv {tls}/.new/* {tls}; rm -r {tls}/.new"
    )
