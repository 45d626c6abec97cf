{{- if .Values.monitoring.serviceMonitor }}
{{- range $kind, $port := dict "meta" "meta" "proxy" "admin" }}
{{- $name := print $.Release.Name "-" $kind }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson $.Values.monitoring.labels }}
spec:
  selector:
    matchLabels: { {{- include "codis.label" $name -}} }
  endpoints:
    - port: {{ $port }}
      interval: 15s
      {{- if and $.Values.tls.enabled (eq $kind "meta") }}
      scheme: https
      tlsConfig:
        serverName: {{ $name }}-0.{{ $name }}
        ca:
          secret: {name: {{ include "codis.tlsSecret" $ }}, key: ca.crt}
      {{- end }}
      relabelings:
        # The alerts use these names of jobs.
        - {targetLabel: job, replacement: codis-{{ $kind }}}
        - {targetLabel: product, replacement: {{ quote $.Values.product }}}
{{- end }}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec: {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
