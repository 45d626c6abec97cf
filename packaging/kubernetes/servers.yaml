# Rendered from packaging/helm/codis by scripts/render-manifests.sh.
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
# The servers, in one StatefulSet per group.
apiVersion: v1
kind: ConfigMap
metadata:
  name: codis-server
data:
  server.conf: |
    maxmemory 2gb
  server-ready.sh: |
    #!/bin/sh
    # The readiness probe of a server. A rollout stops the group's next server when this succeeds.
    set -eu
  
    # The variable has the password with which the server started. Kubernetes keeps the file up to date.
    REDISCLI_AUTH=$(cat /etc/codis-auth/auth)
    export REDISCLI_AUTH
  
    # shellcheck disable=SC2086 # several options
    ask() { "$SERVER_PROGRAM-cli" ${CLI_OPTIONS:-} "$@" | tr -d '\r'; }
    field() { echo "$2" | sed -n "s/^$1://p"; }
    fail() {
        echo "$1"
        exit 1
    }
  
    [ "$(ask ping)" = PONG ] || fail "the server does not answer, or is loading its data"
    own=$(ask info replication)
    if [ "$(field role "$own")" = master ]; then
        # Every server starts as a master. The leader creates this user on the one that it admits.
        ask acl users | grep -qx codis-replica || fail "the leader has not given this server a role yet"
        exit 0
    fi
  
    [ "$(field master_link_status "$own")" = up ] || fail "the replica has no link to its master"
    master=$(ask -h "$(field master_host "$own")" info replication)
    written=$(field master_repl_offset "$master")
    [ -n "$written" ] || fail "the master does not answer"
    for pause in 0 0.1 0.9; do
        sleep $pause
        [ "$(field slave_repl_offset "$(ask info replication)")" -ge "$written" ] && exit 0
    done
    fail "the replica lags by more than a second"
  set-passwords.sh: |
    #!/bin/sh
    # Makes running servers accept exactly the passwords of the Secret: set-passwords.sh HOST...
    # Commands go through standard input, because a command line is public.
    set -eu
  
    # shellcheck disable=SC2086 # several options
    ask() { timeout 5 "$SERVER_PROGRAM-cli" ${CLI_OPTIONS:-} -h "$host" "$@"; }
    hashed() { printf %s "$1" | sha256sum | cut -d ' ' -f 1; }
  
    set_passwords() {
        hashes="#$(hashed "$REDISCLI_AUTH")"
        if [ -n "${AUTH_ALSO:-}" ]; then
            hashes="$hashes #$(hashed "$AUTH_ALSO")"
        else
            [ "$(ask ping)" = PONG ] || return 1
            user=$(ask acl getuser default) || return 1
            # No change is under way.
            [ "$(echo "$user" | grep -cE '^[0-9a-f]{64}$')" -gt 1 ] || return 0
            # Only now, because it removes all other passwords. Until now, either value was valid.
            [ "$(printf %s "$REDISCLI_AUTH" | ask -x config set requirepass)" = OK ] || return 1
        fi
        [ "$(echo "acl setuser default resetpass $hashes" | ask)" = OK ]
    }
  
    for host in "$@"; do
        # It may be restarting.
        deadline=$(($(date +%s) + 120))
        until set_passwords; do
            if [ "$(date +%s)" -ge "$deadline" ]; then
                echo "cannot set the passwords of $host: check its pod, and repeat this upgrade" >&2
                exit 1
            fi
            sleep 1
        done
        echo "$host has the passwords of the Secret"
    done
  start-server.sh: |
    #!/bin/sh
    # Starts a server. Its password goes through standard input, because a command line is public.
    set -eu
  
    # As \xNN, any character can be in the password.
    password=$(printf %s "$REDISCLI_AUTH" | od -An -v -tx1 | tr -d '\n' | sed 's/ /\\x/g')
  
    # requirepass takes only one password. A line `user default` overrides it, and takes several.
    both=
    if [ -n "${AUTH_ALSO:-}" ]; then
        hashed() { printf %s "$1" | sha256sum | cut -d ' ' -f 1; }
        both="user default on #$(hashed "$REDISCLI_AUTH") #$(hashed "$AUTH_ALSO") ~* &* +@all"
    fi
  
    # By its announced name, the leader tells a restarted server from one that has got its address.
    exec "$SERVER_PROGRAM-server" - <<END
    replica-announce-ip "${SERVER_NAME:-}"
    include /etc/codis/server.conf
    requirepass "$password"
    masterauth "$password"
    $both
    END
