"""The connection to a cluster, and its state according to its nodes. Begin with connection.py and fetch.py.

Asking the nodes:

    connection.py        sends requests under one deadline
    errors.py            turns the client library's errors into errors for the user
    fetch.py             asks all nodes for their status
    gateways.py          asks a gateway for its metrics and its TLS files
    gateway_probe.py     asks the gateways for their health
    gateway_request.py   sends a gateway a request with the caller's credentials
    traffic.py           asks the nodes and the gateways for their clients
    client_rates.py      ranks these clients by their load
    health.py            judges the answers, and returns the `View` of view.py
    member_state.py      decides the state of each member for that
    patience.py          decides how long to wait for work that advances
    revocations.py       asks the members for their revocations, and adds to them
    tasks.py             follows the progress of a snapshot or a digest
    verification.py      checks that the members have the same log and keys, with comparison.py

Showing the view:

    status_report.py     the report of `status`
    top_report.py        the report of `top`
    gateway_summary.py   the gateways in both reports
    clients_report.py    the report of `clients`

problems.py, split.py, waiting.py, certificates.py, access.py, quota.py and gateway_health.py find the problems that
`status` and `doctor` both report.
"""
