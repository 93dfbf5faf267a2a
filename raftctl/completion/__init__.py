"""Shell completion for raftctl and raftnode. Begin with offer.py.

offer.py    finds the words to offer for a partial command line
shells.py   the scripts that the shells load
"""
