"""`raftnode gateway`: serves etcd's v3 API from a cluster. It uses the client library, and nothing else imports it.

A request passes these modules in turn:

    server.py      accepts its connection; connection.py identifies the caller, with the files of tls.py
    slots.py       decides whether the connection may make calls
    hosts.py       chooses the idle connection that yields its slot
    http1.py       reads JSON over HTTP/1.1; http2.py reads gRPC, with multiplexer.py and grpc_requests.py
    messages.py    has etcd's messages, which as_json.py and as_protobuf.py encode
    calls.py       finds the call's handler in keyspace.py, leases.py, elections.py, health.py or cluster.py
    store.py       sends its command to the cluster, which decides; translation.py builds the command of a Txn
    responses.py   answers it from mirror.py, the cache of all keys, which watches.py follows too
    memory.py      gives the response room, within limits.py; sizes.py and pacer.py divide the work on a large one

They use these modules:

    caller.py      what a caller may do; checks.py checks a transaction against that
    schema.py      the fields of each message, for both encodings
    keys.py        ranges of keys
    loading.py     builds a new mirror while the store keeps changing
    revocations.py fetches the members' revocations
    renewals.py    sends the renewals of leases in batches
    outage.py      ends the streams that require a leader, if there is none
    errors.py      etcd's errors; aborts.py has those for aborted commands
    refusals.py    the calls that the gateway refuses; no_grpc.py refuses gRPC if its libraries are missing

run.py is the process, and service.py its background work.
"""
