"""The connection to a cluster, and its state according to its nodes. Begin with connection.py and fetch.py.

connection.py, errors.py         send requests under one deadline, and explain their errors
fetch.py                         asks all nodes, and returns the `View` of view.py
problems.py                      finds problems in the answers, as do certificates.py, quota.py and gateway_health.py
top_report.py                    builds the contents of `top`
verification.py, comparison.py   check that the members have the same log and keys
"""
