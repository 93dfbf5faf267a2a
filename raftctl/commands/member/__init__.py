"""raftctl member: changes the members, and transfers the leadership. Begin with commands.py.

commands.py         list, and the commands that change an existing member
join.py             add
replace.py          replace
update.py           update: changes an address, even without a leader
forget_gateway.py   forget-gateway
"""
