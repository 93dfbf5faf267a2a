{{/* The maximum of replicas in values.schema.json. */}}
{{- define "raft.replicasMax" }}7{{ end }}

{{/* Empty if the chart is switched off. After `helm upgrade --reuse-values`, each value that is newer than the first
installation is missing, so the templates must work without it. */}}
{{- define "raft.enabled" }}{{ if ne (toString .Values.enabled) "false" }}true{{ end }}{{ end }}

{{/* The cluster's name, which begins the name of each object. Quote it: YAML reads `no` as false, and `1e-0` as 1. */}}
{{- define "raft.name" -}}
{{- $name := .Values.fullnameOverride | default .Release.Name }}
{{- if gt (len $name) 39 }}
{{- fail (printf "the name %s has over 39 characters, and the names of its Jobs are longer: choose a shorter release name or fullnameOverride" $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{/* With this, raftctl advises commands of kubectl and helm. */}}
{{- define "raft.release" -}}
{{ .Release.Namespace }}/{{ .Release.Name }}/{{ include "raft.name" . }}
{{- end }}

{{/* A pod's host is POD.DOMAIN. */}}
{{- define "raft.domain" -}}
{{ include "raft.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The first three nodes, which every cluster has. They name the others. */}}
{{- define "raft.endpoints" -}}
{{ range $ordinal := until 3 }}{{ if $ordinal }},{{ end }}{{ include "raft.name" $ }}-{{ $ordinal }}.{{ include "raft.domain" $ }}:7001{{ end }}
{{- end }}

{{/* These labels are also the selectors, so they can never change. Takes (list $ COMPONENT). */}}
{{- define "raft.labels" -}}
app.kubernetes.io/name: raft
app.kubernetes.io/instance: {{ include "raft.name" (first .) | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes (list $ NODES). */}}
{{- define "raft.clusterToml" -}}
{{- $root := first . -}}
{{- $name := include "raft.name" $root -}}
[cluster]
name = {{ $name | toJson }}
{{- with $root.Values.clusterId }}
id = {{ toJson . }}
{{- end }}
{{- range $ordinal := until (int (last .)) }}

[[node]]
id = {{ add1 $ordinal }}
name = "{{ $name }}-{{ $ordinal }}"
address = "{{ $name }}-{{ $ordinal }}.{{ include "raft.domain" $root }}:7001"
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
