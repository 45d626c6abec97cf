# Rendered from packaging/helm/codis by scripts/render-manifests.sh.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: codis-proxy
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: codis-proxy}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: codis-proxy
data:
  proxy.toml: |
    product_name = "codis-demo"
    meta_addr = "codis-meta-0.codis-meta:18080,codis-meta-1.codis-meta:18080,codis-meta-2.codis-meta:18080"
    proto_type = "tcp"
    admin_addr = ":11080"
    proxy_addr = ":19000"
---
# The proxies. Applications connect to codis:19000.
apiVersion: v1
kind: Service
metadata:
  name: codis
spec:
  type: ClusterIP
  selector: {app.kubernetes.io/name: codis-proxy}
  ports:
    - {name: redis, port: 19000}
---
apiVersion: v1
kind: Service
metadata:
  name: codis-proxy
  labels: {app.kubernetes.io/name: codis-proxy}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: codis-proxy}
  ports:
    - {name: admin, port: 11080}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: codis-proxy
spec:
  replicas: 2
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app.kubernetes.io/name: codis-proxy}
  template:
    metadata:
      labels: {app.kubernetes.io/name: codis-proxy}
      annotations: {checksum/config: "e3b0c44298fc1c14"}
    spec:
      # The pause before the stop, and shutdown_timeout.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {"type":"RuntimeDefault"}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: codis-proxy}
          # The pods that a rollout replaces do not count.
          matchLabelKeys: [pod-template-hash]
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: codis-proxy}
          # The pods that a rollout replaces do not count.
          matchLabelKeys: [pod-template-hash]
      containers:
        - name: proxy
          image: codis
          command:
            - sh
            - -c
            - |
              case $POD_IP in *:*) host="[$POD_IP]" ;; *) host=$POD_IP ;; esac
              exec codis-proxy --config=/etc/codis/proxy.toml --ncpu=2 \
                  --host-proxy="$host:19000" --host-admin="$host:11080" \
                  --machine="$NODE" --zone="`sh /etc/codis-zones/zone.sh`"
          workingDir: /var/lib/codis
          env:
            - name: NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: CODIS_PRODUCT_AUTH
              valueFrom:
                secretKeyRef: {name: codis, key: auth}
            - name: CODIS_SESSION_AUTH
              valueFrom:
                secretKeyRef: {name: codis, key: session-auth, optional: true}
          ports:
            - {name: redis, containerPort: 19000}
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
              exec: {command: [sleep, "10"]}
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "2"
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/codis}
            - {name: config, mountPath: /etc/codis}
            - {name: pod, mountPath: /etc/codis-pod}
            - {name: zones, mountPath: /etc/codis-zones}
      volumes:
        - name: config
          configMap: {name: codis-proxy}
        - name: pod
          downwardAPI:
            items: [{path: zone, fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}]
        - name: zones
          configMap: {name: codis-zones}
        - name: data
          emptyDir: {}
