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
{{- range $table, $values := dict "settings" .Values.settings "server_settings" .Values.serverSettings }}
[{{ $table }}]
{{- range $name, $value := $values }}
{{ quote $name }} = {{ toJson $value }}
{{- end }}
{{- end }}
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
      - {name: RELEASE, value: {{ quote $root.Release.Name }}}
      - {name: ALLOW_EVICTION, value: "{{ not (empty $root.Values.server.allowEviction) }}"}
      - {name: ALLOW_DOWNTIME, value: "{{ get $root.Values.server "allowDowntime" }}"}
      - {name: WRITE_ACKS, value: "{{ include "codis.writeAcks" $root }}"}
      - {name: REPLICAS, value: "{{ int $root.Values.replicas }}"}
      - {name: POD_TEMPLATE, value: {{ include "codis.serverChecksum" (omit $root "IsHook") | quote }}}
      - name: MEMBERS
        value: {{ include "codis.membersWithIds" $root }}
      {{- /* Not in a ConfigMap, because a hook runs before Helm updates those. Kubernetes reads $$ as $. */}}
      - name: PRODUCT
        value: | {{- include "codis.product" $root | replace "$" "$$" | nindent 10 }}
      - name: SCRIPT
        value: | {{- $root.Files.Get "files/product.sh" | trim | replace "$" "$$" | nindent 10 }}
    {{- include "codis.container" $root.Values.meta | nindent 4 }}
{{- if $root.Values.tls.enabled }}
    volumeMounts:
      - {name: tls, mountPath: /etc/codis-tls}
volumes:
  - name: tls
    secret:
      secretName: {{ include "codis.tlsSecret" $root }}
      items: [{key: ca.crt, path: ca.crt}]
      optional: {{ not (empty $root.IsHook) }}
{{- end }}
{{- end }}

{{/* The pod of a Job that runs files/product.sh. Takes the root and the script's argument. */}}
{{- define "codis.applyPod" -}}
{{- $root := first . }}{{ $command := printf "command: [bash, -c, 'eval \"$SCRIPT\"', product.sh, %s]" (last .) -}}
metadata:
  labels: { {{- include "codis.label" (print $root.Release.Name "-apply") -}} }
spec:
  restartPolicy: Never
  {{- include "codis.adminPod" (list $root "apply" $command) | nindent 2 }}
{{- end }}
