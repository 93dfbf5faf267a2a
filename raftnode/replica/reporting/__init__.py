"""What a node reports to operators. Begin with status.py.

status.py        the node's present state
events.py        the record of what happened
repeats.py       the limit on events that recur
rate_limiter.py  the limit on lines about one problem
audit.py         the events for refusals and for changes of the cluster
outages.py       the events for times without writes
"""
