"""Shell completion for raftctl and raftnode. Begin with offer.py; shells.py has the scripts."""
