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
  template:
    metadata:
      labels: { {{- include "codis.label" $name -}} }
    spec:
      restartPolicy: Never
      {{- include "codis.pod" (list . .Values.server 999) | nindent 6 }}
      containers:
        - name: passwords
          image: {{ .Values.server.image }}
          command:
            - sh
            - /etc/codis/set-passwords.sh
            {{- range $group := untilStep 1 (int (add1 .Values.groups)) 1 }}
            {{- range until (int (add1 $.Values.replicas)) }}
            - {{ $.Release.Name }}-group-{{ $group }}-{{ . }}.{{ $.Release.Name }}-server
            {{- end }}
            {{- end }}
          env: {{- include "codis.serverEnv" . | nindent 12 }}
          {{- include "codis.container" .Values.meta | nindent 10 }}
          {{- include "codis.volumes" (list . (print .Release.Name "-server") "/data") | nindent 6 }}
        - name: data
          emptyDir: {}
{{- end }}
