"""Client sessions, which apply each write once (thesis 6.3). Begin with machine.py."""
