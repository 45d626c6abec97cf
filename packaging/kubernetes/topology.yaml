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
              command: [bash, -c, 'eval "$SCRIPT"', product.sh, check]
            periodSeconds: 5
            timeoutSeconds: 10
            failureThreshold: 1
          env:
            - name: CODIS_AUTH
              valueFrom:
                secretKeyRef: {name: codis, key: auth}
            - name: CODIS_META
              value: codis-meta-0.codis-meta:18080,codis-meta-1.codis-meta:18080,codis-meta-2.codis-meta:18080
            - {name: RELEASE, value: "codis"}
            - {name: ALLOW_EVICTION, value: "false"}
            - {name: ALLOW_DOWNTIME, value: ""}
            - {name: WRITE_ACKS, value: "0"}
            - {name: REPLICAS, value: "1"}
            - {name: POD_TEMPLATE, value: "cdaec4dd332c930d"}
            - name: MEMBERS
              value: 1@codis-meta-0.codis-meta:18080 2@codis-meta-1.codis-meta:18080 3@codis-meta-2.codis-meta:18080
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
            - name: SCRIPT
              value: |
                #!/bin/bash
                # Gives the product what the values say: product.sh before|after the pods change, or only `check`.
                #
                # PRODUCT has the file for `codis-admin apply`, and MEMBERS the members as ID@HOST:PORT.
                set -euo pipefail
                
                refuse() {
                    echo "error: $$*" >&2
                    exit 1
                }
                
                # Whether the name server says that there is no such pod. If it does not answer, there may be one.
                is_gone() {
                    local domain reply
                    domain=$$(sed -n 's/^search \([^ ]*\).*/\1/p' /etc/resolv.conf)
                    reply=$$(LC_ALL=C timeout 10 bash -c ": </dev/tcp/$$1.$$domain./$$2" 2>&1) || true
                    [[ $$reply == *"not known"* ]]
                }
                
                # read_compatibility SECONDS: sets the variables that depend on the product's release.
                read_compatibility() {
                    local compatibility version
                    compatibility=$$(codis-admin --timeout="$$1" --json config get | tr -d '", ' |
                        sed -n '/^name:compatibility$$/,/^value:/ s/^value://p')
                    if [ -z "$$compatibility" ]; then
                        # Members before 0.6 lack the setting.
                        version=$$(codis-admin --timeout="$$1" --json status | tr -d '", ' |
                            sed -n 's/^cluster_version://p')
                        [ "$${version:-0}" -ge 5 ] || compatibility=0.4
                    fi
                    case $$compatibility in
                    0.4) prune=() waits=false ALLOW_DOWNTIME=$${ALLOW_DOWNTIME:-true} ;;
                    *) prune=(--prune) waits=true ;;
                    esac
                }
                
                # apply SECONDS OPTION...: SECONDS is for members and servers that are starting.
                apply() {
                    local command=(codis-admin --timeout="$$1" apply --file=- "$${prune[@]}" "$${@:2}") plan
                    if [ "$$ALLOW_EVICTION" != true ]; then
                        plan=$$("$${command[@]}" --json --dry-run <<<"$$PRODUCT") || return
                        [[ $$plan != *RoomByEviction* ]] ||
                            refuse "the keys do not fit, so servers would evict some: raise server.maxmemory" \
                                "first, or set server.allowEviction=true"
                    fi
                    "$${command[@]}" --confirm <<<"$$PRODUCT"
                }
                
                # members SECONDS
                members() {
                    codis-admin --timeout="$$1" --json meta status | tr -d '", ' |
                        sed -n '/^addr:/ h; /^id:/ { G; s/^id:\(.*\)\naddr:/\1@/p; }' | xargs
                }
                
                # Prints the words of the first list that the second one lacks.
                only_in() {
                    local word
                    for word in $$1; do [[ " $$2 " == *" $$word "* ]] || echo "$$word"; done
                }
                
                add_members() {
                    local present member
                    present=$$(members 120) || return
                    for member in $$(only_in "$$MEMBERS" "$$present"); do
                        [ "$$1" = all ] || ! is_gone "$$(cut -d @ -f 2 <<<"$${member%:*}")" 18080 || continue
                        codis-admin meta add --id "$${member%@*}" --addr "$${member#*@}" --wait "$$2" || return
                    done
                }
                
                # The Job `check` takes a group whose pods have no address for a new one. Takes the list of groups.
                check_pods() {
                    local host all='' placed='' missing
                    while read -r host; do
                        all+=" $${host%-*.*}"
                        is_gone "$$host" 6379 || placed+=" $${host%-*.*}"
                    done < <(grep -o "$$RELEASE-group-[0-9]*-[0-9]*\.$$RELEASE-server" <<<"$$1" | sort -u)
                    missing=$$(only_in "$$all" "$$placed" | uniq | xargs)
                    [ -z "$$missing" ] ||
                        refuse "no pod of $$missing runs, so the values cannot be checked: wait for one. If only" \
                            "other values can mend it, change just those, with --no-hooks"
                }
                
                # Refuses a restart of servers that have too few replicas. Takes the list of groups.
                check_downtime() {
                    local acks
                    [[ $$ALLOW_DOWNTIME != true && $$1 == *'"addr"'* && $$1 != *"pod-template=$$POD_TEMPLATE"* ]] ||
                        return 0
                    [ "$$WRITE_ACKS" -lt "$$REPLICAS" ] ||
                        refuse "a restart of a server would fail requests: set replicas=$$((WRITE_ACKS + 1)), or" \
                            "server.allowDowntime=true"
                    acks=$$(sed -n 's/^ *"write_acks": \([0-9]*\).*/\1/p' <<<"$$1" | sort -n | tail -n 1)
                    [ "$${acks:-0}" -lt "$$REPLICAS" ] ||
                        refuse "with write_acks=$$acks, a restart of a server would fail requests: lower it" \
                            "first, or set replicas=$$((acks + 1)), or server.allowDowntime=true"
                }
                
                before() {
                    local present member groups
                    [[ $$(codis-admin apply --help) == *--prune* ]] ||
                        refuse "the programs of 0.4 would not start with this chart: set image to a newer release"
                    read_compatibility 120
                    present=$$(members 120)
                    for member in $$(only_in "$$present" "$$MEMBERS"); do
                        [[ " $$MEMBERS " != *"@$${member#*@} "* ]] ||
                            refuse "the pod of member $$member would get another id: correct meta.ids, or run" \
                                "\`codis-admin meta remove --id $${member%@*}\` first"
                    done
                    groups=$$(codis-admin --json group list)
                    check_pods "$$groups"
                    check_downtime "$$groups"
                    apply 120 --shrink-only
                    for member in $$(only_in "$$present" "$$MEMBERS"); do
                        codis-admin meta remove --id "$${member%@*}" --confirm
                    done
                    # The rollback of an upgrade that has failed here changes no object, so it starts no other Job.
                    # Otherwise, this may fail because pods are missing.
                    (apply 1 --detach && add_members running 5) || echo "the rest is left to the Job that follows"
                }
                
                case $$1 in
                before)
                    if is_gone "$$RELEASE-meta-0.$$RELEASE-meta" 18080 &&
                        is_gone "$$RELEASE-group-1-0.$$RELEASE-server" 6379; then
                        # Argo CD runs the hooks of an upgrade before an installation too.
                        echo "nothing is installed yet"
                    else
                        before
                    fi
                    ;;
                after)
                    read_compatibility 120
                    apply 120 --detach
                    add_members all 120
                    ;;
                check)
                    read_compatibility 8
                    [ "$$waits" = true ] || exit 0
                    codis-admin --timeout=8 apply --file=- --prune --check <<<"$$PRODUCT"
                    present=$$(members 1)
                    [ -z "$$(only_in "$$MEMBERS" "$$present")$$(only_in "$$present" "$$MEMBERS")" ] ||
                        refuse "the members are $$present instead of $$MEMBERS"
                    ;;
                esac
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
# Gives the leader the groups, replicas, members and settings. The leader does the work, so the Job ends early.
apiVersion: batch/v1
kind: Job
metadata:
  name: codis-apply-1dde658f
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
          command: [bash, -c, 'eval "$SCRIPT"', product.sh, after]
          env:
            - name: CODIS_AUTH
              valueFrom:
                secretKeyRef: {name: codis, key: auth}
            - name: CODIS_META
              value: codis-meta-0.codis-meta:18080,codis-meta-1.codis-meta:18080,codis-meta-2.codis-meta:18080
            - {name: RELEASE, value: "codis"}
            - {name: ALLOW_EVICTION, value: "false"}
            - {name: ALLOW_DOWNTIME, value: ""}
            - {name: WRITE_ACKS, value: "0"}
            - {name: REPLICAS, value: "1"}
            - {name: POD_TEMPLATE, value: "cdaec4dd332c930d"}
            - name: MEMBERS
              value: 1@codis-meta-0.codis-meta:18080 2@codis-meta-1.codis-meta:18080 3@codis-meta-2.codis-meta:18080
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
            - name: SCRIPT
              value: |
                #!/bin/bash
                # Gives the product what the values say: product.sh before|after the pods change, or only `check`.
                #
                # PRODUCT has the file for `codis-admin apply`, and MEMBERS the members as ID@HOST:PORT.
                set -euo pipefail
                
                refuse() {
                    echo "error: $$*" >&2
                    exit 1
                }
                
                # Whether the name server says that there is no such pod. If it does not answer, there may be one.
                is_gone() {
                    local domain reply
                    domain=$$(sed -n 's/^search \([^ ]*\).*/\1/p' /etc/resolv.conf)
                    reply=$$(LC_ALL=C timeout 10 bash -c ": </dev/tcp/$$1.$$domain./$$2" 2>&1) || true
                    [[ $$reply == *"not known"* ]]
                }
                
                # read_compatibility SECONDS: sets the variables that depend on the product's release.
                read_compatibility() {
                    local compatibility version
                    compatibility=$$(codis-admin --timeout="$$1" --json config get | tr -d '", ' |
                        sed -n '/^name:compatibility$$/,/^value:/ s/^value://p')
                    if [ -z "$$compatibility" ]; then
                        # Members before 0.6 lack the setting.
                        version=$$(codis-admin --timeout="$$1" --json status | tr -d '", ' |
                            sed -n 's/^cluster_version://p')
                        [ "$${version:-0}" -ge 5 ] || compatibility=0.4
                    fi
                    case $$compatibility in
                    0.4) prune=() waits=false ALLOW_DOWNTIME=$${ALLOW_DOWNTIME:-true} ;;
                    *) prune=(--prune) waits=true ;;
                    esac
                }
                
                # apply SECONDS OPTION...: SECONDS is for members and servers that are starting.
                apply() {
                    local command=(codis-admin --timeout="$$1" apply --file=- "$${prune[@]}" "$${@:2}") plan
                    if [ "$$ALLOW_EVICTION" != true ]; then
                        plan=$$("$${command[@]}" --json --dry-run <<<"$$PRODUCT") || return
                        [[ $$plan != *RoomByEviction* ]] ||
                            refuse "the keys do not fit, so servers would evict some: raise server.maxmemory" \
                                "first, or set server.allowEviction=true"
                    fi
                    "$${command[@]}" --confirm <<<"$$PRODUCT"
                }
                
                # members SECONDS
                members() {
                    codis-admin --timeout="$$1" --json meta status | tr -d '", ' |
                        sed -n '/^addr:/ h; /^id:/ { G; s/^id:\(.*\)\naddr:/\1@/p; }' | xargs
                }
                
                # Prints the words of the first list that the second one lacks.
                only_in() {
                    local word
                    for word in $$1; do [[ " $$2 " == *" $$word "* ]] || echo "$$word"; done
                }
                
                add_members() {
                    local present member
                    present=$$(members 120) || return
                    for member in $$(only_in "$$MEMBERS" "$$present"); do
                        [ "$$1" = all ] || ! is_gone "$$(cut -d @ -f 2 <<<"$${member%:*}")" 18080 || continue
                        codis-admin meta add --id "$${member%@*}" --addr "$${member#*@}" --wait "$$2" || return
                    done
                }
                
                # The Job `check` takes a group whose pods have no address for a new one. Takes the list of groups.
                check_pods() {
                    local host all='' placed='' missing
                    while read -r host; do
                        all+=" $${host%-*.*}"
                        is_gone "$$host" 6379 || placed+=" $${host%-*.*}"
                    done < <(grep -o "$$RELEASE-group-[0-9]*-[0-9]*\.$$RELEASE-server" <<<"$$1" | sort -u)
                    missing=$$(only_in "$$all" "$$placed" | uniq | xargs)
                    [ -z "$$missing" ] ||
                        refuse "no pod of $$missing runs, so the values cannot be checked: wait for one. If only" \
                            "other values can mend it, change just those, with --no-hooks"
                }
                
                # Refuses a restart of servers that have too few replicas. Takes the list of groups.
                check_downtime() {
                    local acks
                    [[ $$ALLOW_DOWNTIME != true && $$1 == *'"addr"'* && $$1 != *"pod-template=$$POD_TEMPLATE"* ]] ||
                        return 0
                    [ "$$WRITE_ACKS" -lt "$$REPLICAS" ] ||
                        refuse "a restart of a server would fail requests: set replicas=$$((WRITE_ACKS + 1)), or" \
                            "server.allowDowntime=true"
                    acks=$$(sed -n 's/^ *"write_acks": \([0-9]*\).*/\1/p' <<<"$$1" | sort -n | tail -n 1)
                    [ "$${acks:-0}" -lt "$$REPLICAS" ] ||
                        refuse "with write_acks=$$acks, a restart of a server would fail requests: lower it" \
                            "first, or set replicas=$$((acks + 1)), or server.allowDowntime=true"
                }
                
                before() {
                    local present member groups
                    [[ $$(codis-admin apply --help) == *--prune* ]] ||
                        refuse "the programs of 0.4 would not start with this chart: set image to a newer release"
                    read_compatibility 120
                    present=$$(members 120)
                    for member in $$(only_in "$$present" "$$MEMBERS"); do
                        [[ " $$MEMBERS " != *"@$${member#*@} "* ]] ||
                            refuse "the pod of member $$member would get another id: correct meta.ids, or run" \
                                "\`codis-admin meta remove --id $${member%@*}\` first"
                    done
                    groups=$$(codis-admin --json group list)
                    check_pods "$$groups"
                    check_downtime "$$groups"
                    apply 120 --shrink-only
                    for member in $$(only_in "$$present" "$$MEMBERS"); do
                        codis-admin meta remove --id "$${member%@*}" --confirm
                    done
                    # The rollback of an upgrade that has failed here changes no object, so it starts no other Job.
                    # Otherwise, this may fail because pods are missing.
                    (apply 1 --detach && add_members running 5) || echo "the rest is left to the Job that follows"
                }
                
                case $$1 in
                before)
                    if is_gone "$$RELEASE-meta-0.$$RELEASE-meta" 18080 &&
                        is_gone "$$RELEASE-group-1-0.$$RELEASE-server" 6379; then
                        # Argo CD runs the hooks of an upgrade before an installation too.
                        echo "nothing is installed yet"
                    else
                        before
                    fi
                    ;;
                after)
                    read_compatibility 120
                    apply 120 --detach
                    add_members all 120
                    ;;
                check)
                    read_compatibility 8
                    [ "$$waits" = true ] || exit 0
                    codis-admin --timeout=8 apply --file=- --prune --check <<<"$$PRODUCT"
                    present=$$(members 1)
                    [ -z "$$(only_in "$$MEMBERS" "$$present")$$(only_in "$$present" "$$MEMBERS")" ] ||
                        refuse "the members are $$present instead of $$MEMBERS"
                    ;;
                esac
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
