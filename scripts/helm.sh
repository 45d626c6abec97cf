#!/usr/bin/env bash
# Runs Helm with these arguments. If the machine has none, it is installed from conda-forge.
set -euo pipefail

if command -v helm >/dev/null; then exec helm "$@"; fi
folder=$("$(dirname "$0")/conda.sh" helm kubernetes-helm=4)
exec "$folder/helm" "$@"
