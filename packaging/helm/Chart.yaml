apiVersion: v2
name: raft
description: A Raft cluster with a replicated key-value store, backups, and etcd's v3 API
type: application
# The first version that knows each field of the templates. The -0 admits versions such as 1.34.1-gke.2.
kubeVersion: ">=1.23.0-0"
version: 0.15.0
appVersion: 0.15.0
