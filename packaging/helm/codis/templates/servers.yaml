{{- $name := print .Release.Name "-server" }}{{ $label := include "codis.label" $name -}}
{{- $checksum := include "codis.serverChecksum" . -}}
# The servers, in one StatefulSet per group.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  server.conf: | {{- include "codis.serverConf" . | nindent 4 }}
  {{- (.Files.Glob "files/{functions,start-server,server-ready,stop-server}.sh").AsConfig | nindent 2 }}
---
{{ include "codis.headless" (list $name "redis" 6379) }}
---
{{ include "codis.budget" $name }}
{{- range $group := untilStep 1 (int (add1 .Values.groups)) 1 }}
{{- $labels := printf "{%s, codis/group: \"%d\"}" $label $group }}{{ $set := print $.Release.Name "-group-" $group }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set }}
  annotations: { {{- include "codis.claimed" (list $ $set "server") -}} }
spec:
  serviceName: {{ $name }}
  replicas: {{ add1 $.Values.replicas }}
  podManagementPolicy: Parallel
  # Time for the leader to see that a replica can take over, before its master stops.
  minReadySeconds: 10
  selector:
    matchLabels: {{ $labels }}
  template: {{- include "codis.serverPod" (list $ $labels $checksum) | nindent 4 }}
  {{- include "codis.claim" $.Values.server | nindent 2 }}
{{- end }}
