# Moves the slots off the servers that an upgrade or a rollback removes, before Helm deletes their pods.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-drain
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # A late retry could undo a later upgrade. If this fails, Helm changes nothing.
  backoffLimit: 0
  template: {{- include "codis.applyPod" (list . "--shrink-only") | nindent 4 }}
