"""What a shell offers for a command line of raftctl or raftnode that is being typed. Begin with offer.py."""
