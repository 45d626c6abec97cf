{{/* The file for `codis-admin apply`. */}}
{{- define "codis.product" -}}
{{- $own := dict "maxmemory" "maxmemory" "maxmemory-policy" "maxmemoryPolicy" }}
{{- range $name, $value := merge $own (dict "appendonly" "persistence" "save" "persistence") }}
  {{- if hasKey ($.Values.serverSettings | default dict) $name }}
    {{- fail (printf "serverSettings cannot have %s: set server.%s instead" $name $value) }}
  {{- end }}
{{- end -}}
product = {{ quote .Values.product }}
groups = {{ int .Values.groups }}
replicas = {{ int .Values.replicas }}
servers = [
{{- range $group := untilStep 1 (int (add1 .Values.groups)) 1 }}
{{- range until (int (add1 $.Values.replicas)) }}
    { addr = "{{ $.Release.Name }}-group-{{ $group }}-{{ . }}.{{ $.Release.Name }}-server:6379", group = {{ $group }} },
{{- end }}
{{- end }}
]
{{- if hasKey .Values "placement" }}
placement = [
{{- range .Values.placement }}
    {{- $fields := list }}
    {{- range $name, $value := . }}{{ $fields = append $fields (print $name " = " (toJson $value)) }}{{ end }}
    { {{ join ", " $fields }} },
{{- end }}
]
{{- end }}
{{- if hasKey .Values "users" }}
users = [
{{- range .Values.users }}
    { name = {{ toJson .name }}, rules = {{ toJson .rules }}
    {{- with .requestsPerSecond }}, requests_per_second = {{ int64 . }}{{ end }}
    {{- with .mbPerSecond }}, mb_per_second = {{ toJson . }}{{ end }}
    {{- with .connections }}, connections = {{ int64 . }}{{ end }} },
{{- end }}
]
{{- end }}
{{- range $table, $values := dict "settings" .Values.settings "server_settings" .Values.serverSettings }}
[{{ $table }}]
{{- range $name, $value := $values }}
{{ quote $name }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The values for `codis-admin helm`, as JSON: meta/admin/src/commands/helm/values.rs. */}}
{{- define "codis.release" -}}
{{- $name := .Release.Name }}{{ $server := .Values.server }}
{{- $members := list }}{{ $passwords := dict }}{{ $schedule := list }}{{ $checksum := "" }}
{{- range $at, $address := splitList "," (include "codis.members" .) }}
  {{- $members = append $members (dict "id" (index $.Values.meta.ids $at | int) "addr" $address) }}
{{- end }}
{{- range $at, $user := .Values.users }}
  {{- $variables := list }}
  {{- range $place, $_ := $user.passwords }}{{ $variables = append $variables (printf "USER_%d_%d" $at $place) }}{{ end }}
  {{- $_ := set $passwords $user.name $variables }}
{{- end }}
{{- $backup := .Values.backup | default dict }}{{ $standby := .Values.standby | default dict }}
{{- if $backup.to }}
  {{- $schedule = list (print "--to=" $backup.to) }}
  {{- with $backup.every }}{{ $schedule = append $schedule (print "--every=" .) }}{{ end }}
  {{- with $backup.keep }}{{ $schedule = append $schedule (print "--keep=" .) }}{{ end }}
  {{- if $backup.continuous }}{{ $schedule = append $schedule "--continuous" }}{{ end }}
{{- else if hasKey $backup "to" }}
  {{- $schedule = list "--off" }}
{{- end }}
{{- if and .IsHook (not .Values.auth.existingSecret) }}
  {{- $checksum = include "codis.productPassword" . | sha256sum | trunc 6 }}
{{- end }}
{{- toPrettyJson (dict
  "product" (print (include "codis.product" .) "\n")
  "groups" (int .Values.groups)
  "replicas" (int .Values.replicas)
  "writeAcks" (get (.Values.settings | default dict) "write_acks" | int)
  "members" $members
  "firstServer" (printf "%s-group-1-0.%s-server:6379" $name $name)
  "trialServer" (printf "%s-trial-0.%s-trial:6379" $name $name)
  "tlsName" (ternary (print $name "-server") "" (not (empty .Values.tls.enabled)))
  "renames" (regexFindAll `(?i)(?m:^)[ \t]*["']?rename-command["']?[ \t]+\S+` (include "codis.serverConf" .) -1 | join "\n")
  "memoryLimit" (include "codis.bytes" (dig "limits" "memory" 0 ($server.resources | default dict)) | int64)
  "podTemplate" (include "codis.serverChecksum" (omit . "IsHook"))
  "passwordChecksum" $checksum
  "allowDowntime" (not (empty $server.allowDowntime))
  "allowEviction" (not (empty $server.allowEviction))
  "allowSeparation" (not (empty $server.allowSeparation))
  "allowModuleLoss" (not (empty $server.allowModuleLoss))
  "userPasswords" $passwords
  "schedule" $schedule
  "allowExpiry" (not (empty $backup.allowExpiry))
  "primary" ($standby.primary | default list)
  "advertise" ($standby.advertise | default list)) }}
{{- end }}

{{/* A pod that runs codis-admin. Takes the root, the pod's name, and its container's command and probe. */}}
{{- define "codis.adminPod" -}}
{{- $root := first . -}}
terminationGracePeriodSeconds: 1
{{ include "codis.pod" (list $root $root.Values.meta 10001) }}
containers:
  - name: {{ index . 1 }}
    image: {{ $root.Values.image }}
    {{- last . | nindent 4 }}
    env:
      {{- include "codis.adminEnv" $root | nindent 6 }}
      {{- if $root.IsHook }}{{ include "codis.password" (list $root "CODIS_AUTH_ALSO" "auth-also") | nindent 6 }}{{ end }}
      {{- range $at, $user := $root.Values.users }}
      {{- range $place, $password := $user.passwords }}
      - name: USER_{{ $at }}_{{ $place }}
        valueFrom:
          secretKeyRef: {name: {{ quote $password.secret }}, key: {{ quote $password.key }}, optional: true}
      {{- end }}
      {{- end }}
      {{- /* Not in a ConfigMap, because a hook runs before Helm updates those. Kubernetes reads $$ as $. */}}
      - name: CODIS_RELEASE
        value: | {{- include "codis.release" $root | replace "$" "$$" | nindent 10 }}
    {{- include "codis.container" $root.Values.meta | nindent 4 }}
{{- if $root.Values.tls.enabled }}
    volumeMounts:
      - {name: tls, mountPath: /etc/codis-tls}
volumes:
  - name: tls
    secret:
      secretName: {{ include "codis.tlsSecret" $root }}
      {{- /* Only hooks talk to the servers. */}}
      {{- if $root.IsHook }}
      optional: true
      {{- else }}
      items: [{key: ca.crt, path: ca.crt}]
      {{- end }}
{{- end }}
{{- end }}

{{/* The pod of a Job that runs `codis-admin helm`. Takes the root and the subcommand. */}}
{{- define "codis.applyPod" -}}
{{- $root := first . -}}
metadata:
  labels: { {{- include "codis.label" (print $root.Release.Name "-apply") -}} }
spec:
  restartPolicy: Never
  {{- include "codis.adminPod" (list $root "apply" (printf "command: [codis-admin, --timeout=120, helm, %s]" (last .))) | nindent 2 }}
{{- end }}
