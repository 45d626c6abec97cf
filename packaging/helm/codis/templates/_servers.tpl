{{/* The configuration of the servers. */}}
{{- define "codis.serverConf" -}}
maxmemory {{ .Values.server.maxmemory }}
{{- with .Values.server.maxmemoryPolicy }}
maxmemory-policy {{ . }}
{{- end }}
{{- with get (dict "appendonly" "appendonly yes" "none" "save \"\"") (.Values.server.persistence | default "") }}
{{ . }}
{{- end }}
{{- if .Values.tls.enabled }}
port 0
tls-port 6379
tls-replication yes
tls-cert-file /etc/codis-tls/tls.crt
tls-key-file /etc/codis-tls/tls.key
tls-ca-cert-file /etc/codis-tls/ca.crt
{{- end }}
{{- with .Values.server.config }}
{{ . }}
{{- end }}
{{- end }}

{{/* It changes exactly when the servers' pods are replaced. */}}
{{- define "codis.serverChecksum" -}}
{{- $pod := include "codis.serverPod" (list . "{}" "") | fromYaml | toJson }}
{{- print $pod (include "codis.serverConf" .) (.Files.Get "files/start-server.sh") | sha256sum | trunc 16 }}
{{- end }}

{{/* The pod of a server. Takes the root, the labels of its group, and the checksum. */}}
{{- define "codis.serverPod" -}}
{{- $root := first . }}{{ $labels := index . 1 }}{{ $values := $root.Values.server }}
{{- $name := print $root.Release.Name "-server" -}}
metadata:
  labels: {{ $labels }}
  annotations: {checksum/config: {{ last . | quote }}}
spec:
  # Up to an hour for another server to take over, and two minutes to save the data.
  terminationGracePeriodSeconds: 3720
  {{- include "codis.pod" (list $root $values 999) | nindent 2 }}
  {{- include "codis.spread" (list $name "ScheduleAnyway") | nindent 2 }}
  affinity:
    podAntiAffinity:
      {{- if eq $values.antiAffinity "required" }}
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
      image: {{ $values.image }}
      command: [sh, /etc/codis/start-server.sh]
      workingDir: /data
      env: {{- include "codis.serverEnv" $root | nindent 8 }}
        {{- include "codis.nodeEnv" $root | nindent 8 }}
        - name: POD
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - {name: SERVER_NAME, value: "$(POD).{{ $name }}"}
        - {name: POD_TEMPLATE, value: {{ last . | quote }}}
      ports:
        - {name: redis, containerPort: 6379}
      readinessProbe:
        exec: {command: [sh, /etc/codis/server-ready.sh]}
        periodSeconds: 5
        timeoutSeconds: 4
      lifecycle:
        preStop:
          exec: {command: [sh, /etc/codis/stop-server.sh, "3600"]}
      {{- include "codis.container" $values | nindent 6 }}
      {{- include "codis.volumes" (list $root $name "/data" "auth" "zone" "server") | nindent 2 }}
{{- end }}
