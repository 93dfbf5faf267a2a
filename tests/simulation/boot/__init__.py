"""Seeded stories of machines that all run the boot line, on real replicas. Begin with world.py.

story.py   draws what happens to the machines and their files; the test of real processes uses it too
tasks.py   coroutines on the simulated clock
site.py    the machines, their network, and the clusters that they form
line.py    the steps of `raftnode run --cluster-file`, around the product's own decisions
rules.py   what must hold
rollout.py automation that replaces machines as soon as a signal allows it
world.py   plays a story, with an operator and a client, lets the faults stop, and ends with a rollout
"""
