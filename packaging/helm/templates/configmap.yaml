apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "raft.labels" (list $ "node") | nindent 4 }}
data:
  cluster.toml: |
    {{- include "raft.clusterToml" (list $ .Values.replicas) | nindent 4 }}
  node.toml: {{ include "raft.nodeToml" . | toJson }}
  {{- /* remove.yaml reads this. Unlike the StatefulSet's number, `kubectl scale` does not change it. */}}
  replicas: {{ .Values.replicas | quote }}
