{{/* The addresses of the members, with commas between them. */}}
{{- define "codis.members" -}}
{{- range $at, $_ := .Values.meta.ids }}
{{- if $at }},{{ end }}{{ $.Release.Name }}-meta-{{ $at }}.{{ $.Release.Name }}-meta:18080
{{- end }}
{{- end }}

{{/* The members as ID@HOST:PORT, with spaces between them. */}}
{{- define "codis.membersWithIds" -}}
{{- range $at, $address := splitList "," (include "codis.members" .) }}
{{- if $at }} {{ end }}{{ index $.Values.meta.ids $at | int }}@{{ $address }}
{{- end }}
{{- end }}

{{/* The product's password, unless there is an existing Secret. What was generated once is read back. */}}
{{- define "codis.productPassword" -}}
{{- $old := (lookup "v1" "Secret" .Release.Namespace .Release.Name).data | default dict }}
{{- $_ := set .Release "Generated" (.Release.Generated | default (randAlphaNum 32)) }}
{{- .Values.auth.product | default (get $old "auth" | b64dec) | default .Release.Generated }}
{{- end }}

{{/*
A variable with a password. Takes the root, the variable's name and the key in the Secret. The pods of hooks must start
without Secrets, because Argo CD runs them before it creates any.
*/}}
{{- define "codis.password" -}}
{{- $root := index . 0 }}{{ $key := index . 2 -}}
- name: {{ index . 1 }}
  valueFrom:
    secretKeyRef: {name: {{ $root.Values.auth.existingSecret | default $root.Release.Name }}, key: {{ $key }}
      {{- if or $root.IsHook (ne $key "auth") }}, optional: true{{ end }}}
{{- end }}

{{/*
A pod's annotations, which restart it when its configuration or its passwords change. Takes the root, the text of the
configuration, and names of values in `auth`. Generated passwords are left out, because they never change.
*/}}
{{- define "codis.checksums" -}}
{{- $root := first . }}{{ $auth := $root.Values.auth }}{{ $given := dict -}}
{{- range $name := ternary (list "revision") (append (slice . 2) "revision") (not (empty $auth.existingSecret)) }}
{{- with get $auth $name }}{{ $_ := set $given $name . }}{{ end }}
{{- end -}}
checksum/config: {{ index . 1 | sha256sum | trunc 16 | quote }}
{{- with $given }}, checksum/auth: {{ toJson (list $root.Release.Name .) | sha256sum | trunc 8 | quote }}{{ end }}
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

{{/* The variables of the scripts that run in the servers' image. */}}
{{- define "codis.serverEnv" -}}
- {name: SERVER_PROGRAM, value: {{ .Values.server.program }}}
{{ include "codis.password" (list . "REDISCLI_AUTH" "auth") }}
{{ include "codis.password" (list . "AUTH_ALSO" "auth-also") }}
{{- if .Values.tls.enabled }}
- name: CLI_OPTIONS
  value: --tls --cacert /etc/codis-tls/ca.crt --cert /etc/codis-tls/tls.crt --key /etc/codis-tls/tls.key
{{- end }}
{{- include "codis.more" (list .Values.server.extraEnv 0) }}
{{- end }}

{{/* The variables of the pods that write or read backups, each on a new line. Takes the root and the indentation. */}}
{{- define "codis.storeEnv" -}}
{{- $root := first . }}{{ $backup := $root.Values.backup | default dict }}{{ $env := list }}
{{- with $backup.endpoint }}{{ $env = append $env (dict "name" "AWS_ENDPOINT" "value" .) }}{{ end }}
{{- with $backup.region }}{{ $env = append $env (dict "name" "AWS_REGION" "value" .) }}{{ end }}
{{- with $backup.existingSecret }}
  {{- range $key := list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
    {{- $source := dict "secretKeyRef" (dict "name" $backup.existingSecret "key" $key) }}
    {{- $env = append $env (dict "name" $key "valueFrom" $source) }}
  {{- end }}
{{- end }}
{{- include "codis.more" (list (concat $env ($root.Values.meta.extraEnv | default list)) (last .)) }}
{{- end }}

{{- define "codis.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print .Release.Name "-tls") }}
{{- end }}

{{/*
The end of a pod's only container, and its volumes. Takes the root, a ConfigMap's name and the data's path. More
arguments add a password as a file ("auth" or "session"), and what files/zone.sh needs ("zone"). The last one is the
section of the values with extra volumes. "meta" also gets those for temporary files, backups and the other site's CA.
*/}}
{{- define "codis.volumes" -}}
{{- $root := index . 0 }}{{ $optional := ternary ", optional: true" "" (not (empty $root.IsHook)) }}
{{- $key := or (and (has "auth" (slice . 3)) "auth") (and (has "session" (slice . 3)) "session-auth") }}
{{- $own := get $root.Values (last .) }}{{ $isMeta := eq (last .) "meta" }}
{{- $claim := and $isMeta (dig "backup" "existingClaim" "" $root.Values.AsMap) }}
{{- $peer := and $isMeta (dig "standby" "caSecret" "" $root.Values.AsMap) }}    volumeMounts:
      - {name: data, mountPath: {{ index . 2 }}}
      - {name: config, mountPath: /etc/codis}
      {{- if $key }}
      - {name: auth, mountPath: /etc/codis-auth}
      {{- end }}
      {{- if has "zone" (slice . 3) }}
      - {name: pod, mountPath: /etc/codis-pod}
      - {name: zones, mountPath: /etc/codis-zones}
      {{- end }}
      {{- if $root.Values.tls.enabled }}
      - {name: tls, mountPath: /etc/codis-tls}
      {{- end }}
      {{- if $isMeta }}
      - {name: tmp, mountPath: /tmp}
      {{- end }}
      {{- if $claim }}
      - {name: backups, mountPath: /backups}
      {{- end }}
      {{- if $peer }}
      - {name: peer, mountPath: /etc/codis-peer}
      {{- end }}
      {{- include "codis.more" (list $own.extraVolumeMounts 6) }}
volumes:
  - name: config
    configMap: {name: {{ index . 1 }}}
  {{- if $key }}
  - name: auth
    secret: {secretName: {{ $root.Values.auth.existingSecret | default $root.Release.Name }},
      items: [{key: {{ $key }}, path: {{ $key }}}]{{ ternary $optional ", optional: true" (eq $key "auth") }}}
  {{- end }}
  {{- if has "zone" (slice . 3) }}
  - name: pod
    downwardAPI:
      items: [{path: zone, fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}]
  - name: zones
    configMap: {name: {{ $root.Release.Name }}-zones}
  {{- end }}
  {{- if $root.Values.tls.enabled }}
  - name: tls
    secret: {secretName: {{ include "codis.tlsSecret" $root }}{{ $optional }}}
  {{- end }}
  {{- if $isMeta }}
  - name: tmp
    emptyDir: {}
  {{- end }}
  {{- with $claim }}
  - name: backups
    persistentVolumeClaim: {claimName: {{ quote . }}}
  {{- end }}
  {{- with $peer }}
  - name: peer
    secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
  {{- end }}
  {{- include "codis.more" (list $own.extraVolumes 2) }}
{{- end }}

{{/* The settings with which members and proxies reach servers that use TLS. */}}
{{- define "codis.backendTls" -}}
backend_tls = true
backend_tls_ca = "/etc/codis-tls/ca.crt"
backend_tls_certificate = "/etc/codis-tls/tls.crt"
backend_tls_key = "/etc/codis-tls/tls.key"
backend_tls_name = "{{ .Release.Name }}-server"
{{- end }}
