{{- $root := dict "Values" .Values "Release" .Release "Files" .Files "IsHook" true }}
{{- $name := print .Release.Name "-check" }}{{ $checksum := "" }}
{{- $resources := .Values.server.resources | default dict }}
{{- if not .Values.auth.existingSecret }}
  {{- $checksum = include "codis.productPassword" . | sha256sum | trunc 6 }}
{{- end -}}
# Refuses an upgrade or a rollback that would lose data, before any pod restarts.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  annotations: {{- include "codis.before" 0 | nindent 4 }}
data:
  server.conf: | {{- include "codis.serverConf" . | nindent 4 }}
  {{- (.Files.Glob "files/{functions,start-server,check-servers}.sh").AsConfig | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  annotations: {{- include "codis.before" 1 | nindent 4 }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: { {{- include "codis.label" $name -}} }
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      {{- include "codis.pod" (list . .Values.server 999) | nindent 6 }}
      containers:
        - name: check
          image: {{ .Values.server.image }}
          command: [sh, /etc/codis/check-servers.sh]
          workingDir: /data
          env: {{- include "codis.serverEnv" $root | nindent 12 }}
            - {name: RELEASE, value: {{ quote .Release.Name }}}
            - {name: GROUP_COUNT, value: "{{ int .Values.groups }}"}
            - {name: REPLICAS, value: "{{ int .Values.replicas }}"}
            - {name: WRITE_ACKS, value: "{{ include "codis.writeAcks" . }}"}
            - {name: MEMORY_LIMIT, value: "{{ include "codis.bytes" (dig "limits" "memory" 0 $resources) }}"}
            - {name: POD_TEMPLATE, value: {{ include "codis.serverChecksum" . | quote }}}
            - {name: PASSWORD_CHECKSUM, value: {{ quote $checksum }}}
            - {name: ALLOW_DOWNTIME, value: "{{ not (empty .Values.server.allowDowntime) }}"}
            - {name: ALLOW_EVICTION, value: "{{ not (empty .Values.server.allowEviction) }}"}
          {{- include "codis.container" .Values.meta | nindent 10 }}
          {{- include "codis.volumes" (list $root $name "/data" "auth") | nindent 6 }}
        - name: data
          emptyDir: {}
