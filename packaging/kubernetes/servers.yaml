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
    maxmemory-policy noeviction
  functions.sh: |
    # shellcheck shell=sh
    # What the scripts ask servers.
  
    # The variable has the password with which the pod started. Kubernetes keeps the file up to date.
    REDISCLI_AUTH=$(cat /etc/codis-auth/auth 2>/dev/null) || true
    export REDISCLI_AUTH
  
    time_limit="timeout 3"
  
    # ask HOST COMMAND...
    ask() {
        # shellcheck disable=SC2086 # several options
        $time_limit "$SERVER_PROGRAM-cli" ${CLI_OPTIONS:-} -h "$@" 2>&1 | tr -d '\r'
    }
  
    # Prints the title, in which the server and the leader talk: docs/operating/machines.md.
    title() { ask 127.0.0.1 config get proc-title-template | sed -n '/^proc-title-template$/ { n; p; }'; }
  
    # Prints a word with the id of this run of the server.
    of_run() { echo "$1=$(ask 127.0.0.1 info server | sed -n 's/^run_id://p')"; }
  
    is_answered() { title | tr ' ' '\n' | grep -qx -- "$(of_run "$1")"; }
  
    add_word() {
        old=$(title)
        case " $old " in "  " | *" $1 "*) return ;; esac
        ask 127.0.0.1 config set proc-title-template "$old $1" >/dev/null
    }
  
    # Whether the name server says that there is no such pod. If it does not answer, there may be one.
    is_gone() {
        domain=$(sed -n 's/^search \([^ ]*\).*/\1/p' /etc/resolv.conf)
        ask "$1.$domain." ping | grep -qE 'not known|does not resolve'
    }
  server-ready.sh: |
    #!/bin/sh
    # The readiness probe of a server: it asks the leader. Without a leader, the last answer stays.
    set -eu
    # shellcheck source=packaging/helm/codis/files/functions.sh
    . /etc/codis/functions.sh
  
    # The probe has its own limit. BusyBox's `timeout` would leave a zombie for the server at each call.
    time_limit=
    add_word codis-asks
    is_answered codis-ready || { echo "it is no master that serves, nor a replica in sync" && exit 1; }
    # Clients change the data from now on, which start-server.sh must know.
    rm -f .loading || true
  start-server.sh: |
    #!/bin/sh
    # Starts a server. Its password goes through standard input, because a command line is public.
    set -eu
  
    # configured NAME DEFAULT: prints the first word of a setting.
    configured() {
        value=$2
        while read -r name first _; do
            [ "$(echo "$name" | tr '[:upper:]' '[:lower:]')" != "$1" ] || value=$first
        done <<END
    $(grep -iw -- "$1" /etc/codis/server.conf | tr -d "\r\"'")
    END
        echo "$value"
    }
  
    # A server reads only one kind of file, even if the other one has its data. This bridges a change of
    # the persistence, and prints the lines that the server needs for that.
    prepare_files() {
        # The readiness probe removes this file.
        loading=$PWD/.loading
        mkdir -p "$(configured dir .)"
        cd "$(configured dir .)"
        snapshot=$(configured dbfilename dump.rdb)
        log=$(configured appendfilename appendonly.aof)
        logs=$(configured appenddirname appendonlydir)
        now=snapshots
        [ -n "$(configured save default)" ] || now=none
        [ "$(configured appendonly no | tr YES yes)" != yes ] || now=appendonly
        before=$(cat .persistence 2>/dev/null) || true
  
        if [ "$before $now" = "none none" ]; then
            # If the last run has served its data already, it would bring deleted keys back.
            [ -e "$loading" ] ||
                find "$snapshot" ! -newer .persistence -exec rm {} + 2>/dev/null || true
        elif [ "$before $now" != "appendonly appendonly" ]; then
            [ ! -e "$snapshot" ] || set -- -newer "$snapshot"
            if [ -n "$(find "$log" "$logs" -type f "$@" 2>/dev/null)" ]; then
                # The log has writes that no snapshot has, so it stays in use until one is saved.
                [ $now = appendonly ] || printf 'appendonly yes\nsave 3600 1\n'
                now=appendonly
            else
                for older in "$log" "$logs"; do
                    [ -e "$older" ] || continue
                    rm -rf "$older.old"
                    mv "$older" "$older.old"
                done
                # A snapshot is a valid log.
                [ $now != appendonly ] || [ ! -e "$snapshot" ] || mv "$snapshot" "$log"
            fi
        fi
        touch "$loading"
        echo $now >.persistence
    }
    files=$(prepare_files)
  
    # As \xNN, any character can be in the password.
    password=$(printf %s "$REDISCLI_AUTH" | od -An -v -tx1 | tr -d '\n' | sed 's/ /\\x/g')
  
    # requirepass takes only one password. A line `user default` overrides it, and takes several.
    both=
    if [ -n "${AUTH_ALSO:-}" ]; then
        hashed() { printf %s "$1" | sha256sum | cut -d ' ' -f 1; }
        both="user default on #$(hashed "$REDISCLI_AUTH") #$(hashed "$AUTH_ALSO") ~* &* +@all"
    fi
  
    zone=$(sh /etc/codis-zones/zone.sh 2>/dev/null) || true
    words="codis-machine=${NODE:-} codis-zone=$zone pod-template=${POD_TEMPLATE:-}"
  
    # By its announced name, the leader tells a restarted server from one that has got its address.
    exec "$SERVER_PROGRAM-server" - <<END
    replica-announce-ip "${SERVER_NAME:-}"
    include /etc/codis/server.conf
    proc-title-template "{title} {listen-addr} $words"
    $files
    requirepass "$password"
    masterauth "$password"
    $both
    END
  stop-server.sh: |
    #!/bin/sh
    # Delays the stop of a server until the leader allows it: stop-server.sh SECONDS_MAX
    set -eu
    # shellcheck source=packaging/helm/codis/files/functions.sh
    . /etc/codis/functions.sh
  
    self=127.0.0.1
    release=${POD%-group-*}
  
    # Whether no leader will ever answer.
    is_uninstalled() {
        # An uninstallation deletes the Service.
        is_gone "$SERVER_NAME" && return
        # The deletion of a namespace does that only after all pods.
        for ordinal in 0 1 2; do
            is_gone "$release-meta-$ordinal.$release-meta" || members_seen=$(date +%s)
        done
        [ $(($(date +%s) - members_seen)) -ge 60 ]
    }
  
    # Whether it is as it has started, or as a leader has released it. Then it gets no answer.
    has_no_role() {
        ask $self info replication | grep -qx role:master &&
            ask $self acl users | tr '\n' ' ' | grep -vw codis-replica | grep -qE '\bdefault\b|LOADING'
    }
  
    members_seen=$(date +%s) without_role=0
    deadline=$((members_seen + $1))
    while [ "$(date +%s)" -lt "$deadline" ]; do
        add_word codis-asks
        add_word "$(of_run codis-stopping)"
        sleep 1
        if is_answered codis-may-stop || is_uninstalled; then exit 0; fi
        # Twice, because a replica that is being promoted has none for a moment.
        if has_no_role; then without_role=$((without_role + 1)); else without_role=0; fi
        [ $without_role -lt 2 ] || exit 0
    done
    echo "the leader has not allowed the stop within $1 s, so the server saves its data and stops"
    # The second is for Redis 6.2.
    ask $self config set shutdown-on-sigterm save | grep -x OK || ask $self config set save '3600 1'
    exit 1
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
  annotations: {codis/volume: "10Gi"}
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
      annotations: {checksum/config: "cdaec4dd332c930d"}
    spec:
      # Up to an hour for another server to take over, and two minutes to save the data.
      terminationGracePeriodSeconds: 3720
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
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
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
            - name: NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: SERVER_NAME, value: "$(POD).codis-server"}
            - {name: POD_TEMPLATE, value: "cdaec4dd332c930d"}
          ports:
            - {name: redis, containerPort: 6379}
          readinessProbe:
            exec: {command: [sh, /etc/codis/server-ready.sh]}
            periodSeconds: 5
            timeoutSeconds: 4
          lifecycle:
            preStop:
              exec: {command: [sh, /etc/codis/stop-server.sh, "3600"]}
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
            - {name: pod, mountPath: /etc/codis-pod}
            - {name: zones, mountPath: /etc/codis-zones}
      volumes:
        - name: config
          configMap: {name: codis-server}
        - name: auth
          secret: {secretName: codis,
            items: [{key: auth, path: auth}]}
        - name: pod
          downwardAPI:
            items: [{path: zone, fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}]
        - name: zones
          configMap: {name: codis-zones}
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
  annotations: {codis/volume: "10Gi"}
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
      annotations: {checksum/config: "cdaec4dd332c930d"}
    spec:
      # Up to an hour for another server to take over, and two minutes to save the data.
      terminationGracePeriodSeconds: 3720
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
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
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
            - name: NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: SERVER_NAME, value: "$(POD).codis-server"}
            - {name: POD_TEMPLATE, value: "cdaec4dd332c930d"}
          ports:
            - {name: redis, containerPort: 6379}
          readinessProbe:
            exec: {command: [sh, /etc/codis/server-ready.sh]}
            periodSeconds: 5
            timeoutSeconds: 4
          lifecycle:
            preStop:
              exec: {command: [sh, /etc/codis/stop-server.sh, "3600"]}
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
            - {name: pod, mountPath: /etc/codis-pod}
            - {name: zones, mountPath: /etc/codis-zones}
      volumes:
        - name: config
          configMap: {name: codis-server}
        - name: auth
          secret: {secretName: codis,
            items: [{key: auth, path: auth}]}
        - name: pod
          downwardAPI:
            items: [{path: zone, fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}]
        - name: zones
          configMap: {name: codis-zones}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
