{{- $root := dict "Values" .Values "Release" .Release "Files" .Files "IsHook" true }}
{{- $name := print .Release.Name "-check" }}{{ $trial := print .Release.Name "-trial" }}
{{- /* The pod of a server with the new values and no data. Takes the root, its name and its command. */}}
{{- define "codis.trialPod" -}}
{{- $root := first . -}}
terminationGracePeriodSeconds: 1
{{ include "codis.pod" (list $root $root.Values.server 999) }}
containers:
  - name: {{ index . 1 }}
    image: {{ $root.Values.server.image }}
    command: {{ last . }}
    workingDir: /data
    env: {{- include "codis.serverEnv" $root | nindent 6 }}
      - {name: RELEASE, value: {{ quote $root.Release.Name }}}
      - {name: POD_TEMPLATE, value: {{ include "codis.serverChecksum" (omit $root "IsHook") | quote }}}
    {{- include "codis.container" $root.Values.meta | nindent 4 }}
    {{- include "codis.volumes" (list $root (print $root.Release.Name "-check") "/data" "auth" "server") | nindent 0 }}
  - name: data
    emptyDir: {}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  annotations: {{- include "codis.before" -1 | nindent 4 }}
data:
  server.conf: | {{- include "codis.serverConf" . | nindent 4 }}
  {{- (.Files.Glob "files/{functions,start-server,try-server}.sh").AsConfig | nindent 2 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $trial }}
  annotations: {{- include "codis.before" 0 | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { {{- include "codis.label" $trial -}} }
  ports:
    - {name: redis, port: 6379}
---
# The Job `drain` compares this server with the running ones. Helm does not wait for a StatefulSet.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $trial }}
  annotations: {{- include "codis.before" 0 | nindent 4 }}
spec:
  serviceName: {{ $trial }}
  selector:
    matchLabels: { {{- include "codis.label" $trial -}} }
  template:
    metadata:
      labels: { {{- include "codis.label" $trial -}} }
    {{- /* Argo CD would wait for a pod that crashes. */}}
    {{- $command := "[sh, -c, 'sh /etc/codis/start-server.sh; exec sleep 86400']" }}
    spec: {{- include "codis.trialPod" (list $root "trial" $command) | nindent 6 }}
---
# Refuses values with which a server does not start, and shows its log.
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
      {{- include "codis.trialPod" (list $root "check" "[sh, /etc/codis/try-server.sh]") | nindent 6 }}
