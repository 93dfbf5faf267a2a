{{- if include "raft.enabled" . }}
{{- $name := include "raft.name" . }}
{{- $host := printf "$(POD).%s" (include "raft.domain" .) }}
{{- $scheme := .Values.tls.enabled | ternary "https" "http" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
  labels: {{- include "raft.labels" (list $ "node") | nindent 4 }}
spec:
  serviceName: {{ quote $name }}
  replicas: {{ .Values.replicas }}
  # One node alone never becomes ready.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- include "raft.labels" (list $ "node") | nindent 6 }}
  # Nothing in here depends on the number of replicas, so scaling restarts no pod.
  template:
    metadata:
      {{- /* With the checksum, a wrong setting or id shows at once in one pod. It stops any other that restarts. */}}
      {{- $checksum := list (include "raft.nodeToml" .) .Values.clusterId | toJson | sha256sum }}
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "node" "checksum/config" $checksum }}
      {{- include "raft.podMetadata" (list $ "node" $annotations) | nindent 6 }}
    spec:
      {{- include "raft.pod" . | nindent 6 }}
      {{- range $key := list "priorityClassName" "topologySpreadConstraints" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (hasKey (.Values.affinity | default dict) "podAntiAffinity") }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range $key, $weight := dict "kubernetes.io/hostname" 100 "topology.kubernetes.io/zone" 50 }}
            - weight: {{ $weight }}
              podAffinityTerm:
                topologyKey: {{ $key }}
                labelSelector:
                  matchLabels: {{- include "raft.labels" (list $ "node") | nindent 20 }}
            {{- end }}
        {{- end }}
      containers:
        - name: node
          {{- include "raft.container" . | nindent 10 }}
          command:
            - raftnode
            - run
            - --cluster-file=/config/cluster.toml
            - --name=$(POD)
            - --data-dir=/data
            - --config=/config/node.toml
            # A pod does not start without its volume, so an empty one is a lost one.
            - --rejoin
            {{- if .Values.tls.enabled }}
            - --credentials=/tls/$(POD)
            {{- end }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # For `kubectl exec`.
            - {name: RAFTCTL_HELM, value: {{ include "raft.release" . | quote }}}
            - {name: RAFTCTL_ENDPOINTS, value: "{{ $host }}:7001,{{ include "raft.endpoints" . }}"}
            {{- if .Values.tls.enabled }}
            - {name: RAFTCTL_CREDENTIALS, value: /tls/$(POD)}
            {{- end }}
          ports:
            - {name: raft, containerPort: 7001}
            - {name: http, containerPort: 9001}
          # A node does not answer while it reads its log.
          startupProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 2, failureThreshold: 900}
          livenessProbe: {httpGet: {path: /livez, port: http}, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2, timeoutSeconds: 2}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.tls.enabled }}
            - {name: node-tls, mountPath: /tls}
            {{- end }}
        {{- if .Values.gateway.enabled }}
        - name: gateway
          {{- include "raft.container" . | nindent 10 }}
          command:
            - raftnode
            - gateway
            - --node=127.0.0.1:7001
            - --listen=[::]:2379
            - --advertise={{ $scheme }}://{{ $host }}:2379
            - {{ .Values.tls.enabled | ternary "--credentials=/tls/$(POD)-gateway" "--no-tls" }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          ports:
            - {name: etcd, containerPort: 2379}
          {{- $get := printf "port: etcd, scheme: %s" (upper $scheme) }}
          # Its port opens only when the cluster has a leader.
          startupProbe: {httpGet: {path: /livez, {{ $get }}}, periodSeconds: 2, failureThreshold: 900}
          livenessProbe: {httpGet: {path: /livez, {{ $get }}}, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, {{ $get }}}, periodSeconds: 2, timeoutSeconds: 2}
          {{- if .Values.tls.enabled }}
          volumeMounts:
            - {name: gateway-tls, mountPath: /tls}
          {{- end }}
        {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ quote $name }}}}
        - {name: tmp, emptyDir: {}}
        {{- if .Values.tls.enabled }}
        {{- $ordinals := include "raft.replicasMax" . | int | until }}
        # All pods have one template, so each gets the keys of all. A subPath would hide them, but also hide renewals.
        - name: node-tls
          projected:
            defaultMode: 0440
            sources:
              {{- range $ordinals }}
              - {{- include "raft.secret" (list (printf "%s-%d" $name .) "node") | nindent 16 }}
              {{- end }}
        {{- if .Values.gateway.enabled }}
        - name: gateway-tls
          projected:
            defaultMode: 0440
            sources:
              {{- range $ordinals }}
              - {{- include "raft.secret" (list (printf "%s-%d-gateway" $name .) "client") | nindent 16 }}
              {{- end }}
        {{- end }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "raft.claim" .Values.storage | nindent 8 }}
{{- end }}
