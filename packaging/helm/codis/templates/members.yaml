{{- $name := print .Release.Name "-meta" }}{{ $label := include "codis.label" $name -}}
{{- $old := dig "data" "meta.toml" "" (lookup "v1" "ConfigMap" .Release.Namespace $name) }}
{{- if and $old (ne (contains "/etc/codis-tls/" $old) (not (empty .Values.tls.enabled))) }}
  {{- fail "tls.enabled cannot change after the installation: keep it, or import the data into a new release" }}
{{- end }}
{{- $zones := lookup "v1" "ConfigMap" .Release.Namespace (print .Release.Name "-zones") }}
{{- $spread := dig "data" "meta.antiAffinity" "" $zones -}}
# The metadata group. Each member has its own volume.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  meta.toml: |
    product_name = {{ quote .Values.product }}
    admin_addr = {{ quote .Values.meta.adminAddr }}
    data_dir = "/var/lib/codis/meta"
    members = [
    {{- range splitList " " (include "codis.membersWithIds" .) }}
        {{ quote . }},
    {{- end }}
    ]
    {{- if .Values.tls.enabled }}
    tls_certificate = "/etc/codis-tls/tls.crt"
    tls_key = "/etc/codis-tls/tls.key"
    tls_ca = "/etc/codis-tls/ca.crt"
    {{- include "codis.backendTls" . | nindent 4 }}
    {{- end }}
    {{- if (.Values.standby | default dict).caSecret }}
    standby_tls_ca = "/etc/codis-peer/ca.crt"
    {{- end }}
    {{- with .Values.meta.config }}{{ nindent 4 . }}{{ end }}
---
# All pods read this. From Kubernetes 1.35 on, they have their zone as a label instead.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-zones
data:
  {{- (.Files.Glob "files/zone.sh").AsConfig | nindent 2 }}
  nodes: | {{- include "set lookUpZones=false if you may not list nodes" . | nindent 4 }}
  {{- with $spread }}
  # An earlier chart has recorded this default. These members may have their volumes on the same node.
  meta.antiAffinity: {{ . }}
  {{- end }}
---
{{ include "codis.headless" (list $name "meta" 18080) }}
---
{{ include "codis.budget" $name }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  annotations: { {{- include "codis.claimed" (list . $name "meta") -}} }
spec:
  serviceName: {{ $name }}
  replicas: {{ len .Values.meta.ids }}
  # The first start needs all members at once.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { {{- $label -}} }
  template:
    metadata:
      labels: { {{- $label -}} }
      {{- $passwords := list "product" "productAlso" "viewer" "standby" }}
      annotations: { {{- include "codis.checksums" (concat (list . .Values.meta.config) $passwords) -}} }
    spec:
      terminationGracePeriodSeconds: 30
      {{- include "codis.pod" (list . .Values.meta 10001) | nindent 6 }}
      {{- $isApart := eq (coalesce .Values.meta.antiAffinity $spread .Values.server.antiAffinity) "required" }}
      {{- include "codis.spread" (list $name (ternary "DoNotSchedule" "ScheduleAnyway" $isApart)) | nindent 6 }}
      containers:
        - name: member
          image: {{ .Values.image }}
          command:
            - sh
            - -c
            - |
              exec codis-meta --config=/etc/codis/meta.toml --host-admin="$POD_NAME.{{ $name }}:18080" \
                  --machine="$NODE" --zone="`sh /etc/codis-zones/zone.sh`"
          env:
            {{- include "codis.nodeEnv" . | nindent 12 }}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- include "codis.password" (list . "CODIS_PRODUCT_AUTH" "auth") | nindent 12 }}
            {{- include "codis.password" (list . "CODIS_PRODUCT_AUTH_ALSO" "auth-also") | nindent 12 }}
            {{- include "codis.password" (list . "CODIS_VIEWER_AUTH" "viewer-auth") | nindent 12 }}
            {{- include "codis.password" (list . "CODIS_STANDBY_AUTH" "standby-auth") | nindent 12 }}
            # For codis-admin in this container.
            {{- include "codis.adminEnv" . | nindent 12 }}
            {{- include "codis.storeEnv" (list . 12) }}
          ports:
            - {name: meta, containerPort: 18080}
          # No liveness probe: a member that takes no part says why, and a restart does not help it.
          readinessProbe:
            httpGet: {path: /healthz, port: meta, scheme: {{ ternary "HTTPS" "HTTP" .Values.tls.enabled }}}
            periodSeconds: 5
          {{- include "codis.container" .Values.meta | nindent 10 }}
          {{- include "codis.volumes" (list . $name "/var/lib/codis" "zone" "meta") | nindent 6 }}
  {{- include "codis.claim" .Values.meta | nindent 2 }}
