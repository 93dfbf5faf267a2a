"""Files for `kv import --format`. Those of Consul and etcd have the form that versions 1.7 and 3.4 write."""

KEYS = {b"a/1": b"one", b"a/bin": b"\xff\0", b"a/empty": b""}
"""What the samples contain. A JSON object has text instead of the bytes of a/bin."""

SAMPLES = {
    "consul": b"""[
\t{
\t\t"key": "a/1",
\t\t"flags": 0,
\t\t"value": "b25l"
\t},
\t{"key": "a/bin", "flags": 0, "value": "/wA="},
\t{"LockIndex": 0, "Key": "a/empty", "Flags": 0, "Value": null, "CreateIndex": 13, "ModifyIndex": 13}
]
""",
    "etcd": b'{"header":{"cluster_id":6543271552690207786,"member_id":7363715068017586558,"revision":5,"raft_term":2},'
    b'"kvs":[{"key":"YS8x","create_revision":2,"mod_revision":2,"version":1,"value":"b25l"},'
    b'{"key":"YS9iaW4=","create_revision":4,"mod_revision":4,"version":1,"value":"/wA="},'
    b'{"key":"YS9lbXB0eQ==","create_revision":3,"mod_revision":3,"version":1}],"count":3}\n',
    "json": rb'{"a/1": "one", "a/bin": "\"}\\\u00e9", "a/empty": ""}',
    "jsonl": b"""{"key":"a/1","value":"one"}
{"schema":"raftctl.kv.item/1","key":"a/bin","value_b64":"/wA=","revision":3,"create_revision":null,"version":1}
{"value": "", "key_b64": "YS9lbXB0eQ=="}
""",
}
