{{- $name := print .Release.Name "-proxy" }}{{ $label := include "codis.label" $name -}}
{{- $port := ternary 19443 19000 .Values.tls.enabled -}}
# The proxies. Applications connect to {{ .Release.Name }}:{{ $port }}.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  type: {{ .Values.proxy.serviceType }}
  selector: { {{- $label -}} }
  ports:
    - {name: redis, port: {{ $port }}}
---
{{ include "codis.headless" (list $name "admin" 11080) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  proxy.toml: |
    product_name = {{ quote .Values.product }}
    meta_addr = {{ include "codis.members" . | quote }}
    proto_type = "tcp"
    admin_addr = ":11080"
    {{- if .Values.tls.enabled }}
    proxy_addr = "127.0.0.1:19000"
    proxy_tls_addr = ":19443"
    proxy_tls_certificate = "/etc/codis-tls/tls.crt"
    proxy_tls_key = "/etc/codis-tls/tls.key"
    meta_tls_ca = "/etc/codis-tls/ca.crt"
    {{- include "codis.backendTls" . | nindent 4 }}
    {{- else }}
    proxy_addr = ":19000"
    {{- end }}
    {{- with .Values.proxy.config }}{{ nindent 4 . }}{{ end }}
---
{{ include "codis.budget" $name }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
spec:
  replicas: {{ int .Values.proxy.count }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: { {{- $label -}} }
  template:
    metadata:
      labels: { {{- $label -}} }
      annotations: { {{- include "codis.checksums" (list . .Values.proxy.config "product" "session") -}} }
    spec:
      # The pause before the stop, and shutdown_timeout.
      terminationGracePeriodSeconds: {{ add .Values.proxy.drainSeconds 20 }}
      {{- include "codis.pod" (list . .Values.proxy 10001) | nindent 6 }}
      {{- include "codis.spread" (list $name "ScheduleAnyway") | nindent 6 }}
      containers:
        - name: proxy
          image: {{ .Values.image }}
          command:
            - sh
            - -c
            - |
              case $POD_IP in *:*) host="[$POD_IP]" ;; *) host=$POD_IP ;; esac
              exec codis-proxy --config=/etc/codis/proxy.toml --ncpu={{ int .Values.proxy.shards }} \
                  --host-proxy="$host:19000" --host-admin="$host:11080" \
                  --machine="$NODE" --zone="`sh /etc/codis-zones/zone.sh`"
          workingDir: /var/lib/codis
          env:
            {{- include "codis.nodeEnv" . | nindent 12 }}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            {{- include "codis.password" (list . "CODIS_PRODUCT_AUTH" "auth") | nindent 12 }}
            {{- include "codis.password" (list . "CODIS_SESSION_AUTH" "session-auth") | nindent 12 }}
            {{- include "codis.more" (list .Values.proxy.extraEnv 12) }}
          ports:
            - {name: redis, containerPort: {{ $port }}}
            - {name: admin, containerPort: 11080}
          # No liveness probe: a proxy that cannot continue exits, and a restart would cut all its clients.
          readinessProbe:
            # Not /healthz: that can fail at all proxies while they serve, and a Service would then have none.
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            # New clients go to other proxies meanwhile. Then the proxy answers the requests in flight, and exits.
            preStop:
              exec: {command: [sleep, "{{ int .Values.proxy.drainSeconds }}"]}
          {{- include "codis.container" .Values.proxy | nindent 10 }}
          {{- include "codis.volumes" (list . $name "/var/lib/codis" "zone" "proxy") | nindent 6 }}
        - name: data
          emptyDir: {}
