{{- if (.Values.backup | default dict).restorePod }}
{{- $name := print .Release.Name "-restore" }}{{ $label := include "codis.label" $name -}}
# A pod in which operators run `codis-admin backup restore`. That needs a server program to replay the writes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
spec:
  replicas: 1
  selector:
    matchLabels: { {{- $label -}} }
  template:
    metadata:
      labels: { {{- $label -}} }
      annotations: { {{- include "codis.checksums" (list . "" "product" "session") -}} }
    spec:
      terminationGracePeriodSeconds: 1
      {{- include "codis.pod" (list . .Values.meta 10001) | nindent 6 }}
      initContainers:
        - name: copy
          image: {{ .Values.image }}
          command: [sh, -c, 'cp "`command -v codis-admin`" /etc/ssl/certs/ca-certificates.crt /usr/local/sbin']
          {{- include "codis.container" .Values.meta | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /usr/local/sbin}
      containers:
        - name: restore
          image: {{ .Values.server.image }}
          command: [sleep, infinity]
          workingDir: /tmp
          env:
            - {name: SSL_CERT_FILE, value: /usr/local/sbin/ca-certificates.crt}
            {{- include "codis.adminEnv" . | nindent 12 }}
            {{- include "codis.storeEnv" (list . 12) }}
          {{- include "codis.container" .Values.server | nindent 10 }}
          {{- include "codis.volumes" (list . (print .Release.Name "-meta") "/usr/local/sbin" "session" "meta") | nindent 6 }}
        - name: data
          emptyDir: {}
{{- end }}
