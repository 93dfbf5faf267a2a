"""Use a cluster from a program: RAFTCTL_ENDPOINTS=HOST:PORT,... python examples/client.py"""

import sys

from raftnode.client import Client, OutcomeUnknown

if sys.argv[1:]:
    sys.exit(__doc__)

with Client.from_environment() as client:
    client.put("greeting", "hello")
    item = client.get("greeting")
    print(item.value if item else "nothing")
    try:
        print(client.incr("visits"))
    except OutcomeUnknown:
        print("the increment may have happened: read it before trying again")
