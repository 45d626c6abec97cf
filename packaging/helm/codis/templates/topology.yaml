{{- $pod := include "codis.applyPod" (list . "after") -}}
# Gives the leader what the values add. The leader does the work, so the Job ends early.
{{- /*
This is no hook: servers and proxies become ready only after it, and `helm --wait` runs hooks only after they are ready.
If it waited for the leader, a retry could undo the drain of a later upgrade. A Job cannot change, so its name does.
*/}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-apply-{{ print .Release.Revision $pod | sha256sum | trunc 8 }}
spec:
  backoffLimit: 20
  template: {{- $pod | nindent 4 }}
{{- define "codis.readyCommand" -}}
command: [sleep, infinity]
readinessProbe:
  exec:
    command: [codis-admin, --timeout=8, helm, ready]
  periodSeconds: 5
  timeoutSeconds: 10
  failureThreshold: 1
{{- end }}
{{- $label := include "codis.label" (print .Release.Name "-ready") }}
---
# Its pod is ready while the product is as the values say. It changes nothing: `helm --wait` waits for it.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-ready
spec:
  replicas: 1
  # The pod with the former values must not count.
  strategy: {type: Recreate}
  # Slots can move for hours.
  progressDeadlineSeconds: 86400
  selector:
    matchLabels: { {{- $label -}} }
  template:
    metadata:
      labels: { {{- $label -}} }
      {{- /* The Secret of a user may have changed. */}}
      {{- $revision := ternary (toString .Release.Revision) "" (not (empty .Values.users)) }}
      annotations: { {{- include "codis.checksums" (list . $revision "product") -}} }
    spec: {{- include "codis.adminPod" (list . "ready" (include "codis.readyCommand" .)) | nindent 6 }}
