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
{{- with $values.serviceAccountName }}
serviceAccountName: {{ quote . }}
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

{{/* More items for a list of YAML, each on a new line. Takes a list of the values, and the indentation. */}}
{{- define "codis.more" -}}
{{- with first . }}{{ toYaml . | nindent (last $) }}{{ end }}
{{- end }}

{{/* The variable with the name of the pod's node. */}}
{{- define "codis.nodeEnv" -}}
- name: NODE
  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
{{- end }}

{{/*
Spreads the pods of a name over the nodes and zones. Takes the name, and what a pod does if that is impossible for the
nodes. A drained node still counts, so with DoNotSchedule its pod waits for it instead of joining another one for good.
*/}}
{{- define "codis.spread" -}}
topologySpreadConstraints:
  {{- range $key, $otherwise := dict "kubernetes.io/hostname" (last .) "topology.kubernetes.io/zone" "ScheduleAnyway" }}
  - maxSkew: 1
    topologyKey: {{ $key }}
    whenUnsatisfiable: {{ $otherwise }}
    labelSelector:
      matchLabels: { {{- include "codis.label" (first $) -}} }
    {{- if hasSuffix "-proxy" (first $) }}
    # The pods that a rollout replaces do not count.
    matchLabelKeys: [pod-template-hash]
    {{- end }}
  {{- end }}
{{- end }}

{{/* The annotations of a hook that runs before an upgrade and a rollback. Takes its weight. */}}
{{- define "codis.before" -}}
helm.sh/hook: pre-upgrade,pre-rollback
helm.sh/hook-weight: {{ quote . }}
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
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

{{/*
The annotations of a StatefulSet. Takes the root, its name and the name of a section of the values. Kubernetes refuses
another volume only after Helm has changed other objects, so this does it first.
*/}}
{{- define "codis.claimed" -}}
{{- $root := first . }}{{ $values := get $root.Values (last .) }}
{{- $claim := trim (print $values.storage " " $values.storageClass) }}
{{- $old := lookup "apps/v1" "StatefulSet" $root.Release.Namespace (index . 1) }}
{{- $had := dig "metadata" "annotations" "codis/volume" $claim $old }}
{{- if ne $had $claim }}
  {{- $advice := "keep it, or resize its claims and run `kubectl delete statefulset --cascade=orphan` first" }}
  {{- fail (printf "%s.storage and storageClass of %s are %q: %s" (last .) (index . 1) $had $advice) }}
{{- end -}}
codis/volume: {{ quote $claim }}
{{- end }}

{{/*
The nodes and their zones. Helm shows this name if the lookup fails. A template can neither catch that failure nor ask
for its permissions, so the default is to list the nodes only where that has worked before.
*/}}
{{- define "set lookUpZones=false if you may not list nodes" -}}
{{- $old := dig "data" "nodes" "" (lookup "v1" "ConfigMap" .Release.Namespace (print .Release.Name "-zones")) }}
{{- $isWanted := ternary .Values.lookUpZones (contains "\n" (trim $old)) (hasKey .Values "lookUpZones") -}}
# node zone
{{- if and $isWanted (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version) }}
{{- range (lookup "v1" "Node" "" "").items }}
{{ trim (print .metadata.name " " (dig "labels" "topology.kubernetes.io/zone" "" .metadata)) }}
{{- end }}
{{- end }}
{{- end }}

{{/* A quantity of Kubernetes, such as 1.5Gi, in bytes; 0 for an unusual unit. */}}
{{- define "codis.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- mulf (trimSuffix $unit (toString .)) (get $units $unit | default 0) | int64 }}
{{- end }}
