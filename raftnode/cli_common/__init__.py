"""What both programs share: errors, exit codes, advice, streams and signals. Begin with errors.py.

errors.py       the errors of commands, and their exit codes
denials.py      the errors for refused connections
old_nodes.py    the error for a cluster whose leader may be too old
founders.py     explains why a new cluster of embedded nodes accepts no calls
advice.py       the commands that a message recommends
dev_advice.py   the advice to run a temporary node, or to leave one
text.py         makes untrusted text safe to print, and finds similar names
streams.py      standard streams that never lose data silently
journal.py      gives lines their priority in systemd's journal
interrupts.py   handles Ctrl-C, SIGTERM and SIGHUP during a command
"""
