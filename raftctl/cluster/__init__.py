"""The connection to a cluster, and its state according to its nodes. Begin with connection.py and fetch.py.

    connection.py, errors.py          send requests under one deadline, and explain their errors
    fetch.py                          asks all nodes for their status
    health.py                         judges the answers, and returns the `View` of view.py
    status_report.py, top_report.py   show that view
    verification.py, comparison.py    check that the members have the same log and keys

problems.py, split.py, waiting.py, certificates.py, quota.py and gateway_health.py find the problems that `status` and
`doctor` both report.
"""
