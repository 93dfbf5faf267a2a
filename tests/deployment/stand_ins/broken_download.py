"""Plays an ssh whose connection breaks during a download, which the machine does not notice.

The step waits to print the rest until the test closes the FIFO `breaks-download`. The argument is the command.
"""

import fcntl
import os
import subprocess
import sys


def main() -> None:
    with open("breaks-download", "rb") as until:
        os.unlink(until.name)
        reading, writing = os.pipe()
        # The smallest pipe, so that it cannot hold the whole output.
        fcntl.fcntl(writing, fcntl.F_SETPIPE_SZ, 1)
        subprocess.Popen(["sh", "-c", sys.argv[1]], stdout=writing)
        os.close(writing)
        os.read(reading, 1)
        subprocess.Popen(["cat"], stdin=until, pass_fds=[reading])
    print("Timeout, server not responding.", file=sys.stderr, flush=True)
    os._exit(255)


if __name__ == "__main__":
    main()
