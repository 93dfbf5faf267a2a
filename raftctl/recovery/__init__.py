"""Makes a new cluster from the nodes that are left after a lost quorum. Begin with survivors.py.

survivors.py       reads the remaining data directories, and finds the best one
rescue.py          builds the commands that save its data and form the new cluster
dated_id.py        cluster ids that end with the time of a restore
revisions.py       chooses that id, so that revisions rise
new_id.py          checks the id of a restored cluster
revision_bump.py   raises the revision in a restored snapshot
"""
