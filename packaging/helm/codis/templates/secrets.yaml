{{- /* What was generated once is read back from the cluster, so that an upgrade keeps it. */ -}}
{{- $name := .Release.Name }}
{{- range compact (list .Values.auth.existingSecret .Values.tls.existingSecret) }}
  {{- $notes := dig "metadata" "annotations" dict (lookup "v1" "Secret" $.Release.Namespace .) }}
  {{- $isGenerated := and (has . (list $name (print $name "-tls"))) (eq (get $notes "meta.helm.sh/release-name") $name) }}
  {{- if and $isGenerated (not (hasKey $notes "helm.sh/resource-policy")) }}
    {{- $advice := printf "run `kubectl annotate secret %s helm.sh/resource-policy=keep` first" . }}
    {{- fail (printf "Helm would delete the Secret %s, which it has created: %s" . $advice) }}
  {{- end }}
{{- end }}
{{- if not .Values.auth.existingSecret }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- $new := b64enc .Values.auth.product }}{{ $also := .Values.auth.productAlso | default "" | b64enc }}
{{- /* Old and new pods run together during a rollout, so each must accept the password of the other. */}}
{{- if and $new $old.auth (ne $new (get $old "auth")) }}
  {{- if ne $new (get $old "auth-also") }}
    {{- fail "the running pods do not accept the new auth.product: upgrade with it as auth.productAlso first" }}
  {{- else if ne $also $old.auth }}
    {{- fail "the running pods still use the old password: set auth.productAlso to it in this upgrade" }}
  {{- end }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
data:
  auth: {{ include "codis.productPassword" . | b64enc | quote }}
  {{- $session := b64enc .Values.auth.session | default (get $old "session-auth") }}
  session-auth: {{ $session | default (randAlphaNum 32 | b64enc) | quote }}
  {{- with $also }}
  auth-also: {{ quote . }}
  {{- end }}
  {{- with .Values.auth.standby }}
  standby-auth: {{ b64enc . | quote }}
  {{- end }}
  {{- with .Values.auth.viewer }}
  viewer-auth: {{ b64enc . | quote }}
  {{- end }}
{{- end }}
{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace (include "codis.tlsSecret" .)).data }}
{{- if not $data }}
  {{- $service := print $name "." .Release.Namespace }}
  {{- $hosts := list $name $service (print $service ".svc") (print $service ".svc.cluster.local") }}
  {{- $hosts = append $hosts (print $name "-server") }}
  {{- /* There are names for members that are added later. */}}
  {{- range until 9 }}{{ $hosts = append $hosts (printf "%s-meta-%d.%s-meta" $name . $name) }}{{ end }}
  {{- $ca := genCA (print $name " CA") 3650 }}
  {{- $own := genSignedCert $name nil $hosts 3650 $ca }}
  {{- $data = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $own.Cert) "tls.key" (b64enc $own.Key) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "codis.tlsSecret" . }}
type: kubernetes.io/tls
data: {{- toYaml $data | nindent 2 }}
{{- end }}
