#!/usr/bin/env bash
# Tests the Helm chart, the plain manifests and the Compose file: test-chart.sh manifests|SCENARIO.
# CODIS_LOADTEST_BINARY names codis-loadtest, next to the other programs.
#
# Scenarios have a real Kubernetes control plane, but no kubelet and no container engine.
# Each scenario of packaging/tests/scenarios.py runs in its own namespaces. So it reaches nothing
# else, and leaves no process or mount behind.
set -euo pipefail
cd "$(dirname "$0")/.."

: "${CODIS_LOADTEST_BINARY:?names codis-loadtest}"
if ! scripts/servers.sh install valkey-9.1; then
    echo "NOT TESTED: the Helm chart and the Compose file; run scripts/servers.sh install" >&2
    exit 0
fi
scripts/install.sh ip=iproute2 openssl=openssl redis-server=redis-server python3=python3
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}/chart")
# Several scenarios may start at the same time.
exec {lock}>"$tools.lock"
flock "$lock"
if ! cmp -s packaging/tests/requirements.txt "$tools/installed"; then
    python3 -c 'import venv, ensurepip' 2>/dev/null ||
        scripts/install.sh python3-venv-is-missing=python3-venv
    python3 -m venv "$tools"
    "$tools/bin/pip" install --quiet --disable-pip-version-check -r packaging/tests/requirements.txt
    cp packaging/tests/requirements.txt "$tools/installed"
fi
exec {lock}>&-

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
fail() {
    echo "FAILED: $*" >&2
    exit 1
}
helm() { scripts/helm.sh "$1" packaging/helm/codis "${@:2}"; }

# Prints which of the members, proxies and servers restart between two sets of values.
restarted() {
    local values
    for values in "$1" "$2"; do
        helm template --set "groups=1,$values" |
            awk '/^# Source:/ { file = $3 } /checksum\/config/ { print file, $0 }'
    done | sort | uniq -u | sed 's|.*/\(.*\)\.yaml .*|\1|' | uniq | xargs
}

passwords() {
    local from to wanted found
    while read -r from to wanted; do
        found=$(restarted "$from" "$to")
        [ "$found" = "$wanted" ] || fail "$to restarts '$found' instead of '$wanted'"
    done <<END
auth.product= auth.productAlso=new members
auth.product=old auth.product=new members proxies topology
auth.session=old auth.session=new proxies
auth.existingSecret=own auth.existingSecret=own,auth.revision=1 members proxies topology
END
}

manifests() {
    local file part wrong all=tls.enabled=true,monitoring.serviceMonitor=true,monitoring.alerts=true
    all+=,server.antiAffinity=preferred,server.storageClass=fast,server.nodeSelector.disk=ssd
    all+=,auth.productAlso=next,auth.standby=link,standby.caSecret=west,backup.restorePod=true
    all+=,backup.to=file:///backups/a,backup.existingClaim=nfs,backup.existingSecret=store
    for part in meta proxy server; do
        all+=",$part.serviceAccountName=own,$part.extraEnv[0].name=A,$part.extraEnv[0].value=b"
        all+=",$part.extraVolumes[0].name=more,$part.extraVolumes[0].configMap.name=more"
        all+=",$part.extraVolumeMounts[0].name=more,$part.extraVolumeMounts[0].mountPath=/more"
    done
    all+=',auth.viewer=look,imagePullSecrets[0].name=pull,proxy.tolerations[0].operator=Exists'
    mkdir "$scratch/plain"
    scripts/render-manifests.sh "$scratch/plain" 2>"$scratch/log" || fail "$(cat "$scratch/log")"
    for file in "$scratch"/plain/*; do
        diff "packaging/kubernetes/${file##*/}" "$file" || fail "run scripts/render-manifests.sh"
    done
    diff {docs/monitoring,packaging/helm/codis/files}/alerts.yml ||
        fail "run scripts/render-manifests.sh"
    helm lint --strict --quiet
    helm lint --strict --quiet --set "$all"
    for wrong in groups=0 group=4 replicas=one server.program=other $'auth.productAlso=a\n'; do
        ! helm template --set "$wrong" >/dev/null 2>&1 || fail "the chart accepts $wrong"
    done
    passwords
    helm template --set "$all" >"$scratch/all.yaml"
    diff <(grep -o 'alert: .*' "$scratch/all.yaml") \
        <(grep -o 'alert: .*' docs/monitoring/alerts.yml) ||
        fail "the chart lacks alerts"
    # It has no schemas for the objects of the Prometheus Operator, and only warns about them.
    "$tools/bin/kubernetes-validate" --strict --quiet --no-warn \
        "$scratch/all.yaml" packaging/kubernetes/*.yaml
    echo "ok: manifests"
}

scenario() {
    if [ "$1" != compose ]; then
        local packages=(kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4 etcd)
        PATH=$(scripts/conda.sh kubernetes "${packages[@]}"):$PATH
    fi
    if [ "$1" = upgrades_from_0_6 ]; then
        FORMER_PROGRAMS=$(scripts/build-release.sh 0.6)
        export FORMER_PROGRAMS FORMER_CHART=$FORMER_PROGRAMS/../../packaging/helm/codis
    elif [ "$1" = backs_up_and_restores ]; then
        scripts/servers.sh install seaweedfs
        WEED=$(scripts/servers.sh path seaweedfs)
        export WEED
    fi
    mkdir "$scratch/$1"
    # Without --foreground, it would leave the process group, and outlive an interrupted run.
    if ! env -C "$scratch/$1" timeout --foreground --signal=KILL 900 "${isolated[@]}" \
        "$tools/bin/python" -B "$PWD/packaging/tests/scenarios.py" "$1" \
        </dev/null >"$scratch/$1.out" 2>&1; then
        tail -v -n 15 "$scratch/$1"/{*.log,kube-scheduler.txt} >&2 || true
        fail "$1:"$'\n'"$(cat "$scratch/$1.out")"
    fi
    cat "$scratch/$1.out"
    echo "ok: $1, after $SECONDS s"
}

REPOSITORY=$PWD
PROGRAMS=$(dirname "$(realpath "$CODIS_LOADTEST_BINARY")")
SERVER=$(dirname "$(dirname "$(scripts/servers.sh path valkey-9.1)")")
export REPOSITORY PROGRAMS SERVER
# Helm and Kubernetes collect garbage less often.
export GOGC=400
isolated=(unshare --net --pid --fork --kill-child --mount-proc)
"${isolated[@]}" true 2>/dev/null || isolated+=(--map-root-user)

if [ "${1:?name a scenario}" = manifests ]; then manifests; else scenario "$1"; fi
