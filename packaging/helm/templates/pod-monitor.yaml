{{- /* The alerts in examples/clusters/monitoring need the jobs' names, the interval, and the gateways' metrics. */}}
{{- if and (include "raft.enabled" .) (.Values.podMonitor).enabled }}
{{- $name := include "raft.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ quote $name }}
  {{- $labels := include "raft.labels" (list $ "node") | fromYaml }}
  labels: {{- merge dict (.Values.podMonitor.labels | default dict) $labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- toYaml $labels | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      interval: 5s
      relabelings:
        - {action: replace, targetLabel: job, replacement: raft}
        - {action: replace, targetLabel: instance, sourceLabels: [pod]}
        - {action: replace, targetLabel: statefulset, replacement: {{ quote $name }}}
    {{- if .Values.gateway.enabled }}
    - port: etcd
      interval: 5s
      relabelings:
        - {action: replace, targetLabel: job, replacement: raft-gateway}
        - {action: replace, targetLabel: instance, sourceLabels: [pod]}
        - {action: replace, targetLabel: statefulset, replacement: {{ quote $name }}}
      {{- if .Values.tls.enabled }}
      scheme: https
      tlsConfig:
        ca: {secret: {name: "{{ $name }}-0-gateway", key: ca.crt}}
        # Prometheus connects to a pod's IP address. Each gateway's certificate has the wildcard for this name.
        serverName: "{{ $name }}-0.{{ include "raft.domain" . }}"
      {{- end }}
    {{- end }}
{{- end }}
