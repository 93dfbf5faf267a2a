"""The logic of `raftctl deploy`, which makes machines match the directory of a cluster file.

    survey.py       asks the machines and the nodes, and returns the `Facts` of facts.py
    plan.py         turns the facts into the steps of steps.py, without I/O: founding.py plans a new cluster, and
                    upkeep.py the changes of a running one
    runner.py       takes the steps, here or through ssh.py and machine/steps.sh
    session.py      calls these three, and asks for confirmation

No list of finished steps is kept. After an interruption, a new survey shows what is left. state.py stores only the
facts that no machine can be trusted to keep, such as that the cluster was formed.
"""
