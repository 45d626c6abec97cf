{{- $pod := include "codis.applyPod" (list . "--detach") -}}
# Gives the leader the groups, replicas and settings. The leader does the work, so the Job ends early.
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
  ttlSecondsAfterFinished: 3600
  template: {{- $pod | nindent 4 }}
