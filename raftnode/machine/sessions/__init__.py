"""Client sessions, which apply each write once (thesis 6.3). Begin with machine.py.

machine.py    filters out repeated writes, around any state machine
session.py    one client's session
snapshot.py   saves and loads the sessions
"""
