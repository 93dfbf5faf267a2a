"""What a leader knows about its members, and who leads next. Begin with failure_detector.py.

failure_detector.py      whether each member can acknowledge an entry now
silences.py              for how long each member has been silent
connectivity.py          which members cannot connect to each other
leadership_transfer.py   chooses the next leader, and hands over
"""