---
apiVersion: v1
kind: Service
metadata:
  name: codis-server
  labels: {app.kubernetes.io/name: codis-server}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: codis-server}
  ports:
    - {name: redis, port: 6379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: codis-group-1
spec:
  serviceName: codis-server
  replicas: 2
  podManagementPolicy: Parallel
  # Time for the leader to see that a replica can take over, before its master stops.
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/name: codis-server, codis/group: "1"}
  template:
    metadata:
      labels: {app.kubernetes.io/name: codis-server, codis/group: "1"}
      annotations: {checksum/config: "17943557a1f2390d"}
    spec:
      # A master waits for its replicas before it exits, and saves its data.
      terminationGracePeriodSeconds: 120
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        seccompProfile: {"type":"RuntimeDefault"}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: codis-server}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: codis-server, codis/group: "1"}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: codis-server, codis/group: "1"}
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: codis-server, codis/group: "1"}
      containers:
        - name: server
          image: docker.io/valkey/valkey:9.1
          # Snapshots, no append-only file: the leader recognizes a replica that starts from a snapshot.
          command: [sh, /etc/codis/start-server.sh]
          workingDir: /data
          env:
            - {name: SERVER_PROGRAM, value: valkey}
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef: {name: codis, key: auth}
            - name: AUTH_ALSO
              valueFrom:
                secretKeyRef: {name: codis, key: auth-also, optional: true}
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: SERVER_NAME, value: "$(POD).codis-server"}
          ports:
            - {name: redis, containerPort: 6379}
          readinessProbe:
            exec: {command: [sh, /etc/codis/server-ready.sh]}
            periodSeconds: 5
            timeoutSeconds: 4
          resources:
            limits:
              memory: 4Gi
            requests:
              cpu: "1"
              memory: 4Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/codis}
            - {name: auth, mountPath: /etc/codis-auth}
      volumes:
        - name: config
          configMap: {name: codis-server}
        - name: auth
          secret:
            secretName: codis
            items: [{key: auth, path: auth}]
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: codis-group-2
spec:
  serviceName: codis-server
  replicas: 2
  podManagementPolicy: Parallel
  # Time for the leader to see that a replica can take over, before its master stops.
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/name: codis-server, codis/group: "2"}
  template:
    metadata:
      labels: {app.kubernetes.io/name: codis-server, codis/group: "2"}
      annotations: {checksum/config: "17943557a1f2390d"}
    spec:
      # A master waits for its replicas before it exits, and saves its data.
      terminationGracePeriodSeconds: 120
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        seccompProfile: {"type":"RuntimeDefault"}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: codis-server}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: codis-server, codis/group: "2"}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: codis-server, codis/group: "2"}
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: codis-server, codis/group: "2"}
      containers:
        - name: server
          image: docker.io/valkey/valkey:9.1
          # Snapshots, no append-only file: the leader recognizes a replica that starts from a snapshot.
          command: [sh, /etc/codis/start-server.sh]
          workingDir: /data
          env:
            - {name: SERVER_PROGRAM, value: valkey}
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef: {name: codis, key: auth}
            - name: AUTH_ALSO
              valueFrom:
                secretKeyRef: {name: codis, key: auth-also, optional: true}
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: SERVER_NAME, value: "$(POD).codis-server"}
          ports:
            - {name: redis, containerPort: 6379}
          readinessProbe:
            exec: {command: [sh, /etc/codis/server-ready.sh]}
            periodSeconds: 5
            timeoutSeconds: 4
          resources:
            limits:
              memory: 4Gi
            requests:
              cpu: "1"
              memory: 4Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/codis}
            - {name: auth, mountPath: /etc/codis-auth}
      volumes:
        - name: config
          configMap: {name: codis-server}
        - name: auth
          secret:
            secretName: codis
            items: [{key: auth, path: auth}]
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
