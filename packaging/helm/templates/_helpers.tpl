{{/* The maximum of replicas in values.schema.json. */}}
{{- define "raft.replicasMax" }}7{{ end }}

{{/* A pod's host is POD.DOMAIN. */}}
{{- define "raft.domain" -}}
{{ .Release.Name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The first three nodes, which every cluster has. They name the others. */}}
{{- define "raft.endpoints" -}}
{{ range $ordinal := until 3 }}{{ if $ordinal }},{{ end }}{{ $.Release.Name }}-{{ $ordinal }}.{{ include "raft.domain" $ }}:7001{{ end }}
{{- end }}

{{/* Takes (list $ COMPONENT). */}}
{{- define "raft.labels" -}}
app.kubernetes.io/name: raft
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes (list $ NODES). */}}
{{- define "raft.clusterToml" -}}
{{- $root := first . -}}
[cluster]
name = {{ $root.Release.Name | toJson }}
{{- with $root.Values.clusterId }}
id = {{ toJson . }}
{{- end }}
{{- range $ordinal := until (int (last .)) }}

[[node]]
id = {{ add1 $ordinal }}
name = "{{ $root.Release.Name }}-{{ $ordinal }}"
address = "{{ $root.Release.Name }}-{{ $ordinal }}.{{ include "raft.domain" $root }}:7001"
{{- end }}
{{- end }}

{{/* tls.mode stands above all headers, so that the value nodeToml may have a section [tls]. */}}
{{- define "raft.nodeToml" -}}
{{- if not .Values.tls.enabled -}}
mode = "off"
{{ end -}}
{{ .Values.nodeToml }}
[node]
listen = "[::]:7001"

[http]
listen = "[::]:9001"
{{- end }}

{{/* Takes a value such as storage. */}}
{{- define "raft.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ .size | quote }}}}
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* This and raft.container meet the pod security standard "restricted". */}}
{{- define "raft.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 7001
  runAsGroup: 7001
  fsGroup: 7001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "raft.container" -}}
{{- $repository := required "set image.repository to your image of raftnode: see docs/how-to/helm.md" .Values.image.repository -}}
image: {{ printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources: {{ toJson .Values.resources }}
securityContext:
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
  readOnlyRootFilesystem: true
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* Projects a Secret, which has the keys that cert-manager writes, as the directory that `raftctl tls` writes.
Takes (list SECRET KIND). It is optional, because a pod also lists the Secrets of pods that do not exist yet. */}}
{{- define "raft.secret" -}}
secret:
  name: {{ first . }}
  optional: true
  items:
    - {key: ca.crt, path: {{ first . }}/ca.crt}
    - {key: tls.crt, path: {{ first . }}/{{ last . }}.crt}
    - {key: tls.key, path: {{ first . }}/{{ last . }}.key}
    - {key: access.toml, path: {{ first . }}/access.toml}
{{- end }}

{{/* A Job's container that runs raftctl. It has the certificate of pod 0, so no further one can expire unnoticed. */}}
{{- define "raft.raftctl" -}}
{{ include "raft.container" . }}
env:
  - {name: RAFTCTL_ENDPOINTS, value: {{ include "raft.endpoints" . | quote }}}
  {{- if .Values.tls.enabled }}
  - {name: RAFTCTL_CREDENTIALS, value: /tls/{{ .Release.Name }}-0}
  {{- end }}
{{- end }}

{{/* The volume that such a container mounts at /tls. */}}
{{- define "raft.raftctlVolume" -}}
name: tls
projected:
  defaultMode: 0440
  sources:
    - {{- include "raft.secret" (list (printf "%s-0" .Release.Name) "node") | nindent 6 }}
{{- end }}
