"""Plays `ssh -L SPEC HOST COMMAND`. The arguments are SPEC and COMMAND."""

import os
import select
import socket
import subprocess
import sys
import threading
from pathlib import Path


def relay(near: socket.socket, target: tuple[str, int]) -> None:
    try:
        with near, socket.create_connection(target) as far:
            while True:
                ready = select.select([near, far], [], [])[0][0]
                if not (data := ready.recv(1 << 16)):
                    return
                (far if ready is near else near).sendall(data)
    except OSError as error:
        print(f"channel 3: open failed: connect failed: {error}", file=sys.stderr)


def serve(server: socket.socket, target: tuple[str, int]) -> None:
    while True:
        threading.Thread(target=relay, args=(server.accept()[0], target)).start()


def main() -> None:
    bound, local_port, host, port = sys.argv[1].split(":")
    server = socket.create_server((bound, int(local_port)))
    with Path(os.environ["MACHINES"], "forwarders").open("a") as processes:
        print(os.getpid(), file=processes)
    if Path("forbids-forwarding").exists():
        reason = Path("forbids-forwarding").read_text() or "administratively prohibited: open failed"
        print(f"channel 3: open failed: {reason}", file=sys.stderr)
    else:
        threading.Thread(target=serve, args=(server, (host, int(port)))).start()
    os._exit(subprocess.call(["sh", "-c", sys.argv[2]]))


if __name__ == "__main__":
    main()
