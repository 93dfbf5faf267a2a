apiVersion: v2
name: raft
description: A Raft cluster with a replicated key-value store, backups, and etcd's v3 API
type: application
version: 0.8.0
appVersion: 0.8.0
