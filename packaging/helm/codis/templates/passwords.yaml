{{- $auth := .Values.auth }}{{ $name := print .Release.Name "-passwords" }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace .Release.Name).data | default dict }}
{{- if or $auth.product $auth.productAlso $auth.revision (get $old "auth-also") -}}
# Changes the passwords of running servers, because the restart of a master would fail the writes in flight.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  {{- $root := dict "Values" .Values "Release" .Release "Files" .Files "IsHook" true }}
  template: {{- include "codis.applyPod" (list $root "passwords") | nindent 4 }}
{{- end }}
