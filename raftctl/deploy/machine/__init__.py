"""The files that are sent to a machine with each step. Begin with steps.sh.

steps.sh       the steps that a deployment takes on a machine, as root
machine.bash   installs the programs and the service
backups.bash   the steps for scheduled backups
common.bash    helpers that the example scripts also use
find-python.sh finds the Python for the package, which has a copy of it
report.py      prints the machine's state for the survey
backup.py      the scheduled job: saves a backup, copies it away, and records the outcome

The Python here, also that inside the scripts, must run on 3.11: before the package exists, and after a rollback.
"""
