"""The shipped shell scripts, when a program that they call fails. Begin with test_failures_processes.py.

machine.py         runs a script with a stub for every program, in a mount namespace if possible
stub.sh            plays each program; namespace.sh makes the throwaway system, and pip_stand_in.py plays pip
cases.py           what a row of the table is
cluster_cases.py   the rows of scripts that talk to a cluster
node_cases.py      the rows of scripts that set up or restore a node
system_cases.py    the rows of the deployment's steps, and of packaging/
"""
