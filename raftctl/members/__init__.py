"""Plans and makes changes of the members. Begin with change.py for one change, and plan.py for a cluster file.

change.py           evaluates, confirms and makes a change, and waits until every member has it
operations.py       the operations on one member, such as removing it
stop.py             decides whether a member can be stopped
links.py            tests the links between the voters, and counts those that can work together
kinds.py            the options that choose a new member's kind
catch_up.py         adds a member, and waits until it has caught up
advance.py          decides whether that member still advances
replacement.py      decides whether NEW may replace OLD, also if OLD is gone; no I/O
vacancy.py          decides whether the vote of a removed member was given again; no I/O
revocation.py       revokes the certificates of a member that leaves
plan.py             plans the steps from the present members to those of cluster.toml; no I/O
silence.py          decides whether --dead-after allows those steps; no I/O
"""
