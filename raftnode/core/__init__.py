"""The Raft algorithm: functions on one state, without I/O. Begin with node.py, whose `RaftNode` is the interface.

state.py                every field of a node (figure 2); roles.py changes the role
election.py             votes and pre-votes
replication.py          log replication; progress.py has its flow control, and commit.py the commit index
reads.py                the read index
membership_changes.py   configuration changes and joint consensus
transfer.py             leadership transfer
snapshot.py             snapshots and log compaction
ready.py                what the caller has to store, send and apply
"""
