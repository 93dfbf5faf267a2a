{{- /*
Restores a backup as a cluster of pod 0 alone. The other pods then join it, as after a lost volume.

A pod can mount only volumes of one zone. So the Job brings the new claim of pod 0, which is then made near the backups.

The old volumes are deleted, so the revocations since the backup come from Secrets: the access.toml in that of pod 0,
and an old node's revoked.json in NAME-revoked.
*/}}
{{- if and (include "raft.enabled" .) .Values.restore }}
{{- $name := include "raft.name" . }}
{{- if .Release.IsUpgrade }}
{{- fail "the value restore is only for `helm template`: see docs/how-to/helm.md#restore-a-backup" }}
{{- end }}
{{- if not .Values.clusterId }}
{{- fail "a restore needs a new clusterId: see docs/how-to/helm.md#restore-a-backup" }}
{{- end }}
{{- if not .Values.backups.enabled }}
{{- fail "a restore reads the claim of the backups, so set backups.enabled: see docs/how-to/helm.md#restore-a-backup" }}
{{- end }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: "data-{{ $name }}-0"
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "raft.labels" (list $ "node") | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
spec: {{- include "raft.claim" .Values.storage | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: "{{ $name }}-restore"
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "raft.labels" (list $ "restore") | nindent 4 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 3600
  template:
    metadata:
      {{- $annotations := dict "cluster.toml" (printf "%s\n" (include "raft.clusterToml" (list $ 1))) }}
      {{- include "raft.podMetadata" (list $ "restore" $annotations) | nindent 6 }}
    spec:
      {{- include "raft.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: restore
          {{- include "raft.raftctl" . | nindent 10 }}
          command:
            - raftctl
            - snapshot
            - restore
            - {{ printf "/backups/%s" .Values.restore | quote }}
            - --cluster-file=/config/cluster.toml
            - --name={{ $name }}-0
            - --data-dir=/data
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config}
            - {name: backups, mountPath: /backups, readOnly: true}
            - {name: tls, mountPath: /tls}
      volumes:
        - {{- include "raft.raftctlVolume" . | nindent 10 }}
              - secret:
                  name: "{{ $name }}-revoked"
                  optional: true
                  items: [{key: revoked.json, path: "{{ $name }}-0/revoked.json"}]
        - {name: data, persistentVolumeClaim: {claimName: "data-{{ $name }}-0"}}
        - {name: backups, persistentVolumeClaim: {claimName: "{{ $name }}-backups"}}
        - name: config
          downwardAPI:
            items: [{path: cluster.toml, fieldRef: {fieldPath: "metadata.annotations['cluster.toml']"}}]
{{- end }}
