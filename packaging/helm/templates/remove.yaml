{{- /*
Members leave before their pods do, one Job each. If a Job fails, Helm changes nothing else.

An upgrade runs only the Jobs of the pods that it ends, so other upgrades also work without a leader. A rollback runs the
hooks that were stored with its target, which cannot know the present size, so it runs them all.
*/}}
{{- $present := lookup "v1" "ConfigMap" .Release.Namespace .Release.Name | dig "data" "replicas" 0 | int }}
{{- range $ordinal := untilStep (int .Values.replicas) (include "raft.replicasMax" . | int) 1 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-remove-{{ $ordinal }}
  labels: {{- include "raft.labels" (list $ "remove") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-rollback{{ if lt $ordinal $present }},pre-upgrade{{ end }}
    helm.sh/hook-weight: {{ sub 0 $ordinal | quote }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "raft.labels" (list $ "remove") | nindent 8 }}
    spec:
      {{- include "raft.pod" $ | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: remove
          {{- include "raft.raftctl" $ | nindent 10 }}
          command: [raftctl, member, remove, {{ $.Release.Name }}-{{ $ordinal }}, --yes, --if-exists, --timeout=1m]
          volumeMounts: [{name: tls, mountPath: /tls}]
      volumes:
        - {{- include "raft.raftctlVolume" $ | nindent 10 }}
{{- end }}
