"""The revocations that the members share. The list only grows, so it needs no order, no leader and no quorum.

    raftctl -- AddRevocations --> a member <-- ShareRevocations --> a member <-- FollowRevocations -- a gateway

    shared_list.py    this node's copy, on its disk, with the certificates that the members have shown
    spreading.py      gives it to the other members, and takes theirs

`requests/revocations.py` decides who may add to it. The daemon's `Security` enforces it.
"""
