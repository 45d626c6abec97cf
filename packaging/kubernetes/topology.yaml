# Rendered from packaging/helm/codis by scripts/render-manifests.sh.
---
# Gives the leader the groups, replicas and settings. The leader does the work, so the Job ends early.
apiVersion: batch/v1
kind: Job
metadata:
  name: codis-apply-7132f96d
spec:
  backoffLimit: 20
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels: {app.kubernetes.io/name: codis-apply}
    spec:
      restartPolicy: Never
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
          command:
            - sh
            - -c
            - |
              exec codis-admin --timeout=120 apply --file=- --confirm --detach <<END
              $PRODUCT
              END
          env:
            - name: CODIS_AUTH
              valueFrom:
                secretKeyRef: {name: codis, key: auth}
            - name: CODIS_META
              value: codis-meta-0.codis-meta:18080,codis-meta-1.codis-meta:18080,codis-meta-2.codis-meta:18080
            - name: PRODUCT
              value: |
                product = "codis-demo"
                groups = 2
                replicas = 1
                servers = [
                    { addr = "codis-group-1-0.codis-server:6379", group = 1 },
                    { addr = "codis-group-1-1.codis-server:6379", group = 1 },
                    { addr = "codis-group-2-0.codis-server:6379", group = 2 },
                    { addr = "codis-group-2-1.codis-server:6379", group = 2 },
                ]
                [server_settings]
                [settings]
                "maint_notifications" = false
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
