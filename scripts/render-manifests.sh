#!/usr/bin/env bash
# Renders the plain manifests from the Helm chart: render-manifests.sh [FOLDER]
set -euo pipefail
cd "$(dirname "$0")/.."

# A chart can only read files in its own folder.
[ $# -gt 0 ] || cp docs/monitoring/alerts.yml packaging/helm/codis/files/

for name in members proxies servers topology; do
    text=$(scripts/helm.sh template codis packaging/helm/codis --set auth.existingSecret=codis \
        --show-only "templates/$name.yaml")
    {
        echo "# Rendered from packaging/helm/codis by scripts/render-manifests.sh."
        # Releases of Helm differ in the empty lines between objects.
        sed '/^# Source: /d; /^$/d' <<<"$text"
    } >"${1:-packaging/kubernetes}/$name.yaml"
done
