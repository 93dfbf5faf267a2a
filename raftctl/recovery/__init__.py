"""Makes a new cluster from the nodes that are left after a lost quorum. Begin with survivors.py."""
