# The servers: two groups of a master and a replica each, once codis-admin has made them (docs/operating/install.md).
apiVersion: v1
kind: Service
metadata:
  name: codis-server
spec:
  clusterIP: None
  # A server that loads its data, or waits for its master, is looked after all the same.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: codis-server}
  ports:
    - {name: redis, port: 6379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: codis-server
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: codis-server}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: codis-server
spec:
  serviceName: codis-server
  replicas: 4
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: codis-server}
  template:
    metadata:
      labels: {app.kubernetes.io/name: codis-server}
    spec:
      # A master waits for its replicas before it ends, and writes its data.
      terminationGracePeriodSeconds: 120
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: codis-server}
      containers:
        - name: server
          image: docker.io/valkey/valkey:8.1
          # Snapshots, no append-only file: a replica that starts from one is known again, and follows by itself.
          command:
            - valkey-server
            - --requirepass $(CODIS_AUTH)
            - --masterauth $(CODIS_AUTH)
            # Below the container's limit: snapshots and buffers need memory, too.
            - --maxmemory 2gb
          workingDir: /data
          env:
            - name: CODIS_AUTH
              valueFrom: {secretKeyRef: {name: codis, key: auth}}
            # For valkey-cli in this container.
            - name: REDISCLI_AUTH
              value: $(CODIS_AUTH)
          ports:
            - {name: redis, containerPort: 6379}
          # An update goes on to the next server when this one has its data.
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                - valkey-cli info | grep -qE '^(role:master|master_link_status:up)' && valkey-cli ping | grep -q PONG
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: {cpu: "1", memory: 4Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
