#!/usr/bin/env bash
# Runs Helm with these arguments. If the machine has none, it is installed from conda-forge.
set -euo pipefail

if command -v helm >/dev/null; then exec helm "$@"; fi
folder=${XDG_CACHE_HOME:-$HOME/.cache}/codis/helm
if [ ! -e "$folder.installed" ] || [ ! -x "$folder/bin/helm" ]; then
    if ! command -v micromamba >/dev/null; then
        echo "error: this needs helm, or micromamba to install it" >&2
        exit 1
    fi
    mkdir -p "$(dirname "$folder")"
    (
        # Another checkout may be installing into the same folder.
        flock 9
        "$folder/bin/helm" version >/dev/null 2>&1 && exit
        rm -rf "$folder"
        micromamba create -q -y -p "$folder" -c conda-forge kubernetes-helm=4 >&2 </dev/null
    ) 9>"$folder.lock"
    touch "$folder.installed"
fi
exec "$folder/bin/helm" "$@"
