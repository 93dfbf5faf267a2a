"""The commands, grouped by subject. Begin with whoami.py, a short model.

bundle.py       bundle create
cluster/        the cluster commands
completion.py   completion
context.py      the context and config commands
deploy.py       deploy
doctor.py       doctor
events/         the events commands
kv/             the kv commands
lease.py        the lease commands
lock.py         lock and elect
log/            the log commands
member/         the member commands
metrics.py      metrics
monitor/        status and top
recover.py      recover
snapshot/       the snapshot commands
tls/            the tls commands
version.py      version
wait.py         wait
whoami.py       whoami
"""
