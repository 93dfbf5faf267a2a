"""The shipped shell scripts, when a program that they call fails. Begin with test_failures_processes.py.

machine.py         runs a script with a stub for every program, in a mount namespace if possible
cases.py           what a row of the table is
cluster_cases.py   the rows of scripts that talk to a cluster
node_cases.py      the rows of scripts that set up or restore a node
system_cases.py    the rows of the deployment's steps, and of packaging/
"""
