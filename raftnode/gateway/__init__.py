"""`raftnode gateway`: serves etcd's v3 API from a cluster. It uses the client library, and nothing else imports it.

run.py         the process: start, signals, stop
server.py      accepts connections; connection.py identifies their callers, with the files of tls.py
http1.py       JSON over HTTP/1.1, and the probes; http2.py is gRPC, and no_http2.py refuses it
limits.py      the limits on what arrives
calls.py       the table of calls, which both protocols use
messages.py    etcd's messages; as_json.py and as_protobuf.py encode them
service.py     what each call means
"""
