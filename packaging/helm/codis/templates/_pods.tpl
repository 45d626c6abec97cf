{{/* The label of a kind of pod. Takes its name, such as codis-meta. */}}
{{- define "codis.label" -}}
app.kubernetes.io/name: {{ . }}
{{- end }}

{{/* The fields that all pods have. Takes the root, a section of the values, and the id of the user. */}}
{{- define "codis.pod" -}}
{{- $root := index . 0 }}{{ $values := index . 1 }}{{ $user := index . 2 -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: {{ $user }}
  runAsGroup: {{ $user }}
  fsGroup: {{ $user }}
  seccompProfile: {{ $values.seccompProfile | default (dict "type" "RuntimeDefault") | toJson }}
{{- with $root.Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with $values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with $values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The fields that all containers have. Takes a section of the values. */}}
{{- define "codis.container" -}}
resources: {{- toYaml .resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Spreads the pods of this name over the nodes. */}}
{{- define "codis.spread" -}}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: { {{- include "codis.label" . -}} }
{{- end }}

{{/* Allows one eviction at a time among the pods of this name. */}}
{{- define "codis.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { {{- include "codis.label" . -}} }
{{- end }}

{{/* A Service with a DNS name for each pod, even if it is not ready. Takes a name, a port name and a port. */}}
{{- define "codis.headless" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ first . }}
  labels: { {{- include "codis.label" (first .) -}} }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { {{- include "codis.label" (first .) -}} }
  ports:
    - {name: {{ index . 1 }}, port: {{ index . 2 }}}
{{- end }}

{{/* The volume `data` of a StatefulSet. Takes a section of the values. */}}
{{- define "codis.claim" -}}
volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .storageClass }}
      storageClassName: {{ quote . }}
      {{- end }}
      resources:
        requests: {storage: {{ .storage }}}
{{- end }}
