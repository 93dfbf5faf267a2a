# docs/how-to/helm.md shows how to use these values.

# Build it from examples/clusters/docker/Dockerfile. No public registry has it.
image:
  repository: ""
  tag: ""  # default: the chart's version
  pullPolicy: IfNotPresent
  pullSecrets: []  # names

# From 3 to 7. Change it only with `helm upgrade`, which removes the members before their pods.
replicas: 3

# The volume of each node. Kubernetes does not let an upgrade change these.
storage:
  size: 10Gi
  className: ""  # default: the default class

# For each container. The quota of the data is up to a quarter of the memory limit.
resources:
  requests: {cpu: 100m}
  limits: {memory: 1Gi}

# The text of node.toml, without [node] and [http], which the chart writes. A change restarts the pods in turn.
nodeToml: ""

# Empty: the pods form a cluster if none of them has data. With the id of your cluster, they wait instead.
# A restore needs a new id.
clusterId: ""

# The DNS domain of this Kubernetes. It is part of the members' addresses, so choose it before you install.
clusterDomain: cluster.local

# Each pod needs a Secret with its own name, and with ca.crt, tls.crt, tls.key and perhaps access.toml. A gateway needs
# the Secret POD-gateway. Without TLS, anyone who reaches a pod can read and change everything.
# Choose before you install: a pod with TLS and a pod without it refuse each other.
tls:
  enabled: true

# etcd's v3 API on port 2379, as a second container. It keeps its own copy of the data in memory.
gateway:
  enabled: false

backups:
  enabled: true
  schedule: "15 3 * * *"
  keep: 14
  storage:
    size: 10Gi
    className: ""

# The name of a backup. Only for `helm template`, which then also prints the Job that restores it.
restore: ""
