# The proxies. Applications connect to codis:19000, without a password: see docs/operating/install.md.
apiVersion: v1
kind: Service
metadata:
  name: codis
spec:
  selector: {app.kubernetes.io/name: codis-proxy}
  ports:
    - {name: redis, port: 19000}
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
    spec:
      # The pause before the end, and shutdown_timeout.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # It forbids io_uring, so that the proxy uses epoll. docs/operating/install.md has the other way.
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: codis-proxy}
      containers:
        - name: proxy
          image: codis
          command:
            - codis-proxy
            # One shard per core; without it, as many as the node has cores.
            - --ncpu=2
            - --meta=codis-meta-0.codis-meta:18080,codis-meta-1.codis-meta:18080,codis-meta-2.codis-meta:18080
            - --host-proxy=$(POD_IP):19000
            - --host-admin=$(POD_IP):11080
            - --product_auth=$(CODIS_AUTH)
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: CODIS_AUTH
              valueFrom: {secretKeyRef: {name: codis, key: auth}}
          ports:
            - {name: redis, containerPort: 19000}
            - {name: admin, containerPort: 11080}
          # No liveness probe: a proxy that cannot go on ends by itself, and a restart would cut all its clients.
          readinessProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 5
          lifecycle:
            # New clients are sent elsewhere meanwhile; then the proxy answers what is in flight, and ends.
            preStop:
              exec: {command: [sleep, "10"]}
          resources:
            requests: {cpu: "2", memory: 512Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/codis}
      volumes:
        - name: data
          emptyDir: {}
