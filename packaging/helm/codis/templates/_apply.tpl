{{/* The file for `codis-admin apply`. */}}
{{- define "codis.product" -}}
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

{{/* The pod of a Job that runs `codis-admin apply`. Takes the root and an option. */}}
{{- define "codis.applyPod" -}}
{{- $root := first . -}}
metadata:
  labels: { {{- include "codis.label" (print $root.Release.Name "-apply") -}} }
spec:
  restartPolicy: Never
  {{- include "codis.pod" (list $root $root.Values.meta 10001) | nindent 2 }}
  containers:
    - name: apply
      image: {{ $root.Values.image }}
      command:
        - sh
        - -c
        - |
          exec codis-admin --timeout=120 apply --file=- --confirm {{ last . }} <<END
          $PRODUCT
          END
      env:
        {{- include "codis.adminEnv" $root | nindent 8 }}
        {{- /* Not in a ConfigMap, because a hook runs before Helm updates those. Kubernetes reads $$ as $. */}}
        - name: PRODUCT
          value: | {{- include "codis.product" $root | replace "$" "$$" | nindent 12 }}
      {{- include "codis.container" $root.Values.meta | nindent 6 }}
  {{- if $root.Values.tls.enabled }}
      volumeMounts:
        - {name: tls, mountPath: /etc/codis-tls}
  volumes:
    - name: tls
      secret:
        secretName: {{ include "codis.tlsSecret" $root }}
        items: [{key: ca.crt, path: ca.crt}]
  {{- end }}
{{- end }}
