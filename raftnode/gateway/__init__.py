"""`raftnode gateway`: serves etcd's v3 API from a cluster. It uses the client library, and nothing else imports it.

run.py         the process: start, signals, stop
server.py      accepts connections; tls.py identifies their callers
http1.py       JSON over HTTP/1.1, and the probes; http2.py is gRPC
calls.py       the table of calls, which both protocols use
messages.py    etcd's messages; as_json.py and as_protobuf.py encode them
service.py     what each call means
"""
