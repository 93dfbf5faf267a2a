"""Holds a lock, and runs a program under it. Begin with running.py.

terms.py         the checked options of `lock` and `elect`
acquiring.py     acquires and releases the lock
obstacles.py     decides which errors to wait out, and reports them
signals.py       lets a signal end the wait without leaving the lock taken
running.py       runs the program while the lock is held
environment.py   the program's variables, and the fenced writes of --locked
advice.py        describes the lock's holder in messages
"""
