#!/usr/bin/env bash
# Installs packages from conda-forge once, and prints the folder of their programs:
# conda.sh NAME PACKAGE...
set -euo pipefail

folder=${XDG_CACHE_HOME:-$HOME/.cache}/codis/$1
is_installed() { [ -d "$folder/bin" ] && [ "$(cat "$folder.installed" 2>/dev/null)" = "$*" ]; }
if ! is_installed "${@:2}"; then
    if ! command -v micromamba >/dev/null; then
        echo "error: this needs micromamba to install ${*:2}" >&2
        exit 1
    fi
    mkdir -p "$(dirname "$folder")"
    # Another checkout may be installing into the same folder.
    exec 9>"$folder.lock"
    flock 9
    if ! is_installed "${@:2}"; then
        rm -rf "$folder" "$folder.installed"
        micromamba create -q -y -p "$folder" -c conda-forge "${@:2}" >&2 </dev/null
        echo "${*:2}" >"$folder.installed"
    fi
fi
echo "$folder/bin"
