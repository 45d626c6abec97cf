{{/* The addresses of the members, with commas between them. */}}
{{- define "codis.members" -}}
{{- range $at, $_ := .Values.meta.ids }}
{{- if $at }},{{ end }}{{ $.Release.Name }}-meta-{{ $at }}.{{ $.Release.Name }}-meta:18080
{{- end }}
{{- end }}

{{/* A variable with a password. Takes the root, the variable's name and the key in the Secret. */}}
{{- define "codis.password" -}}
{{- $root := index . 0 }}{{ $key := index . 2 -}}
- name: {{ index . 1 }}
  valueFrom:
    secretKeyRef: {name: {{ $root.Values.auth.existingSecret | default $root.Release.Name }}, key: {{ $key }}
      {{- if ne $key "auth" }}, optional: true{{ end }}}
{{- end }}

{{/* The variables of codis-admin. */}}
{{- define "codis.adminEnv" -}}
{{ include "codis.password" (list . "CODIS_AUTH" "auth") }}
- name: CODIS_META
  value: {{ include "codis.members" . }}
{{- if .Values.tls.enabled }}
- {name: CODIS_TLS_CA, value: /etc/codis-tls/ca.crt}
{{- end }}
{{- end }}

{{- define "codis.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print .Release.Name "-tls") }}
{{- end }}

{{/* The end of a pod's only container, and its volumes. Takes the root, a ConfigMap's name and the data's path. */}}
{{- define "codis.volumes" -}}
{{- $root := index . 0 }}    volumeMounts:
      - {name: data, mountPath: {{ index . 2 }}}
      - {name: config, mountPath: /etc/codis}
      {{- if $root.Values.tls.enabled }}
      - {name: tls, mountPath: /etc/codis-tls}
      {{- end }}
volumes:
  - name: config
    configMap: {name: {{ index . 1 }}}
  {{- if $root.Values.tls.enabled }}
  - name: tls
    secret: {secretName: {{ include "codis.tlsSecret" $root }}}
  {{- end }}
{{- end }}

{{/* The settings with which members and proxies reach servers that use TLS. */}}
{{- define "codis.backendTls" -}}
backend_tls = true
backend_tls_ca = "/etc/codis-tls/ca.crt"
backend_tls_certificate = "/etc/codis-tls/tls.crt"
backend_tls_key = "/etc/codis-tls/tls.key"
backend_tls_name = "{{ .Release.Name }}-server"
{{- end }}
