"""raftctl status and top, which share a live screen, and clients. Begin with status.py.

status.py        status
member.py        status MEMBER
top.py           top
clients.py       clients
live_screen.py   the screen of top and of status --watch
sampling.py      the thread that asks the nodes for that screen
"""
