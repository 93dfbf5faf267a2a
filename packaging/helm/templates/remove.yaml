{{- /*
Members leave before their pods do, one Job each. If a Job fails, Helm changes nothing else.

An upgrade runs only the Jobs of the pods that it ends, so other upgrades also work without a leader. A rollback runs the
hooks that were stored with its target, which cannot know the present size, so it runs them all.
*/}}
{{- if include "raft.enabled" . }}
{{- $name := include "raft.name" . }}
{{- $present := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "replicas" 0 | int }}
{{- range $ordinal := untilStep (int .Values.replicas) (include "raft.replicasMax" . | int) 1 }}
---
# Only Helm may start this Job. Before another tool applies the chart, render it with --no-hooks.
apiVersion: batch/v1
kind: Job
metadata:
  name: "{{ $name }}-remove-{{ $ordinal }}"
  labels: {{- include "raft.labels" (list $ "remove") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-rollback{{ if lt $ordinal $present }},pre-upgrade{{ end }}
    helm.sh/hook-weight: {{ sub 0 $ordinal | quote }}
    # A pod that waits for its image would still remove the member after a rollback. Helm prints the log first.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # In case Helm is killed. It leaves the pod two minutes to start.
  activeDeadlineSeconds: 180
  template:
    metadata: {{- include "raft.podMetadata" (list $ "remove" dict) | nindent 6 }}
    spec:
      {{- include "raft.pod" $ | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: remove
          {{- include "raft.raftctl" $ | nindent 10 }}
          command:
            - raftctl
            - member
            - remove
            - "{{ $name }}-{{ $ordinal }}"
            - --yes
            - --if-exists
            - --timeout=1m
            {{- if $.Values.tls.enabled }}
            # The pod gets the same Secret when the cluster grows again.
            - --keep-certificate
            {{- end }}
          volumeMounts: [{name: tls, mountPath: /tls}]
      volumes:
        - {{- include "raft.raftctlVolume" $ | nindent 10 }}
{{- end }}
{{- end }}
