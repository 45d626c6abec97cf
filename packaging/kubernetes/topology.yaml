# Rendered from packaging/helm/codis by scripts/render-manifests.sh.
---
# Its pod is ready while the product is as the values say. It changes nothing: `helm --wait` waits for it.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: codis-ready
spec:
  replicas: 1
  # The pod with the former values must not count.
  strategy: {type: Recreate}
  # Slots can move for hours.
  progressDeadlineSeconds: 86400
  selector:
    matchLabels: {app.kubernetes.io/name: codis-ready}
  template:
    metadata:
      labels: {app.kubernetes.io/name: codis-ready}
      annotations: {checksum/config: "e3b0c44298fc1c14"}
    spec:
      terminationGracePeriodSeconds: 1
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {"type":"RuntimeDefault"}
      containers:
        - name: ready
          image: codis
          command: [sleep, infinity]
          readinessProbe:
            exec:
              command: [codis-admin, --timeout=8, helm, ready]
            periodSeconds: 5
            timeoutSeconds: 10
            failureThreshold: 1
          env:
            - name: CODIS_AUTH
              valueFrom:
                secretKeyRef: {name: codis, key: auth}
            - name: CODIS_META
              value: codis-meta-0.codis-meta:18080,codis-meta-1.codis-meta:18080,codis-meta-2.codis-meta:18080
            - name: CODIS_RELEASE
              value: |
                {
                  "advertise": [],
                  "allowDowntime": false,
                  "allowEviction": false,
                  "allowExpiry": false,
                  "allowModuleLoss": false,
                  "allowSeparation": false,
                  "firstServer": "codis-group-1-0.codis-server:6379",
                  "groups": 2,
                  "members": [
                    {
                      "addr": "codis-meta-0.codis-meta:18080",
                      "id": 1
                    },
                    {
                      "addr": "codis-meta-1.codis-meta:18080",
                      "id": 2
                    },
                    {
                      "addr": "codis-meta-2.codis-meta:18080",
                      "id": 3
                    }
                  ],
                  "memoryLimit": 4294967296,
                  "passwordChecksum": "",
                  "podTemplate": "cdaec4dd332c930d",
                  "primary": [],
                  "product": "product = \"codis-demo\"\ngroups = 2\nreplicas = 1\nservers = [\n    { addr = \"codis-group-1-0.codis-server:6379\", group = 1 },\n    { addr = \"codis-group-1-1.codis-server:6379\", group = 1 },\n    { addr = \"codis-group-2-0.codis-server:6379\", group = 2 },\n    { addr = \"codis-group-2-1.codis-server:6379\", group = 2 },\n]\n[server_settings]\n[settings]\n\"maint_notifications\" = false\n",
                  "renames": "",
                  "replicas": 1,
                  "schedule": [],
                  "tlsName": "",
                  "trialServer": "codis-trial-0.codis-trial:6379",
                  "userPasswords": {},
                  "writeAcks": 0
                }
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
---
# Gives the leader what the values add. The leader does the work, so the Job ends early.
apiVersion: batch/v1
kind: Job
metadata:
  name: codis-apply-adaa4eda
spec:
  backoffLimit: 20
  template:
    metadata:
      labels: {app.kubernetes.io/name: codis-apply}
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {"type":"RuntimeDefault"}
      containers:
        - name: apply
          image: codis
          command: [codis-admin, --timeout=120, helm, after]
          env:
            - name: CODIS_AUTH
              valueFrom:
                secretKeyRef: {name: codis, key: auth}
            - name: CODIS_META
              value: codis-meta-0.codis-meta:18080,codis-meta-1.codis-meta:18080,codis-meta-2.codis-meta:18080
            - name: CODIS_RELEASE
              value: |
                {
                  "advertise": [],
                  "allowDowntime": false,
                  "allowEviction": false,
                  "allowExpiry": false,
                  "allowModuleLoss": false,
                  "allowSeparation": false,
                  "firstServer": "codis-group-1-0.codis-server:6379",
                  "groups": 2,
                  "members": [
                    {
                      "addr": "codis-meta-0.codis-meta:18080",
                      "id": 1
                    },
                    {
                      "addr": "codis-meta-1.codis-meta:18080",
                      "id": 2
                    },
                    {
                      "addr": "codis-meta-2.codis-meta:18080",
                      "id": 3
                    }
                  ],
                  "memoryLimit": 4294967296,
                  "passwordChecksum": "",
                  "podTemplate": "cdaec4dd332c930d",
                  "primary": [],
                  "product": "product = \"codis-demo\"\ngroups = 2\nreplicas = 1\nservers = [\n    { addr = \"codis-group-1-0.codis-server:6379\", group = 1 },\n    { addr = \"codis-group-1-1.codis-server:6379\", group = 1 },\n    { addr = \"codis-group-2-0.codis-server:6379\", group = 2 },\n    { addr = \"codis-group-2-1.codis-server:6379\", group = 2 },\n]\n[server_settings]\n[settings]\n\"maint_notifications\" = false\n",
                  "renames": "",
                  "replicas": 1,
                  "schedule": [],
                  "tlsName": "",
                  "trialServer": "codis-trial-0.codis-trial:6379",
                  "userPasswords": {},
                  "writeAcks": 0
                }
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
