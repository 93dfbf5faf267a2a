"""Requests that together use every kind of field."""

from raftnode.gateway import messages as m

PUT = m.PutRequest(b"a/\xff\xfe", b"value", lease=-(2**63), prev_kv=True)
RANGE = m.RangeRequest(b"a/", b"a0", limit=300, sort_order=m.SortOrder.DESCEND, sort_target=m.SortTarget.MOD)
TXN = m.TxnRequest(
    [m.Compare(m.CompareResult.LESS, m.CompareTarget.MOD, b"a", mod_revision=2**63 - 1, range_end=b"b")],
    [m.RequestOp(request_put=PUT), m.RequestOp(request_txn=m.TxnRequest())],
    [m.RequestOp(request_range=RANGE)],
)
REQUESTS = [
    PUT,
    RANGE,
    TXN,
    m.WatchRequest(m.WatchCreateRequest(b"a", filters=[m.FilterType.NOPUT, m.FilterType.NODELETE])),
    m.WatchRequest(progress_request=m.WatchProgressRequest()),
    m.LeaseGrantRequest(TTL=10, ID=7),
    m.AuthenticateRequest("ci", "pässword"),
]
