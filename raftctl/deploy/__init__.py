"""Makes machines match the directory of a cluster file. Begin with session.py.

    survey.py       locks and asks the machines, asks the nodes, and returns the `Facts` of facts.py
    plan.py         turns the facts into the steps of steps.py, without I/O: founding.py plans a new cluster, and
                    upkeep.py and rollout.py the changes of a running one
    outsiders.py    refuses the steps that would touch a cluster outside the file; clocks.py refuses wrong clocks
    runner.py       takes the steps, here or through machines.py and machine/steps.sh
    session.py      calls these, and asks for confirmation without the locks of locks.py

The machines hold the truth about a deployment, and a directory is a working copy. publisher.py gives them each change
before the next step, lineage.py refuses a stale directory, and adoption.py refreshes it. inheritance.py takes the
revocations from the records of other copies.

schedule.py and machine/backup.py make the scheduled backups, and catalog.py and retrieval.py find them.

tls_install.py copies files for `tls --install`, also to machines that were set up by hand. All steps use ssh.py.

No list of finished steps is kept. After an interruption, a new survey shows what is left. state.py has only the facts
that a survey cannot show, such as that the cluster was formed.
"""
