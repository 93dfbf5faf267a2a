{{- define "raft.backupPod" -}}
metadata:
  labels: {{- include "raft.labels" (list . "backup") | nindent 4 }}
spec:
  {{- include "raft.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: backup
      {{- include "raft.raftctl" . | nindent 6 }}
      command: [raftctl, snapshot, save, --to=/backups, --keep={{ int .Values.backups.keep }}, --timeout=30m]
      volumeMounts: [{name: tls, mountPath: /tls}, {name: backups, mountPath: /backups}, {name: tmp, mountPath: /tmp}]
  volumes:
    - {{- include "raft.raftctlVolume" . | nindent 6 }}
    - {name: backups, persistentVolumeClaim: {claimName: {{ .Release.Name }}-backups}}
    - {name: tmp, emptyDir: {}}
{{- end }}

{{- if .Values.backups.enabled }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .Release.Name }}-backups
  labels: {{- include "raft.labels" (list $ "backup") | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
spec: {{- include "raft.claim" .Values.backups.storage | nindent 2 }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{- include "raft.labels" (list $ "backup") | nindent 4 }}
spec:
  schedule: {{ .Values.backups.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template: {{- include "raft.backupPod" . | nindent 8 }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "%s-backups" .Release.Name) }}
{{- if ne (dig "status" "phase" "" $claim) "Bound" }}
---
# Most storage classes bind a claim only for a pod. Without this Job, `helm install --wait` would wait for the schedule.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-backup-first-{{ .Release.Revision }}
  labels: {{- include "raft.labels" (list $ "backup") | nindent 4 }}
spec:
  template: {{- include "raft.backupPod" . | nindent 4 }}
      initContainers:
        - name: wait
          {{- include "raft.raftctl" . | nindent 10 }}
          command: [raftctl, wait, --voters={{ .Values.replicas }}, --timeout=30m]
          volumeMounts: [{name: tls, mountPath: /tls}]
{{- end }}
{{- end }}
