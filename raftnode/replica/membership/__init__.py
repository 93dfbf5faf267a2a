"""The members of the cluster, and who may connect. Begin with applied_config.py.

applied_config.py   the members according to the applied entries
address_book.py     their names and addresses
conf_change.py      plans a membership change, and computes its risk
admission.py        checks the first frame of a connection
removals.py         disconnects removed nodes
write_gate.py       holds back the first write of a new cluster until its voters have joined
founders.py         keeps that gate closed until an embedded leader has met every founder
member_quotas.py    tracks each member's quota
"""
