{{- $root := dict "Values" .Values "Release" .Release "Files" .Files "IsHook" true -}}
# Refuses an upgrade or a rollback that would lose data. Then takes the servers and members that it removes out of the
# product, before Helm deletes their pods.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-drain
  annotations: {{- include "codis.before" 2 | nindent 4 }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # A late retry could undo a later upgrade. If this fails, Helm changes nothing.
  backoffLimit: 0
  template: {{- include "codis.applyPod" (list $root "before") | nindent 4 }}
