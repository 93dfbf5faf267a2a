# docs/how-to/helm.md shows how to use these values, and docs/reference/helm.md has their rules.

# Build it from examples/clusters/docker/Dockerfile. No public registry has it.
image:
  repository: ""
  tag: ""  # default: the chart's version
  pullPolicy: IfNotPresent
  pullSecrets: []  # names

# From 3 to 7. `helm upgrade` removes the members before their pods. With another tool, first remove them yourself.
replicas: 3

# The volume of each node. An upgrade alone cannot change these: see docs/how-to/helm.md#enlarge-the-volumes.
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
# A restore needs a new id that ends with the current time: date -u +raft@%Y%m%dT%H%M%SZ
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

# For the Prometheus Operator. It scrapes the nodes and the gateways.
podMonitor:
  enabled: false
  labels: {}  # those by which your Prometheus selects its monitors

# Where all pods run, also those of the Jobs.
nodeSelector: {}
tolerations: []

# Where the nodes run. They avoid each other's hosts and zones, unless affinity has its own podAntiAffinity.
# In a labelSelector, match app.kubernetes.io/instance: NAME and app.kubernetes.io/component: node.
affinity: {}
topologySpreadConstraints: []
priorityClassName: ""

# For all pods, also those of the Jobs. The chart refuses the keys that it sets itself, such as its selectors' labels.
podLabels: {}
podAnnotations: {}
# The chart makes no account. A restore needs it after `helm uninstall`, so in extraObjects, annotate it with
# helm.sh/resource-policy: keep.
serviceAccountName: ""
# On OpenShift, set runAsUser, runAsGroup and fsGroup to "", which removes them. So does null, but a parent chart or
# Kustomize may drop it. If you change runAsUser later, change fsGroup too, so that the kubelet hands over the files.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 7001
  runAsGroup: 7001
  fsGroup: 7001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# Further objects, such as a NetworkPolicy. An object is taken as it is. A string is a template for one.
extraObjects: []

# Replaces the release's name in the names of the cluster and its objects, and in the label app.kubernetes.io/instance.
# Give each subchart its own. Choose it before you install: changing it later makes another cluster, without your data.
fullnameOverride: ""

# For a parent chart. With enabled: false, this chart renders nothing. It reads no global value.
enabled: true
global: {}
