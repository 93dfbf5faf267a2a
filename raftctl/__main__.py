"""Where the raftctl program begins."""

import gc
import os


def main() -> None:
    """Run raftctl with the process's arguments and exit."""
    # Loading modules creates thousands of objects but no garbage, and collecting would take a tenth of a short
    # command's time. run_command() enables the collector again.
    gc.disable()
    try:
        from raftctl.main import main as start

        start()
    except KeyboardInterrupt:
        # Interrupted while modules were loaded, or a second time.
        from raftnode.cli_common.interrupts import die_by_sigint

        try:
            os.write(2, b"interrupted\n")
        finally:
            die_by_sigint()


if __name__ == "__main__":
    main()
