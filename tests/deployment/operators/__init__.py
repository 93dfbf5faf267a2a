"""A simulator of operators: seeded stories of real commands on the machines of loopback.py. Begin with stories.py.

    stories.py      draws the acts, and the faults that go with them
    team.py         runs a command from a working directory, under those faults
    application.py  writes and holds a lock while a command runs
    scene.py        reads the machines, their clusters and the directories, before and after each command
    checks.py       the rules that each command must keep
    on_call.py      follows printed commands, and ends each seed

The nodes are real processes, so a seed repeats its acts, but not which node leads.
"""
