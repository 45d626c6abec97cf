{{- define "codis.serverFiles" -}}
server.conf: |
  maxmemory {{ .Values.server.maxmemory }}
  {{- if .Values.tls.enabled }}
  port 0
  tls-port 6379
  tls-replication yes
  tls-cert-file /etc/codis-tls/tls.crt
  tls-key-file /etc/codis-tls/tls.key
  tls-ca-cert-file /etc/codis-tls/ca.crt
  {{- end }}
  {{- with .Values.server.config }}{{ nindent 2 . }}{{ end }}
{{ (.Files.Glob "files/*.sh").AsConfig }}
{{- end }}
{{- $name := print .Release.Name "-server" }}{{ $label := include "codis.label" $name -}}
{{- $files := include "codis.serverFiles" . -}}
# The servers, in one StatefulSet per group.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data: {{- $files | nindent 2 }}
---
{{ include "codis.headless" (list $name "redis" 6379) }}
---
{{ include "codis.budget" $name }}
{{- range $group := untilStep 1 (int (add1 .Values.groups)) 1 }}
{{- $labels := printf "{%s, codis/group: \"%d\"}" $label $group }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $.Release.Name }}-group-{{ $group }}
spec:
  serviceName: {{ $name }}
  replicas: {{ add1 $.Values.replicas }}
  podManagementPolicy: Parallel
  # Time for the leader to see that a replica can take over, before its master stops.
  minReadySeconds: 10
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {checksum/config: {{ sha256sum $files | trunc 16 | quote }}}
    spec:
      # A master waits for its replicas before it exits, and saves its data.
      terminationGracePeriodSeconds: 120
      {{- include "codis.pod" (list $ $.Values.server 999) | nindent 6 }}
      {{- include "codis.spread" $name | nindent 6 }}
      affinity:
        podAntiAffinity:
          {{- if eq $.Values.server.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ $labels }}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {{ $labels }}
            {{- end }}
      containers:
        - name: server
          image: {{ $.Values.server.image }}
          # Snapshots, no append-only file: the leader recognizes a replica that starts from a snapshot.
          command: [sh, /etc/codis/start-server.sh]
          workingDir: /data
          env: {{- include "codis.serverEnv" $ | nindent 12 }}
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: SERVER_NAME, value: "$(POD).{{ $name }}"}
          ports:
            - {name: redis, containerPort: 6379}
          readinessProbe:
            exec: {command: [sh, /etc/codis/server-ready.sh]}
            periodSeconds: 5
            timeoutSeconds: 4
          {{- include "codis.container" $.Values.server | nindent 10 }}
          {{- include "codis.volumes" (list $ $name "/data" "with the password") | nindent 6 }}
  {{- include "codis.claim" $.Values.server | nindent 2 }}
{{- end }}
