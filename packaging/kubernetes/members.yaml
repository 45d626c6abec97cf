# Rendered from packaging/helm/codis by scripts/render-manifests.sh.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: codis-meta
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: codis-meta}
---
# The metadata group. Each member has its own volume.
apiVersion: v1
kind: ConfigMap
metadata:
  name: codis-meta
data:
  meta.toml: |
    product_name = "codis-demo"
    admin_addr = "[::]:18080"
    data_dir = "/var/lib/codis/meta"
    members = [
        "1@codis-meta-0.codis-meta:18080",
        "2@codis-meta-1.codis-meta:18080",
        "3@codis-meta-2.codis-meta:18080",
    ]
---
# All pods read this. From Kubernetes 1.35 on, they have their zone as a label instead.
apiVersion: v1
kind: ConfigMap
metadata:
  name: codis-zones
data:
  zone.sh: |
    #!/bin/sh
    # Prints the zone of this pod, or nothing if it is unknown.
    set -eu
  
    if [ -s /etc/codis-pod/zone ]; then
        cat /etc/codis-pod/zone
    else
        sed -n "s/^$NODE //p" /etc/codis-zones/nodes
    fi
  nodes: |
    # node zone
---
apiVersion: v1
kind: Service
metadata:
  name: codis-meta
  labels: {app.kubernetes.io/name: codis-meta}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: codis-meta}
  ports:
    - {name: meta, port: 18080}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: codis-meta
  annotations: {codis/volume: "1Gi"}
spec:
  serviceName: codis-meta
  replicas: 3
  # The first start needs all members at once.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: codis-meta}
  template:
    metadata:
      labels: {app.kubernetes.io/name: codis-meta}
      annotations: {checksum/config: "e3b0c44298fc1c14"}
    spec:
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
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app.kubernetes.io/name: codis-meta}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: codis-meta}
      containers:
        - name: member
          image: codis
          command:
            - sh
            - -c
            - |
              exec codis-meta --config=/etc/codis/meta.toml --host-admin="$POD_NAME.codis-meta:18080" \
                  --machine="$NODE" --zone="`sh /etc/codis-zones/zone.sh`"
          env:
            - name: NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: CODIS_PRODUCT_AUTH
              valueFrom:
                secretKeyRef: {name: codis, key: auth}
            - name: CODIS_PRODUCT_AUTH_ALSO
              valueFrom:
                secretKeyRef: {name: codis, key: auth-also, optional: true}
            - name: CODIS_VIEWER_AUTH
              valueFrom:
                secretKeyRef: {name: codis, key: viewer-auth, optional: true}
            - name: CODIS_STANDBY_AUTH
              valueFrom:
                secretKeyRef: {name: codis, key: standby-auth, optional: true}
            # For codis-admin in this container.
            - name: CODIS_AUTH
              valueFrom:
                secretKeyRef: {name: codis, key: auth}
            - name: CODIS_META
              value: codis-meta-0.codis-meta:18080,codis-meta-1.codis-meta:18080,codis-meta-2.codis-meta:18080
          ports:
            - {name: meta, containerPort: 18080}
          # No liveness probe: a member that takes no part says why, and a restart does not help it.
          readinessProbe:
            httpGet: {path: /healthz, port: meta, scheme: HTTP}
            periodSeconds: 5
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/codis}
            - {name: config, mountPath: /etc/codis}
            - {name: pod, mountPath: /etc/codis-pod}
            - {name: zones, mountPath: /etc/codis-zones}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: codis-meta}
        - name: pod
          downwardAPI:
            items: [{path: zone, fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}]
        - name: zones
          configMap: {name: codis-zones}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
